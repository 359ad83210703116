//! The alert rules and the dashboard match what acemq reports.

use std::{fs, path::PathBuf, process::Command, time::Duration};

use acemq::{
    HandlerError, Message, OutboxRelay, Queue, RetryPolicy, Saga,
    consume::{OnFailure, RateLimit},
    idempotency::MemoryIdempotencyStore,
    outbox::MemoryOutboxStore,
    saga::{MemorySagaStore, StepContext},
    testing::MemoryBroker,
};
use serde_json::{Value, json};
use testkit::stores::{Call, Scripted};
use tokio::time::sleep;

use super::scrape::{Scraper, Series};

const SECOND: Duration = Duration::from_secs(1);
/// Prometheus adds these when it scrapes.
const TARGET_LABELS: [&str; 2] = ["job", "namespace"];

pub(super) fn deploy() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

/// An expression, and the text that refers to the labels of its result.
struct Query {
    expression: String,
    caption: String,
}

fn queries() -> Vec<Query> {
    let read = |file| fs::read_to_string(deploy().join(file)).unwrap();
    let rules: Value = serde_saphyr::from_str(&read("prometheus/alerts.yml")).unwrap();
    let dashboard: Value = serde_json::from_str(&read("grafana/dashboard.json")).unwrap();
    let mut queries = Vec::new();
    for (groups, list, caption) in [
        (&rules["groups"], "rules", "/annotations/summary"),
        (&dashboard["panels"], "targets", "/legendFormat"),
    ] {
        let groups = groups.as_array().unwrap().iter();
        let before = queries.len();
        queries.extend(groups.filter_map(|group| group[list].as_array()).flatten().map(|it| {
            Query {
                expression: it["expr"].as_str().unwrap().to_owned(),
                caption: it.pointer(caption).and_then(Value::as_str).unwrap_or_default().to_owned(),
            }
        }));
        assert!(queries.len() > before, "no {list}");
    }
    let jobs = dashboard["templating"]["list"][1]["query"].as_str().unwrap();
    let metric = between(jobs, "label_values(", ", job)").next().unwrap();
    queries.push(Query { expression: metric.to_owned(), caption: String::new() });
    queries
}

fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).map(move |rest| rest.split_once(end).unwrap().0)
}

/// Describes each metric, label and label value of a query that the scrape lacks.
fn unknown_names(Query { expression, caption }: &Query, scrape: &[Series]) -> Vec<String> {
    let mut unknown = Vec::new();
    let grouped: Vec<_> = between(expression, "by (", ")").flat_map(|it| it.split(", ")).collect();
    for label in between(caption, "{{", "}}") {
        if !grouped.contains(&label.trim().trim_start_matches("$labels.")) {
            unknown.push(format!("{label} in the result of {expression}"));
        }
    }
    // Prometheus itself reports `up`.
    if !expression.contains("acemq_") && !expression.contains("(up{") {
        unknown.push(format!("the metric of {expression}"));
    }
    for (start, _) in expression.match_indices("acemq_") {
        let rest = &expression[start..];
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let series: Vec<_> = scrape.iter().filter(|series| series.name == name).collect();
        if series.is_empty() {
            unknown.push(name.to_owned());
        }
        let mut require = |label: &str, value: Option<&str>| {
            let mut values = series.iter().filter_map(|series| series.labels.get(label));
            let is_known = values.any(|found| value.is_none_or(|value| value == found));
            if !is_known && !TARGET_LABELS.contains(&label) {
                unknown.push(format!("{name} with {label} {value:?}"));
            }
        };
        // The right side of `unless on` gives the result no labels.
        if !expression[..start].contains("unless on") {
            grouped.iter().for_each(|label| require(label, None));
        }
        let matchers = rest.strip_prefix('{').map(|rest| rest.split_once('}').unwrap().0);
        for matcher in matchers.into_iter().flat_map(|it| it.split(", ")) {
            let (label, values) = matcher.split_once(['=', '!']).unwrap();
            let values = values.trim_matches(['=', '~', '"']).split('|');
            values.for_each(|value| require(label, Some(value)));
        }
    }
    unknown
}

