//! An incident from discovery to resolution. The README and the runbooks in docs/operations quote the
//! output.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acemq::{HandlerError, Message, Queue, RetryPolicy, Saga, saga::StepContext, topology::Stream};
use acemq_sql::SqliteSagaStore;
use serde_json::Value;
use sqlx::SqlitePool;

use super::{PATIENCE, Site, finding};
use crate::{checkout::no_undo, database::Database, times::rfc3339};

const DOCUMENTS: [&str; 3] = [
    include_str!("../../../../README.md"),
    include_str!("../../../../docs/operations/on-call.md"),
    include_str!("../../../../docs/operations/dlq.md"),
];

/// Publishes an order of a Python service. Orders are an hour apart, from the Unix time `first` on.
fn send_order(site: &Site, python: &str, first: u64, number: u64, body: &str) {
    let first_seen = (first + (number - 1) * 3600) * 1000;
    let script = format!(
        "send(queue, '{body}', content_type='application/json', headers={{
    'x-acemq-id': 'o-{number}', 'x-acemq-type': 'order.placed', 'x-acemq-origin': 'shop@web-1',
    'x-acemq-first-seen': {first_seen}, 'tenant': 'acme'}})"
    );
    site.pika(python, &script);
}

/// Commands and their output.
struct Transcript<'a> {
    site: &'a Site,
    text: String,
}

impl Transcript<'_> {
    fn run(&mut self, code: i32, line: &str) -> String {
        let ended = self.site.ends(code, line);
        self.text += &format!("$ acemq {line}\n{}{}", ended.text(), ended.stderr);
        ended.text()
    }

    /// Compares the transcript with the snapshot and the docs, ignoring values that vary between
    /// runs.
    fn check(self, first_seen: SystemTime) {
        let mq = &self.site.mq;
        let text = self
            .text
            .replace(&mq.consuming().address().expect("an address"), "amqp://guest@localhost:5672/")
            .replace(&mq.broker_version().expect("a version"), "4.0.5")
            .replace(&rfc3339(first_seen), "2026-03-06T21:30:00Z");
        let text = with_fixed_failure_times(text);
        insta::allow_duplicates!(insta::assert_snapshot!("an-incident", text));
        for document in DOCUMENTS {
            let quoted: Vec<_> = document
                .split("```")
                .flat_map(|block| block.split("$ acemq ").skip(1))
                .filter(|run| run.starts_with("dlq") || run.starts_with("doctor"))
                .collect();
            assert!(!quoted.is_empty(), "a document quotes nothing");
            for run in quoted {
                let is_real = text.split("$ acemq ").any(|real| real.trim_end() == run.trim_end());
                assert!(is_real, "the program does not print this any more:\n{run}");
            }
        }
    }
}

/// The messages fail during the test, so their times differ between runs.
fn with_fixed_failure_times(mut text: String) -> String {
    for seconds in 0..600 {
        let cell = format!("{:#}", jiff::SignedDuration::from_secs(seconds));
        text = text.replace(&format!("  {cell:<6}  "), "  12m     ");
    }
    let (before, after) = text.split_once("\n  failed      ").expect("a time of failure");
    let (_, rest) = after.split_once('\n').expect("more lines");
    format!("{before}\n  failed      2026-03-09T06:48:00Z\n{rest}")
}

/// A database with two stuck records for `orders`, and a saga whose refund has failed.
async fn database_with_failures() -> Database {
    let database = Database::sqlite();
    database.with_table().await;
    database.add("orders", 2).await;
    database.run("UPDATE acemq_outbox SET attempts = 10, last_error = 'unroutable'").await;
    let store = SqliteSagaStore::new(SqlitePool::connect(&database.url).await.expect("a pool"));
    store.create_table_if_absent().await.expect("a table");
    let fails = |_: u32, _: StepContext| async {
        Err::<(), _>(HandlerError::from(acemq::fatal("refused")))
    };
    let booking = Saga::durable("booking", store)
        .external_step(
            "charge",
            |euros: u32, _: StepContext| async move { Ok::<_, HandlerError>(euros) },
            no_undo,
        )
        .external_compensation(fails)
        .external_step("fly", fails, no_undo)
        .build();
    _ = booking.expect("a saga").run("trip-7", &250).await.expect("a run");
    database
}

