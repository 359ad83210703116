//! Sagas in trouble, as `acemq doctor` and `acemq trace` report them.

use acemq::{
    HandlerError, Saga,
    saga::{SagaStatus, StepContext},
};
use acemq_sql::{SqlDatabase, SqlSagaStore};
use serde_json::{Value, json};
use sqlx::{MySqlPool, PgPool, SqlitePool};

use crate::{
    checkout::{Checkout, halt_without_reply, has_failed, is_halted, is_over, is_waiting, no_undo},
    database::{Database, Kind},
    support::{Ended, Run as _, acemq},
};

const PAST: &str = "'2020-01-01 00:00:00.000000'";
const FUTURE: &str = "'2099-01-01 00:00:00.000000'";

struct Operator<'a> {
    broker: &'a str,
    database: &'a Database,
}

impl Operator<'_> {
    fn run(&self, line: &str) -> Ended {
        let mut command = acemq(["--json"]);
        command.args(shlex::split(line).expect(line));
        command.env("ACEMQ_URL", self.broker).env("ACEMQ_DATABASE_URL", &self.database.url).ended()
    }

    /// Doctor's findings on sagas.
    fn findings(&self) -> Vec<Value> {
        let mut findings = self.run("doctor --no-management").objects();
        findings.retain(|finding| finding["check"] == "sagas");
        findings
    }

    fn listed(&self, arguments: &str) -> Vec<String> {
        let instances = self.run(&format!("saga list {arguments}")).done().objects();
        instances.iter().map(|instance| text(&instance["id"]).to_owned()).collect()
    }

    /// The entries and the summary of a trace.
    fn trace(&self, arguments: &str) -> (Vec<Value>, Value) {
        let mut entries = self.run(&format!("trace --no-management {arguments}")).objects();
        let summary = entries.pop().expect("a summary");
        (entries, summary)
    }

    /// Runs a suggested command.
    fn follow(&self, command: &Value) {
        self.run(text(command).strip_prefix("acemq ").expect("a command of ours")).done();
    }

    async fn update(&self, id: &str, assignment: &str) {
        let sql = format!("UPDATE acemq_saga SET {assignment} WHERE instance = 'checkout/{id}'");
        self.database.run(&sql).await;
    }

    /// Adds 1,024 copies of an instance, none of which becomes due.
    async fn multiply(&self, id: &str) {
        self.update(id, &format!("due_at = {FUTURE}")).await;
        let numbers = Vec::from_iter((0..32).map(|number| format!("SELECT {number} AS n")));
        let numbers = numbers.join(" UNION ALL ");
        let copy = format!(
            "INSERT INTO acemq_saga SELECT concat(instance, '-', a.n, '-', b.n), saga, steps, \
             status, state, version, claims, locked_by, due_at, deadline_at, created_at, updated_at \
             FROM acemq_saga, ({numbers}) AS a, ({numbers}) AS b WHERE instance = 'checkout/{id}'"
        );
        self.database.run(&copy).await;
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ, PostgreSQL, MariaDB and MySQL"]
async fn trouble_behind_healthy_instances_is_found_in_every_database() {
    let broker = testkit::amqp4_url();
    for database in Database::all().await {
        // Creates the file on SQLite.
        database.run("SELECT 1").await;
        let operator = Operator { broker: &broker, database: &database };
        let url = &database.url;
        match database.kind {
            Kind::MariaDb(_) | Kind::MySql(_) => {
                find(&operator, Checkout::new(MySqlPool::connect(url).await.unwrap()).await).await
            }
            Kind::Postgres(_) => {
                find(&operator, Checkout::new(PgPool::connect(url).await.unwrap()).await).await
            }
            Kind::Sqlite(_) => {
                find(&operator, Checkout::new(SqlitePool::connect(url).await.unwrap()).await).await
            }
        }
    }
}

async fn find(operator: &Operator<'_>, checkout: Checkout<impl SqlDatabase>) {
    checkout.start_retrying("down").await;
    checkout.start("waits", is_waiting).await;
    // One failure is no incident.
    checkout.start("down-once", has_failed(1)).await;
    for healthy in ["waits", "down-once"] {
        operator.multiply(healthy).await;
    }
    checkout.start("refused", is_halted).await;
    for id in ["waits-changed", "waits-notified", "waits-cancelled"] {
        checkout.start(id, is_waiting).await;
    }
    let unreadable = r#"state = replace(state, '"made":"700"', '"made":"true"')"#;
    operator.update("waits-changed", unreadable).await;
    checkout.notify("waits-changed").await;
    checkout.work_until("waits-changed", |instance| instance.stranded.is_some()).await;

    // No worker runs from here on. These two stay behind the healthy ones, and are never overdue.
    let latest = "(SELECT at FROM (SELECT max(updated_at) AS at FROM acemq_saga) AS latest)";
    for id in ["down", "waits-changed"] {
        operator.update(id, &format!("due_at = {FUTURE}, updated_at = {latest}")).await;
    }
    checkout.notify("waits-notified").await;
    operator.run("saga cancel checkout/waits-cancelled --reason fraud --yes").done();
    assert_eq!(checkout.find("waits-cancelled").await.status, SagaStatus::Compensating);
    for id in ["waits-notified", "waits-cancelled"] {
        operator.update(id, &format!("due_at = {PAST}")).await;
    }

    let findings = operator.findings();
    let expected = [
        ("problem", "1 instance of checkout has halted at `points`", ": the <account> is locked"),
        ("problem", "checkout has 1 stranded instance", ""),
        ("warning", "1 instance of checkout has been retrying `points` for ", "service is down"),
        ("warning", "checkout has 2 unfinished instances that no worker has claimed when due", ""),
        ("unknown", "checkout: checked only 1000 of 1027 running instances", ""),
        ("unknown", "checkout: checked only 1000 of 1027 waiting instances", ""),
    ];
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
    for (finding, (status, start, end)) in findings.iter().zip(expected) {
        let message = text(&finding["message"]);
        let is_expected = message.starts_with(start) && message.ends_with(end);
        assert!(finding["status"] == status && is_expected, "no {start:?} in {findings:#?}");
    }
    assert_eq!(operator.listed("--limit 3"), ["refused", "waits-changed", "down"]);
    let list = &operator.run("saga steps").done().objects()[0];
    let counts = [&list["unfinished"], &list["halted"], &list["overdue"], &list["unresolved"]];
    assert_eq!(counts, [2_055, 1, 2, 0]);
    assert_eq!(list["steps"], json!(["charge", "approved", "ship", "points"]));

    checkout.fix();
    operator.follow(&findings[0]["commands"][1]);
    checkout.work_until("refused", |instance| instance.status == SagaStatus::Completed).await;
    checkout.pool.close().await;
}

// promise: SG-23
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn long_retry_after_is_reported_and_resumed() {
    let broker = testkit::amqp4_url();
    let (checkout, database) = Checkout::on_sqlite().await;
    let operator = Operator { broker: &broker, database: &database };
    let ids = ["quota-a", "quota-b", "quota-c"];
    for id in ids {
        checkout.start(id, has_failed(1)).await;
    }
    assert_eq!(operator.listed("--retrying"), ids);
    let findings = operator.findings();
    let message = text(&findings[0]["message"]);
    assert!(message.starts_with("3 instances of checkout have been retrying `ship`"), "{message}");

    checkout.fix();
    operator.run("saga resume checkout/quota-a").done();
    assert_eq!(operator.listed("--retrying"), ids[1..]);
    operator.run("saga resume checkout --step ship").done();
    for id in ids {
        checkout.work_until(id, |instance| instance.status == SagaStatus::Completed).await;
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn trace_headlines_the_instance_with_the_id() {
    let broker = testkit::amqp4_url();
    let (checkout, database) = Checkout::on_sqlite().await;
    checkout.start("700", is_over).await;
    // It is newer, unfinished, and costs 700 cents.
    checkout.start("waits-845", is_waiting).await;
    let operator = Operator { broker: &broker, database: &database };
    for arguments in ["700", "700 --limit 1"] {
        let (_, summary) = operator.trace(arguments);
        let headline = text(&summary["headline"]);
        assert!(headline.starts_with("saga checkout/700 is completed"), "{arguments}: {headline}");
        assert!(!headline.contains("845") && !headline.contains("open item"), "{headline}");
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn trace_shows_halt_hook_and_cancellation() {
    let broker = testkit::amqp4_url();
    let (checkout, database) = Checkout::on_sqlite().await;
    let operator = Operator { broker: &broker, database: &database };
    checkout.start("refused", is_halted).await;
    let (_, summary) = operator.trace("checkout/refused");
    let headline = "saga checkout/refused is halted at step points: the <account> is locked";
    assert!(text(&summary["headline"]).starts_with(headline), "{summary}");
    assert_eq!(summary["fixes"][0]["command"], "acemq saga resume checkout/refused");

    checkout.start("waits-hook", is_waiting).await;
    operator.run("saga cancel checkout/waits-hook --reason fraud --yes").done();
    checkout.work_until("waits-hook", is_over).await;
    let (entries, summary) = operator.trace("checkout/waits-hook");
    let history = entries[0]["history"].as_array().unwrap().iter();
    let history =
        Vec::from_iter(history.map(|row| json!([row["step"], row["hook"], row["state"]])));
    let expected = json!([
        ["charge", null, "done"],
        ["approved", null, "cancelled"],
        [null, "on_failure", "unresolved"],
        ["charge", null, "compensated"],
    ]);
    assert_eq!(json!(history), expected);
    checkout.fix();
    operator.follow(&summary["fixes"][0]["command"]);
    checkout.work_until("waits-hook", |instance| instance.status == SagaStatus::Compensated).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn step_whose_error_begins_with_cancelled_is_traced_as_failed() {
    let broker = testkit::amqp4_url();
    let (checkout, database) = Checkout::on_sqlite().await;
    let fly = async |(): (), _: StepContext| {
        Err::<(), _>(HandlerError::from(acemq::fatal("cancelled: by the airline")))
    };
    let saga = Saga::durable("flight", SqlSagaStore::new(checkout.pool.clone()))
        .external_step("fly", fly, no_undo);
    _ = saga.build().unwrap().run("f-1", &()).await.unwrap();
    let (entries, _) = Operator { broker: &broker, database: &database }.trace("flight/f-1");
    let row = &entries[0]["history"][0];
    assert_eq!([&row["state"], &row["details"][0]], ["failed", "cancelled: by the airline"]);
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn doctor_and_trace_do_not_suggest_resending_a_command() {
    let broker = testkit::amqp4_url();
    let (checkout, database) = Checkout::on_sqlite().await;
    halt_without_reply(&checkout.pool, "i-1").await;
    let operator = Operator { broker: &broker, database: &database };
    let halt = &operator.findings()[0];
    assert!(text(&halt["advice"]).contains("replay the dead letters"), "{halt}");
    assert_eq!(
        halt["commands"],
        json!(["acemq saga list --halted", "acemq saga show -- invoice/i-1"])
    );
    let (_, summary) = operator.trace("invoice/i-1");
    assert_eq!(summary["fixes"][0]["command"], "acemq saga show invoice/i-1");
}