/// Scrapes a service in which everything has gone wrong once.
async fn scrape_of_troubled_service() -> Vec<Series> {
    let metrics = Scraper::of_this_thread();
    let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
    let queues = ["failing", "no-dlq", "waiting", "stalled", "halted", "snoozing"];
    for queue in queues {
        mq.declare_queue(&Queue::new(queue).dead_letters()).await.unwrap();
    }
    let fail = async |_: Message<u32>| Err::<(), _>(HandlerError::from("no"));
    let reject = async |_: Message<u32>| Err::<(), _>(acemq::fatal("no").into());
    let hang = async |_: Message<u32>| std::future::pending::<Result<(), HandlerError>>().await;
    let snooze = async |message: Message<u32>| match message.age() < SECOND {
        true => Err(HandlerError::from(acemq::snooze(30 * SECOND))),
        false => Ok(()),
    };
    let unavailable = Scripted::new(MemoryIdempotencyStore::new());
    unavailable.fail(Call::Claim);
    let ordered = mq.consumer("halted").assume_single_consumer().ordered_by_key().prefetch(1);
    let _consumers = [
        mq.consumer("failing").retry(RetryPolicy::fixed(2, SECOND)).start(fail).await.unwrap(),
        mq.consumer("no-dlq").declare(false).start(reject).await.unwrap(),
        mq.consumer("waiting").idempotent(unavailable).start(fail).await.unwrap(),
        mq.consumer("snoozing").start(snooze).await.unwrap(),
        mq.consumer("stalled").start(hang).await.unwrap(),
        ordered.on_failure(OnFailure::retry_in_place(1, SECOND)).start(fail).await.unwrap(),
    ];
    mq.delete_queue("no-dlq.dlq").await.unwrap();
    for queue in queues {
        mq.send_to_queue(queue, &1).await.unwrap();
    }

    RateLimit::per_second(1).acquire_within(SECOND).await.unwrap();
    let scheduler = mq.scheduler().await.unwrap();
    for queue in ["failing", "nobody"] {
        scheduler.after(2 * SECOND, "", queue, &1).await.unwrap();
    }
    let outbox = MemoryOutboxStore::new();
    outbox.add(&mq.publisher::<u32>("", "failing").record(&1).await.unwrap());
    let _relay = OutboxRelay::builder(&mq, outbox).start();
    let step = async |given: u32, _: StepContext| Ok::<_, HandlerError>(given);
    let saga = Saga::durable("order", MemorySagaStore::new())
        .external_action("pay", step)
        .pivot()
        .build()
        .unwrap();
    let _worker = saga.worker().start();

    // A handler counts as stalled after a minute.
    sleep(70 * SECOND).await;
    metrics.scrape()
}

#[tokio::test(start_paused = true)]
async fn rules_and_dashboard_use_only_scraped_names() {
    let scrape = scrape_of_troubled_service().await;
    let unknown: Vec<_> = queries().iter().flat_map(|it| unknown_names(it, &scrape)).collect();
    assert_eq!(unknown, [""; 0]);

    for (expression, caption) in [
        ("acemq_outbox_backlogs", ""),
        ("max by (table) (acemq_outbox_backlog)", ""),
        ("max by (outbox) (acemq_outbox_backlog)", "{{ $labels.job }}"),
        (r#"acemq_connections{state=~"blocked|lost"}"#, ""),
    ] {
        let wrong = Query { expression: expression.to_owned(), caption: caption.to_owned() };
        assert_eq!(unknown_names(&wrong, &scrape).len(), 1, "{expression}");
    }
}

/// Asserts the label sets that `query` returns after the rules have run on a [history](Scraper::history).
pub(super) fn assert_alerts(history: &[Value], minutes: u32, query: &str, expected: &[String]) {
    let samples = expected.iter().map(|labels| json!({ "labels": labels, "value": 1 }));
    let test = json!({
        "expr": query,
        "eval_time": format!("{}m", minutes - 1),
        "exp_samples": Vec::from_iter(samples),
    });
    let tests = json!({
        "rule_files": [deploy().join("prometheus/alerts.yml")],
        "tests": [{ "interval": "1m", "input_series": history, "promql_expr_test": [test] }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, tests.to_string()).unwrap();
    promtool(&["test", "rules", file.path().to_str().unwrap()]);
}

pub(super) fn promtool(arguments: &[&str]) {
    let program = testkit::promtool();
    let mut command = Command::new(program);
    let output = command.args(arguments).current_dir(deploy().join("prometheus")).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

#[test]
#[ignore = "needs promtool"]
fn alert_rules_pass_their_tests() {
    promtool(&["check", "config", "prometheus.yml"]);
    promtool(&["test", "rules", "alerts_test.yml"]);
}

#[test]
#[ignore = "needs promtool"]
fn dashboard_queries_are_valid_promql() {
    let rules = queries().into_iter().enumerate().map(|(number, query)| {
        let expression = query.expression.replace("$__rate_interval", "1m");
        json!({ "record": format!("query_{number}"), "expr": expression })
    });
    let groups = json!({ "groups": [{ "name": "queries", "rules": rules.collect::<Vec<_>>() }] });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, groups.to_string()).unwrap();
    promtool(&["check", "rules", file.path().to_str().unwrap()]);
}
