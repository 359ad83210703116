//! Exporting, importing, editing, pacing and summarizing dead letters.

use std::{
    fs,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use acemq::{
    ErrorKind, HeaderValue, Headers, Queue,
    codec::{Compression, RawBytes},
    consume::RateLimit,
    replay::{QueuedMessage, ReplayReason},
};
use bytes::Bytes;
use serde_json::{Value, json};

use super::{Site, column, on_every_site};
use crate::{
    files::utf16,
    support::{Finish as _, Run as _},
};

/// One with every property, a bare one, and one that the broker dead-letters.
const FOREIGN: &str = r#"
send(queue + '.dlq', b'\x1f\x8b\x00\xff', content_type='application/json', content_encoding='gzip',
     delivery_mode=1, priority=3, correlation_id=b'\xff\x01', reply_to='replies', expiration='600000',
     message_id='o-1', timestamp=1700000000, type='order.placed', app_id='shop', cluster_id='c')
send(queue + '.dlq', '')
send(queue, '{"total":  1.50}\r\n', message_id='o-3')
channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=False)"#;

/// As the JSON output quotes it.
const MALFORMED_HEADER: &str = r#"dead.jsonl object 4: header \"h6\": expected {\"TYPE\": VALUE}"#;

fn every_header_type() -> Headers {
    let values = [
        HeaderValue::Null,
        true.into(),
        (-1_i8).into(),
        2_u8.into(),
        (-3_i16).into(),
        4_u16.into(),
        5_i32.into(),
        u32::MAX.into(),
        i64::MAX.into(),
        0.1_f32.into(),
        1e300_f64.into(),
        HeaderValue::decimal(-150, 2),
        "\u{1b}[2J 注文".into(),
        HeaderValue::OpaqueText(Bytes::from_static(b"\xff")),
        Bytes::from_static(b"text").into(),
        HeaderValue::Timestamp(60),
    ];
    let mut headers: Headers = (0..).map(|n| format!("h{n}")).zip(values.clone()).collect();
    headers.insert("table".to_owned(), headers.clone().into());
    headers.insert("list".to_owned(), values.to_vec().into());
    headers
}

impl Site {
    async fn peek(&self, queue: &str) -> Vec<QueuedMessage> {
        self.mq.peek(queue).limit(u64::MAX).messages().await.expect("a peek")
    }

    /// Fills the dead-letter queue with messages of these ids and reasons.
    pub(super) async fn fail(&self, messages: impl IntoIterator<Item = (String, String)>) {
        let lines = messages.into_iter().map(|(id, reason)| {
            let line = json!({
                "format": "acemq-export-1", "queue": self.dlq, "position": 1, "exchange": "",
                "routing_key": self.dlq, "redelivered": false, "body_text": "{}",
                "properties": { "message_id": id, "content_type": "application/json" },
                "headers": { "x-acemq-error": { "text": reason } },
            });
            format!("{line}\n")
        });
        let lines: Vec<_> = lines.collect();
        self.command("dlq import QUEUE -").fed(lines.concat()).done();
        self.holds(&self.dlq, lines.len() as u64).await;
    }
}

