//! Runs the example on RabbitMQ and a database server.

use std::{process::Stdio, time::Duration};

use serde_json::Value;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, PostgresDatabase};

use super::{SHIPPED, command, errors, number, numbers, order_flow};

fn runs_main_job(broker: &str, database: &str) {
    let numbers = numbers(&order_flow(&["--json", "--broker", broker, "--database", database]));
    for (name, value) in SHIPPED {
        // A real broker may deliver again; the outcome is the same.
        let actual = number(&numbers, name);
        assert!(actual == value || (actual > value && name == "retried"), "{name}: {numbers}");
    }
}

fn recovers_from_crashes(broker: &str, database: &str) {
    let run = ["--json", "--count", "400", "--broker", broker, "--database", database];
    for crash_after in ["60", "120"] {
        let crashed = order_flow(&[&run[..], &["--crash-after", crash_after]].concat());
        assert!(!crashed.status.success());
        assert!(errors(&crashed).contains("crashing after"), "{}", errors(&crashed));
    }
    let numbers = numbers(&order_flow(&run));
    assert_eq!(number(&numbers, "placed") + number(&numbers, "rolled_back"), 400);
    assert_eq!(number(&numbers, "published"), number(&numbers, "placed"));
    assert_eq!(
        number(&numbers, "handled")
            + number(&numbers, "dead_lettered")
            + number(&numbers, "parked"),
        number(&numbers, "placed")
    );
    assert_eq!(numbers["wrong"], Value::Array(Vec::new()), "money included");
}

/// Defines the tests of one broker and one kind of database.
macro_rules! tests_on {
    ($broker_url:ident, $Database:ident) => {
        #[tokio::test]
        #[ignore = "needs RabbitMQ and a database server"]
        async fn main_job_runs_on_real_servers() {
            let broker = testkit::$broker_url();
            let database = testkit::$Database::create().await;
            super::runs_main_job(&broker, database.url());
        }

        // promise: ID-18
        #[tokio::test]
        #[ignore = "needs RabbitMQ and a database server"]
        async fn run_after_crash_charges_each_order_once() {
            let broker = testkit::$broker_url();
            let database = testkit::$Database::create().await;
            super::recovers_from_crashes(&broker, database.url());
        }
    };
}

mod postgres {
    tests_on!(amqp4_url, PostgresDatabase);
}

#[cfg(feature = "servers")]
mod mariadb {
    tests_on!(amqp_url, MariaDbDatabase);
}

#[cfg(feature = "servers")]
mod mysql {
    tests_on!(amqp_url, MySqlDatabase);
}

#[cfg(feature = "_all-tests")]
mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    async fn broker_restart_mid_run_charges_each_order_once() {
        const ROUNDS: u64 = 3;
        const DEADLINE: Duration = Duration::from_secs(300);
        let database = PostgresDatabase::create().await;
        let options = BrokerOptions {
            version: BrokerVersion::V4,
            all_schedulers: true,
            ..BrokerOptions::default()
        };
        let mut broker = OwnBroker::start_with(options).await;
        let (url, count) = (broker.url(), (ROUNDS * 1_000).to_string());
        let arguments =
            ["--json", "--count", &count, "--broker", &url, "--database", database.url()];
        let run = tokio::process::Command::from(command(&arguments))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("run the example");

        let pool = sqlx::PgPool::connect(database.url()).await.expect("connect");
        let charged = async || {
            let query = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM shop_payments");
            // The table does not exist at first.
            query.fetch_one(&pool).await.unwrap_or(0)
        };
        testkit::eventually("orders are charged", DEADLINE, async || charged().await >= 100).await;
        broker.stop().await;
        let before_restart = charged().await;
        broker.restart().await;

        let output = tokio::time::timeout(DEADLINE, run.wait_with_output()).await;
        let numbers = numbers(&output.expect("the run ends").expect("its output"));
        assert!(charged().await > before_restart, "the run ended before the restart");
        for (name, value) in SHIPPED {
            let (actual, expected) = (number(&numbers, name), ROUNDS * value);
            let counts_redeliveries = matches!(name, "retried" | "duplicates_suppressed");
            assert!(
                actual == expected || (counts_redeliveries && actual > expected),
                "{name}: {numbers}"
            );
        }
        assert_eq!(numbers["wrong"], Value::Array(Vec::new()));
    }
}
