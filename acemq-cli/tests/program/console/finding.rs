//! The questions of an incident: what has failed since a time, and where is one order?
//!
//! The console and the CLI must give the same answers.

use std::{
    io::Write as _,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acemq::{HandlerError, Message, Queue};
use flate2::{Compression, write::GzEncoder};
use lapin::types::{AMQPValue, FieldTable};
use serde_json::Value;

use super::{
    http::Answer,
    running::{Console, command},
    scene::{Letter, Scene, headers, letter},
};
use crate::{
    support::{Ended, Run as _, acemq},
    times::{parse_rfc3339, rfc3339},
};

const DAY: Duration = Duration::from_secs(86_400);

fn failed(id: &str, reason: &str, ago: Duration) -> Letter {
    let millis = (SystemTime::now() - ago).duration_since(UNIX_EPOCH).expect("a time").as_millis();
    let properties =
        headers(&[("x-acemq-error", reason), ("x-acemq-failed-at", &millis.to_string())]);
    (properties.with_message_id(id.into()), b"{}".into())
}

/// The ids in a page's rows.
fn listed(page: &Answer) -> Vec<&str> {
    page.body.split(" data-row>").skip(1).filter_map(|rest| rest.split('<').next()).collect()
}

fn encoded(name: &str, value: &str) -> String {
    serde_urlencoded::to_string([(name, value)]).expect("a query")
}

impl Scene {
    fn dlq(&self, verb: &str, arguments: &[&str]) -> Ended {
        let mut command = acemq(["dlq", verb, &self.queue, "--no-management", "--json"]);
        command.args(arguments).env("ACEMQ_URL", &self.url).ended().done()
    }

    fn listed(&self, arguments: &[&str]) -> Vec<Value> {
        self.dlq("list", arguments).objects().iter().map(|row| row["id"].clone()).collect()
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn failure_time_comes_from_the_consumer_or_the_broker_and_replay_clears_it() {
    let scene = Scene::new("dated").await;
    let (mq, start) = (&scene.mq, SystemTime::now() - Duration::from_secs(1));
    let reject = async |_: Message<u32>| Err::<(), _>(HandlerError::from(acemq::fatal("refused")));
    let consumer = mq.consumer(&*scene.queue).start(reject).await.unwrap();
    mq.send_to_queue(&scene.queue, &1).await.unwrap();
    mq.send_to_queue(&scene.queue, "undecodable").await.unwrap();
    let parked = format!("{}.parked", scene.queue);
    scene.holds(&scene.dlq, 1).await;
    scene.holds(&parked, 1).await;
    consumer.close().await.unwrap();
    let expiring = mq.publisher::<u32>("", &*scene.queue);
    expiring.send(&2).expiration(Duration::from_millis(1)).await.unwrap();
    scene.holds(&scene.dlq, 2).await;

    for message in [scene.messages(&scene.dlq).await, scene.messages(&parked).await].concat() {
        assert!((start..SystemTime::now()).contains(&message.failed_at().unwrap()), "{message:?}");
    }
    assert_eq!(scene.listed(&["--failed-since", "1h"]).len(), 3);
    assert!(scene.dlq("show", &[]).objects()[0]["failed_at"].is_string());
    assert_eq!(mq.replay(&*scene.queue).keep_attempts().await.unwrap().moved, 2);
    assert!(scene.messages(&scene.queue).await.iter().all(|it| it.failed_at().is_none()));

    // An older version replays it and dead-letters it again, and forwards the header both times.
    let replayed = ("acemq-replayed-at", "2026-02-03T04:05:06Z");
    scene.fail([(headers(&[("x-acemq-failed-at", "1000"), replayed]), Vec::new())]).await;
    let forwarded = scene.messages(&scene.dlq).await.remove(0);
    assert_eq!(forwarded.failed_at(), parse_rfc3339(replayed.1));
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn time_filter_selects_new_failures_and_reports_undated_ones() {
    let scene = Scene::new("deploy").await;
    let reasons = ["declined", "locked", "expired", "refused", "invalid"];
    let old = (0..60).map(|it| failed(&format!("old-{it}"), reasons[it % 5], DAY * 9));
    let new = [("new-2", 60), ("new-1", 600)];
    let new = new.map(|(id, seconds)| failed(id, "no column vat_id", Duration::from_secs(seconds)));
    scene.fail(new.into_iter().chain(old).chain([letter(1)])).await;

    assert_eq!(scene.listed(&["--failed-since", "1h"]), ["new-2", "new-1"]);
    let bound = rfc3339(SystemTime::now() - Duration::from_secs(300));
    assert_eq!(scene.listed(&["--failed-since", "1h", "--failed-before", &bound]), ["new-1"]);
    let dry_run = scene.dlq("replay", &["--failed-before", "1day", "--dry-run"]);
    assert_eq!(dry_run.objects()[0]["replayed"], 60);
    assert!(dry_run.stderr.contains("skipped 1 message"), "{dry_run:?}");

    let console = scene.console(&[]).await;
    let overview = console.until("/", "other reasons").await.body;
    let (shown, _) = overview.split_once("other reasons").unwrap();
    assert!(shown.contains("no column vat_id") && shown.contains(">9 days ago<"), "{shown}");
    let first = console.get(&scene.page).await;
    assert_eq!(listed(&first)[..3], ["new-2", "new-1", "old-59"]);
    let last = console.get(&first.attributes("href", "after=")[0]).await;
    assert_eq!((listed(&last).len(), listed(&last).pop()), (13, Some("o-1")));
    assert_eq!(listed(&console.get(&last.attributes("href", "before=")[0]).await), listed(&first));
    let oldest = console.get(&first.attributes("href", "sort=oldest")[0]).await;
    assert_eq!(listed(&oldest)[..2], ["o-1", "old-0"]);
    assert_eq!(console.get(&format!("{}?since=yesterday", scene.page)).await.status, 400);

    let all_queues = console.get("/dead-letters?since=1h&until=").await;
    for text in ["2 messages failed in this period", "1 message without a time of failure"] {
        assert!(all_queues.body.contains(text) && !all_queues.body.contains("declined"), "{text}");
    }
    let recent = console.get(&all_queues.attributes("href", ".dlq?since=1h")[0]).await;
    console.confirm(&console.preview(&recent.form("/replay")).await, "", "done").await;
    assert_eq!(scene.ids(&scene.queue).await, ["new-2", "new-1"]);
    assert!(console.audit()[0]["details"]["failed_since"].is_string());
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn snapshot_stays_stale_when_the_depth_returns() {
    let scene = Scene::new("returned").await;
    scene.fail([letter(1)]).await;
    let console = scene.console(&[]).await;
    // The overview shows a sample of 7 only after the samples that matched the snapshot.
    scene.mq.publisher::<u32>("", &*scene.queue).send_all(&[0; 7]).await.unwrap();
    console.until("/", "<b>7</b>").await;
    scene.mq.send_to_queue(&scene.queue, &0).await.unwrap();
    assert!(!console.until("/", "<b>8</b>").await.body.contains("The queue"));

    scene.mq.purge_queue(&scene.dlq).await.unwrap();
    console.until(&scene.page, "The queue now holds 0.").await;
    scene.fail([letter(2)]).await;
    let read = console.until(&scene.page, "has changed since it was read").await.form("/read");
    console.until("/", "has changed since it was read").await;
    console.until("/search?search=o-2", "Its snapshot is out of date").await;
    console.post(&read, "").await;
    assert!(!console.until(&scene.page, "order o-2").await.body.contains("has changed"));
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn search_decodes_bodies_and_names_the_field() {
    let scene = Scene::new("search").await;
    let message = |id: &str, pairs: &[(&str, &str)], body: &[u8]| {
        (headers(pairs).with_message_id(id.into()), body.to_vec())
    };
    let mut zipped = GzEncoder::new(Vec::new(), Compression::fast());
    write!(zipped, r#"{{"ref":"PARCEL88","pad":"{}","end":"caboose"}}"#, "é".repeat(200_000))
        .unwrap();
    let mut numbered = FieldTable::default();
    numbered.insert("tenant".into(), AMQPValue::LongInt(90_210));
    scene
        .fail([
            message("a", &[], br#"{"name": "M\u00fcller", "city": "\u6771\u4eac\u90fd"}"#),
            message("b", &[], br#"{"order":4711}"#),
            message("c", &[("x-acemq-correlation", "checkout-4711")], b"{}"),
            message(
                "d",
                &[("x-acemq-causation", "cart-5"), ("x-acemq-origin", "shop@eu7")],
                b"\xff",
            ),
            message("e", &[], &zipped.finish().unwrap()),
            (headers(&[]).with_message_id("f".into()).with_headers(numbered), Vec::new()),
        ])
        .await;
    let cases = [
        ("müller", "a", "body", "Müller"),
        ("東京", "a", "body", "東京"),
        (r#""order": 4711"#, "b", "body", "&quot;order&quot;:4711"),
        ("Checkout-47", "c", "correlation id", "checkout-47"),
        ("cart-5", "d", "causation id", "cart-5"),
        ("@eu7", "d", "origin", "@eu7"),
        ("cel88", "e", "body", "CEL88"),
        ("tenant=90210", "f", "header", "tenant=90210"),
    ];
    for (term, id, field, _) in cases {
        let [row] = &scene.dlq("list", &["--search", term]).objects()[..] else { panic!("{term}") };
        assert!(row["id"] == id && row["matched"].as_str().unwrap().starts_with(field), "{row}");
    }
    assert_eq!(scene.listed(&["--search", "caboose"]), ["e"]);
    assert_eq!(scene.listed(&["--correlation-id", "checkout-4711"]), ["c"]);
    assert_eq!(scene.listed(&["--header", "x-acemq-correlation=checkout-4711"]), ["c"]);

    let unread = format!("{}.parked", scene.queue);
    scene.mq.delete_queue(&unread).await.unwrap();
    scene.mq.declare_queue(&Queue::new(&*unread)).await.unwrap();
    scene.mq.send_to_queue(&unread, &4711).await.unwrap();
    let console = scene.console(&[]).await;
    for (term, id, field, marked) in cases {
        let page = console.get(&format!("/search?{}", encoded("search", term))).await;
        assert_eq!(listed(&page), [id], "{term}");
        assert!(page.body.contains(&format!(">{field}</span>")), "{term}");
        assert!(page.body.contains(&format!("<mark>{marked}</mark>")), "{}", page.body);
    }
    let page = console.until("/search?search=4711", "it is a quorum queue").await;
    assert_eq!(listed(&page), ["b"]);
    let loose = console.get(&page.attributes("href", "loose=true")[0]).await;
    assert_eq!(listed(&loose), ["b", "c"]);
    assert!(page.body.contains("Only the first 64.0 KiB"), "{}", page.body);
    for syntax in ["\"", "a* OR NEAR(b", "%_"] {
        let page = console.get(&format!("{}?{}", scene.page, encoded("search", syntax))).await;
        assert_eq!(page.status, 200, "{syntax}");
    }
    scene.close().await;
}

#[tokio::test]
async fn one_search_covers_queues_stuck_records_and_sagas() {
    let console = Console::start(&mut command(&["--demo"])).await;
    let search = |term| format!("/search?{}", encoded("search", term));
    let page = console.until(&search("1093"), "in orders.dlq").await;
    assert!(page.body.contains("acemq saga resolve checkout/o-1093 --retry"), "{}", page.body);
    assert_eq!(listed(&page), ["checkout/o-1093", "o-1093"]);
    let page = console.until(&search(r#""order": 1002"#), "in payments.dlq").await;
    assert_eq!(listed(&page), ["receipt-1002", "o-1002"]);
    let record = console.get(&page.attributes("href", "/outbox/record")[0]).await;
    for text in ["&quot;order&quot;: 1002", "there is no queue emails", "x-acemq-id", "Retry…"] {
        assert!(record.body.contains(text), "{text} is not in {}", record.body);
    }
    console.until(&search("receipt-118000"), ">handled</span>").await;
    assert_eq!(console.get("/outbox/record?table=acemq_outbox&id=none").await.status, 404);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn ticked_rows_are_replayed_and_no_ticks_select_nothing() {
    let scene = Scene::new("ticked").await;
    scene.fail((1..=4).map(letter)).await;
    let console = scene.console(&[]).await;
    let form = console.get(&scene.page).await.form("ticked=true");
    for fields in ["", "position=x"] {
        assert_eq!(console.post(&form, fields).await.status, 400);
    }
    let preview = console.post(&form, "position=4&position=2").await;
    console.confirm(preview.header("location").unwrap(), "", "done").await;
    assert_eq!(scene.ids(&scene.queue).await, ["o-2", "o-4"]);
    assert_eq!(
        listed(&console.get(&format!("{}?search=customer", scene.page)).await),
        ["o-3", "o-1"]
    );
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn stale_snapshot_shows_no_count_and_filtering_reads_it_again() {
    let scene = Scene::new("recount").await;
    scene.fail([failed("old", "declined", DAY)]).await;
    let console = scene.console(&[]).await;
    for (new, page) in (1..).zip(["/dead-letters", &format!("/dead-letters/{}", scene.dlq)]) {
        scene.fail([failed("new", "no column vat_id", Duration::ZERO)]).await;
        let filtered = format!("{page}?since=1h");
        let answer = console.until(&filtered, &format!("now holds {}.", new + 1)).await;
        let stale = &answer.body;
        assert!(!stale.contains("failed in this period") && !stale.contains("<span>1<"), "{stale}");
        let linked = console.get(&format!("{filtered}&read=true")).await;
        assert!(linked.body.contains("now holds"), "a link must not read: {}", linked.status);

        let submitted = console.post(&answer.form("/filter"), "since=1h&until=").await;
        assert_eq!(submitted.header("location"), Some(&*filtered), "live updates must not read");
        let fresh = console.until(&filtered, "failed in this period").await.body;
        assert!(fresh.contains(&format!(">{new} message")) && fresh.contains("vat_id"), "{fresh}");
    }
    scene.fail([letter(7)]).await;
    // No sample may have shown this message yet.
    console.post("/snapshots/search", "search=o-7").await;
    console.until("/search?search=o-7", "<mark>o-7</mark>").await;
    drop(console);

    let partial = scene.console(&["--index-limit", "1"]).await;
    let page = partial.until("/dead-letters?since=1h", "lacks the last 3 messages").await.body;
    assert!(!page.contains("failed in this period"), "{page}");
    scene.close().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn search_counts_bodies_that_it_cannot_read() {
    let scene = Scene::new("opaque").await;
    scene.fail([letter(1), (letter(2).0, b"\xac\x01\x01stored".into())]).await;
    let console = scene.console(&[]).await;
    let note = "Cannot search the body of 1 message";
    console.until(&format!("{}?search=4711", scene.page), note).await;
    console.until("/search?search=4711", note).await;
    drop(console);
    scene.close().await;
}