fn fingerprints(messages: &[QueuedMessage]) -> Vec<String> {
    messages.iter().map(QueuedMessage::fingerprint).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ and Python"]
async fn export_import_keeps_body_properties_and_headers() {
    let python = testkit::python();
    on_every_site(async |site| {
        site.pika(&python, FOREIGN);
        site.holds(&site.dlq, 3).await;
        let ours = site.mq.send_to_queue(&site.dlq, &4).headers(every_header_type());
        ours.ordering_key("order-4").await.unwrap();
        let before = site.peek(&site.dlq).await;
        let export = site.ends(0, "dlq export QUEUE").text();
        assert_eq!(site.ready(&site.dlq).await, 4);

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("dead.jsonl");
        let import = || site.command("dlq import QUEUE.parked --json").arg(&file).ended();
        for (text, said) in [
            (export[..export.len() - 9].to_owned(), "dead.jsonl: EOF while parsing"),
            (export.replace("\"i32\":5", "\"i32\":5.5"), MALFORMED_HEADER),
            (export.replace("\"i32\":5", ""), MALFORMED_HEADER),
            (export.replace("\"i32\":5", "\"i32\":5,\"i64\":5"), MALFORMED_HEADER),
            (export.replace("{\"i32\":5}", "5"), MALFORMED_HEADER),
            (export.replace("app_id", "appid"), "dead.jsonl object 1: unknown field `appid`"),
        ] {
            fs::write(&file, text).unwrap();
            let ended = import();
            assert!(ended.code == Some(2) && ended.stderr.contains(said), "{ended:?}");
        }
        // As Windows PowerShell redirects it.
        fs::write(&file, utf16(&export.replace('\n', "\r\n"), u16::to_le_bytes)).unwrap();
        assert_eq!(import().done().objects()[0]["imported"], 4);
        site.holds(&site.parked, 4).await;
        let after = site.peek(&site.parked).await;
        for (after, before) in after.iter().zip(&before) {
            assert_eq!(after.body(), before.body());
            assert_eq!(after.envelope().headers(), before.envelope().headers());
        }
        assert_eq!(after[0].properties(), before[0].properties());
        assert_eq!(after[3].envelope().headers(), &every_header_type());
        assert_eq!(after[3].envelope().ordering_key(), Some("order-4"));
        assert_eq!(after[2].original_routing_key(), site.queue);
        assert_eq!(fingerprints(&after), fingerprints(&before));

        // Reading a quorum queue republishes its messages.
        site.mq.delete_queue(&site.dlq).await.unwrap();
        site.mq.declare_queue(&Queue::new(&*site.dlq)).await.unwrap();
        site.command("dlq import QUEUE").arg(&file).ended().done();
        let first = fingerprints(&site.peek(&site.dlq).await);
        assert_eq!((first.len(), &first), (4, &fingerprints(&site.peek(&site.dlq).await)));
        site.fails(5, "dlq export QUEUE --id o-9", "id o-9");
        site.fails(5, "dlq import QUEUE-gone -", "no queue");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn interrupted_import_resumes_without_duplicates() {
    on_every_site(async |site| {
        let reasons = ["first", "twin", "twin", "last"];
        site.fail(reasons.map(|reason| ("o-1".to_owned(), reason.to_owned()))).await;
        let export = site.ends(0, "dlq export QUEUE").text();
        let third = export.match_indices('\n').nth(1).unwrap().0 + 10;
        let cut = site.command("dlq import QUEUE.parked -").fed(&export[..third]);
        assert!(cut.code == Some(2) && cut.stderr.contains("--skip-existing"), "{cut:?}");
        for (imported, skipped) in [(2, 2), (0, 4)] {
            let mut resume = site.command("dlq import QUEUE.parked - --skip-existing --json");
            let summary = resume.fed(&export).done().objects().remove(0);
            assert_eq!([&summary["imported"], &summary["skipped"]], [imported, skipped]);
        }
        let (after, before) = (site.peek(&site.parked).await, site.peek(&site.dlq).await);
        assert_eq!(fingerprints(&after), fingerprints(&before));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn fingerprint_selects_its_message_once() {
    on_every_site(async |site| {
        let reasons = ["first", "twin", "twin", "last"];
        site.fail(reasons.map(|reason| ("o-1".to_owned(), reason.to_owned()))).await;
        let seen = fingerprints(&site.peek(&site.dlq).await);
        let replay = |chosen: &[String]| site.mq.replay(&*site.queue).only(chosen.to_vec());
        let moved = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&moved);
        let record = move |message: &QueuedMessage| log.lock().unwrap().push(message.position());
        let outcome = replay(&seen[2..]).on_moved(record).await.unwrap();
        assert_eq!((outcome.reason, &*moved.lock().unwrap()), (ReplayReason::Limit, &vec![2, 4]));

        // The message fails again, with the same id, body and reason.
        let again = site.mq.replay(&*site.dlq).out_of(&*site.queue).keep_attempts();
        assert_eq!(again.await.unwrap().moved, 2);
        let stale = replay(&seen[3..]).discard().await.unwrap();
        assert_eq!((stale.moved, stale.reason), (0, ReplayReason::Drained));
        assert_eq!(fingerprints(&site.peek(&site.dlq).await)[..2], seen[..2]);

        for invalid in [
            replay(&[]),
            replay(&seen).replace_body("1", None),
            replay(&seen[..1]).replace_body("1", None).discard(),
            replay(&seen).rate_limit(RateLimit::per_second(0)),
            replay(&seen).rate_limit(RateLimit::per_second(1)).rate_limit(RateLimit::per_second(9)),
        ] {
            assert_eq!(invalid.await.unwrap_err().kind(), ErrorKind::Config);
        }
        assert_eq!(site.ready(&site.dlq).await, 4);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn edited_body_replaces_exactly_one_message() {
    on_every_site(async |site| {
        let json = RawBytes::of_type("application/json");
        let publisher = site.mq.publisher::<Bytes>("", &*site.dlq).codec(json);
        for id in ["o-1", "o-2", "o-2"] {
            let body = Bytes::from_static(b"{\"cents\": -5}");
            let message = publisher.send(&body).id(id).header("tenant", "acme");
            message.priority(4).compress(Compression::Gzip).await.unwrap();
        }
        let edit = |options: &str, body: &[u8]| {
            site.command(&format!("dlq replay QUEUE --body-file - {options}")).fed(body)
        };
        for (code, options, body, said) in [
            (2, "--id o-2", &b"{}"[..], "several"),
            (5, "--id o-3", b"{}", "no matching message"),
            (2, "--id o-1", b"{\n\"cents\": 5,}", "line 2 column"),
            (2, "--id o-1", b"", "empty"),
            (0, "--id o-1 --dry-run", b"{}", ""),
        ] {
            let ended = edit(options, body);
            assert!(ended.code == Some(code) && ended.stderr.contains(said), "{ended:?}");
        }
        assert_eq!(site.ready(&site.dlq).await, 3);
        edit("--id o-1", "\u{feff}{\"cents\": 5}".as_bytes()).done();
        edit("--position 2 --content-type image/png", b"\x89PNG").done();
        let [first, second] = &site.peek(&site.queue).await[..] else { unreachable!() };
        assert_eq!((first.id(), &first.body()[..]), ("o-1", &b"{\"cents\": 5}"[..]));
        assert_eq!(first.envelope().headers()["tenant"], "acme".into());
        let properties = first.properties();
        assert_eq!((properties.priority(), properties.content_encoding()), (Some(4), None));
        assert_eq!(
            (second.content_type(), &second.body()[..]),
            (Some("image/png"), &b"\x89PNG"[..])
        );
        assert_eq!(site.ready(&site.dlq).await, 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn replay_rate_is_respected_and_interruptible() {
    on_every_site(async |site| {
        site.fail((1..=10).map(|n| (format!("o-{n}"), "timed out".to_owned()))).await;
        site.fails(2, "dlq replay QUEUE --rate 0", "--rate");
        let started = Instant::now();
        site.ends(0, "dlq replay QUEUE --rate 10 --limit 6");
        assert!(started.elapsed() >= Duration::from_millis(500));

        let slow = site.command("dlq replay QUEUE --rate 1/m --json").spawn().unwrap();
        let has_started = async || site.ready(&site.queue).await > 6;
        testkit::eventually("the first is replayed", super::PATIENCE, has_started).await;
        slow.signal("INT");
        let ended = slow.finish();
        assert_eq!(ended.code, Some(130), "{ended:?}");
        let replayed = 6 + ended.objects()[0]["replayed"].as_u64().unwrap();
        site.holds(&site.dlq, 10 - replayed).await;
        assert_eq!(site.ready(&site.queue).await, replayed);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn summary_masks_ids_and_limit_counts_matches() {
    on_every_site(async |site| {
        let reason = |n| match n {
            ..=140 => format!("order o-{n} not found"),
            _ => "HTTP 503 from 10.0.0.7".to_owned(),
        };
        site.fail((1..=150).map(|n| (format!("o-{n}"), reason(n)))).await;
        let ids: Value = (1..=150).map(|n| format!("o-{n}")).collect();
        assert_eq!(column(&site.json(0, "dlq list QUEUE"), "id"), ids);
        let groups = |options: &str| {
            let summary = &site.json(0, &format!("dlq list QUEUE.dlq --summary {options}"))[0];
            let reasons = summary["reasons"].as_array().unwrap();
            json!([column(reasons, "reason"), column(reasons, "count"), summary["read"]])
        };
        assert_eq!(groups(""), json!([["order * not found", reason(150)], [140, 10], 150]));
        assert_eq!(groups("--reason HTTP --limit 5"), json!([[reason(150)], [5], 145]));
        assert_eq!(groups("--reason 'order * not'"), json!([["order * not found"], [140], 150]));
        for (line, said) in [
            ("dlq list QUEUE --limit 20 --json", "130 more messages"),
            ("dlq list QUEUE --summary --limit 20 --json", "130 more messages"),
            ("dlq export QUEUE --reason HTTP --limit 9", "1 more message"),
            ("consume QUEUE.dlq --peek --json", "showing 100 of 150"),
        ] {
            site.fails(0, line, said);
        }
        assert!(!site.ends(0, "dlq export QUEUE --limit 150").stderr.contains("warning"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn piped_dead_letter_needs_publish_destination() {
    on_every_site(async |site| {
        site.fail([("o-1".to_owned(), "timed out".to_owned())]).await;
        let shown = site.json(0, "dlq show QUEUE").remove(0);
        let mut by_broker = shown.clone();
        by_broker["exchange"] = "graveyard".into();
        by_broker["headers"]["x-death"] = json!([{ "exchange": "orders" }]);
        for message in [&shown, &by_broker] {
            let ended = site.command("publish --envelopes").fed(message.to_string());
            assert!(ended.code == Some(2) && ended.stderr.contains("dlq replay"), "{ended:?}");
        }
        site.command("publish --envelopes --queue QUEUE").fed(shown.to_string()).done();
        let mut redirected = shown;
        redirected["routing_key"] = site.queue.clone().into();
        site.command("publish --envelopes").fed(redirected.to_string()).done();
        assert_eq!([site.ready(&site.queue).await, site.ready(&site.dlq).await], [2, 1]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn publish_envelopes_keeps_properties_and_names_dropped_fields() {
    on_every_site(async |site| {
        let send = site.mq.send_to_queue(&site.dlq, &1).priority(3).transient();
        send.expiration(Duration::from_secs(600)).await.unwrap();
        let mut shown = site.json(0, "dlq show QUEUE").remove(0);
        shown["route"] = json!({ "steps": ["a"], "position": 0 });
        let mut publish = site.command("publish --envelopes --queue QUEUE --type new");
        let warning = publish.fed(shown.to_string()).done().stderr;
        assert!(warning.contains("does not keep first_seen, origin, route"), "{warning}");
        let copy = site.json(0, "dlq show QUEUE --exact").remove(0);
        assert_eq!((&copy["properties"], &copy["type"]), (&shown["properties"], &json!("new")));

        let mut publish = site.command("publish --queue QUEUE --max-message-size 1KiB");
        let refused = publish.fed([b'x'; 1025]);
        assert!(refused.code == Some(1) && refused.stderr.contains("1024"), "{refused:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn discarding_one_group_is_previewed_saved_and_restored() {
    on_every_site(async |site| {
        let reason = |n| match n {
            ..=3 => format!("注文471{n}の決済がタイムアウトしました"),
            _ => format!("注文471{n}はカードが拒否されました"),
        };
        site.fail((1..=5).map(|n| (format!("o-{n}"), reason(n)))).await;
        let summary = site.json(0, "dlq list QUEUE.dlq --summary").remove(0);
        let groups = summary["reasons"].as_array().unwrap();
        assert_eq!(column(groups, "count"), json!([3, 2]));

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("saved.jsonl");
        let discard = format!("dlq discard QUEUE --reason {} --save {file:?}", groups[1]["reason"]);
        site.fails(2, &discard, &format!("1 like o-4: {}\n  1 like o-5: {}", reason(4), reason(5)));
        assert!(!file.exists());
        assert_eq!(site.json(0, &format!("{discard} --yes"))[0]["discarded"], 2);
        site.fails(2, &format!("dlq discard QUEUE --yes --save {file:?}"), "exists");
        assert_eq!(site.ready(&site.dlq).await, 3);
        site.ends(0, &format!("dlq import QUEUE {file:?}"));
        assert_eq!(site.json(0, "dlq list QUEUE.dlq --summary")[0]["reasons"], summary["reasons"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn replay_of_a_shared_dead_letter_queue_reports_each_target() {
    on_every_site(async |site| {
        let refunds = testkit::unique("refunds");
        let queue = Queue::new(&*refunds).classic().dead_letter_exchange("");
        site.mq.declare_queue(&queue.dead_letter_routing_key(&*site.dlq)).await.unwrap();
        for queue in [&site.queue, &refunds] {
            site.mq.send_to_queue(queue, &1).expiration(Duration::from_millis(1)).await.unwrap();
        }
        site.holds(&site.dlq, 2).await;
        let groups = site.json(0, "dlq list QUEUE.dlq --summary").remove(0)["reasons"].take();
        assert_eq!(column(groups.as_array().unwrap(), "died_in"), json!([null, refunds]));
        let targets = site.json(0, "dlq replay QUEUE").remove(0)["targets"].take();
        assert_eq!(targets, json!({ &site.queue: 1, &refunds: 1 }));
        assert_eq!([site.ready(&site.queue).await, site.ready(&refunds).await], [1, 1]);
        site.mq.delete_queue(&refunds).await.unwrap();
    })
    .await;
}