pub(super) async fn assert_documented_resolution(site: &mut Site, python: &str) {
    let database = database_with_failures().await;
    site.database.clone_from(&database.url);
    // Queues that have no consumer by design.
    let retries = RetryPolicy::fixed(2, Duration::from_secs(3600));
    let with_retries = Queue::new("orders").classic().dead_letters().retries(retries);
    site.mq.declare_queue(&with_retries).await.expect("a queue for retries");
    site.mq.send_to_queue("orders.retry.quorum.1h", "waits").await.expect("sent");
    site.mq.declare_stream(&Stream::new("events")).await.expect("a stream");

    let is_mended = Arc::new(AtomicBool::new(false));
    let handled = Arc::new(Mutex::new(BTreeSet::new()));
    let (works, seen) = (Arc::clone(&is_mended), Arc::clone(&handled));
    let handler = move |order: Message<Value>| {
        std::future::ready(if order.payload()["total"] == -1 {
            Err(HandlerError::from(acemq::fatal("the total is negative")))
        } else if works.load(Ordering::SeqCst) {
            seen.lock().expect("the lock").insert(order.payload().to_string());
            Ok(())
        } else {
            Err(HandlerError::from("payment timed out"))
        })
    };
    let consumer = site.mq.consumer::<Value>("orders").start(handler).await.expect("a consumer");
    let first = UNIX_EPOCH.elapsed().expect("the time").as_secs() - 7 * 3600 - 1800;
    // One at a time, because messages that fail together are dead-lettered concurrently.
    for (number, total) in (1..).zip(["42.50", "7", "-1", "19"]) {
        send_order(site, python, first, number, &format!(r#"{{"total": {total}}}"#));
        site.holds(&site.dlq, number).await;
    }
    send_order(site, python, first, 5, r#"{"tot"#);
    site.holds(&site.parked, 1).await;

    testkit::eventually("the broker reports the policies", PATIENCE, async || {
        site.json(1, "doctor").iter().all(|it| it["status"] != "unknown")
    })
    .await;

    let mut transcript = Transcript { site, text: String::new() };
    let report = transcript.run(1, "doctor");
    transcript.run(0, "dlq list");
    transcript.run(0, "dlq list orders.dlq");
    transcript.run(0, "dlq show orders o-1");
    transcript.run(0, "dlq replay orders --reason 'timed out' --dry-run");
    transcript.run(2, "dlq discard orders --id o-3");
    transcript.run(0, "dlq discard orders --id o-3 --yes");

    is_mended.store(true, Ordering::SeqCst);
    for line in report.lines().filter_map(|line| line.strip_prefix("  acemq ")) {
        match line.starts_with("dlq replay") {
            true => transcript.run(0, line),
            false => site.ends(0, line).text(),
        };
    }
    site.ends(0, "relay --once");
    site.ends(0, "saga resolve booking/trip-7 --note 'refunded by hand' --yes");
    let all_handled = async || handled.lock().expect("the lock").len() == 5;
    testkit::eventually("three orders and two records are handled", PATIENCE, all_handled).await;
    // No consumer can decode it, so it is parked again.
    site.holds(&site.parked, 1).await;
    transcript.run(0, "dlq discard orders.parked --yes --json");
    transcript.run(0, "doctor --strict");
    transcript.check(UNIX_EPOCH + Duration::from_secs(first));

    // A running instance has a due time, unless it has halted.
    let stalled = "UPDATE acemq_saga SET status = 'RUNNING', \
                   updated_at = '2020-01-01 00:00:00.000000', due_at = '2020-01-01 00:00:30.000000'";
    database.run(stalled).await;
    let mut findings = site.json(0, "doctor");
    findings.retain(|it| it["message"] == "booking has 1 running instance unchanged for over 1h");
    site.follow(finding(&findings, "sagas", "warning"));
    site.fails(2, "dlq discard events --exact --yes --force", "stream");
    consumer.close().await.expect("closed");
    site.database.clear();
}
