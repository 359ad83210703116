//! Runs each scenario for a few seconds, as a program, on real servers.

#![expect(clippy::expect_used, clippy::panic, reason = "what goes wrong here fails the test")]

use std::process::{Command, Stdio};

use serde_json::Value;
use testkit::{BrokerVersion, PostgresDatabase, VirtualHost};

/// Runs a scenario, which checks its own invariants, and returns its figures.
fn crash(scenario: &str, broker: &str, database: &str, more: &[&str]) -> Numbers {
    run(&[&[scenario, "--broker", broker, "--database", database], more].concat())
}

fn run(arguments: &[&str]) -> Numbers {
    let output = Command::new(env!("CARGO_BIN_EXE_crash"))
        .args(arguments)
        .arg("--json")
        .stdin(Stdio::null())
        // Shows how far a run got, also when the test is stopped at its timeout.
        .stderr(Stdio::inherit())
        .env_remove("RUST_LOG")
        .output()
        .expect("run the program");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{arguments:?}: {}\n{said}", output.status);
    Numbers(serde_json::from_str(&said).expect("JSON on stdout"))
}

struct Numbers(Value);

impl Numbers {
    fn of(&self, name: &str) -> u64 {
        let number = self.0["numbers"][name].as_u64();
        number.unwrap_or_else(|| panic!("{name} is no number in {}", self.0))
    }
}

/// Runs a test on the shared broker and an empty database.
fn on_postgres(test: impl Fn(&str, &str)) {
    let runtime = tokio::runtime::Runtime::new().expect("start a runtime");
    let database = runtime.block_on(PostgresDatabase::create());
    test(&testkit::amqp_url(), database.url());
}

fn relays_are_killed(broker: &str, database: &str) {
    let numbers = crash("relays", broker, database, &["--seconds", "2", "--transactional"]);
    assert!(numbers.of("relays killed") >= 8);
    // A relay that died between publishing and marking causes duplicates. The same republishing
    // prevents loss if it dies earlier.
    assert!(numbers.of("duplicates at the broker") > 0);
    assert!(
        numbers.of("duplicates at the broker") <= numbers.of("killed relays times their batch")
    );
    // The consumer suppresses every duplicate. That needs its transaction: the run's lease of a second
    // can lapse on a busy machine, and a duplicate may then take effect.
    assert_eq!(numbers.of("effects doubled"), 0);
}

// promise: OB-4, OB-5, OB-8, ID-1
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_relays_lose_nothing() {
    on_postgres(relays_are_killed);
}

fn consumers_are_killed(broker: &str, database: &str) {
    let numbers = crash("consumers", broker, database, &["--seconds", "2"]);
    assert!(numbers.of("consumers killed") >= 10);
    assert!(numbers.of("effects doubled") <= numbers.of("explained by handlers cut off"));
}

// promise: ID-18
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_consumers_lose_no_message() {
    on_postgres(consumers_are_killed);
}

fn transactional_consumers_are_killed(broker: &str, database: &str) {
    let more = ["--seconds", "2", "--transactional"];
    let numbers = crash("consumers", broker, database, &more);
    assert!(numbers.of("consumers killed") >= 10);
    assert_eq!(numbers.of("effects doubled"), 0);
}

// promise: BX-8, ID-19
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_transactional_consumers_apply_once() {
    on_postgres(transactional_consumers_are_killed);
}

/// Kills subscriptions whose orders share transactions.
fn sharing(scenario: &str, broker: &str, database: &str, more: &[&str]) -> Numbers {
    let more = [&["--seconds", "2", "--transactional", "--shared"], more].concat();
    let numbers = crash(scenario, broker, database, &more);
    assert!(numbers.of("orders handled in batches") > 0);
    assert_eq!((numbers.of("effects"), numbers.of("effects doubled")), (numbers.of("orders"), 0));
    numbers
}

// promise: BX-13
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_shared_transactions_apply_once() {
    on_postgres(|broker, database| drop(sharing("consumers", broker, database, &[])));
}

/// The pause between kills lets a successor start working on a busy machine.
const ORDERED: [&str; 5] = ["--seconds", "2", "--every", "700", "--transactional"];

fn failovers_keep_commit_order(broker: &str, database: &str, more: &[&str]) -> Numbers {
    // Before the first fault the relay keeps up, so its claims fall inside open transactions.
    let more = [&ORDERED[..], &["--ordered", "--calm", "150", "--seed", "1"], more].concat();
    let numbers = crash("failovers", broker, database, &more);
    assert_eq!(numbers.of("events in sequence"), numbers.of("events committed"));
    assert_eq!(numbers.of("effects"), numbers.of("orders"));
    assert!(numbers.of("relays that claimed records") > 1);
    for name in ["events committed", "records cancelled", "publishes rejected", "consumers killed"]
    {
        assert!(numbers.of(name) > 0, "{name}: {}", numbers.0);
    }
    numbers
}

// promise: OR-9
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn entity_events_apply_once_in_commit_order() {
    on_postgres(|broker, database| {
        failovers_keep_commit_order(broker, database, &[]);
    });
}

// promise: OB-1, OB-24
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_writers_leave_whole_transactions() {
    on_postgres(|broker, database| {
        // No lease holder is killed, and no lease should expire on a busy machine.
        let more = ["--seconds", "2", "--lease", "30000"];
        let numbers = crash("writers", broker, database, &more);
        assert!(numbers.of("orders whose commit the table decided") > 0);
        assert_eq!(numbers.of("duplicates at the broker"), 0);
        assert_eq!(numbers.of("effects doubled"), 0);
    });
}

// promise: BX-1, OB-22
#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_broker_costs_no_record_or_attempt() {
    let runtime = tokio::runtime::Runtime::new().expect("start a runtime");
    let database = runtime.block_on(PostgresDatabase::create());
    let numbers = crash("broker", "own", database.url(), &["--seconds", "1"]);
    assert!(numbers.of("broker interrupted") > 0);
}

#[test]
#[ignore = "needs RabbitMQ and PostgreSQL"]
fn killed_database_costs_no_record() {
    let broker = testkit::amqp_url();
    let numbers = crash("database", &broker, "own", &["--seconds", "2"]);
    assert!(numbers.of("database interrupted") > 0);
}

#[test]
fn invalid_crash_arguments_exit_1() {
    for (arguments, text) in [
        (&["broker", "--broker", "amqp://localhost"][..], "--broker own"),
        (&["database", "--database", "sqlite"], "--database own"),
        (&["relays", "--broker", "amqp://127.0.0.1:1", "--database", "oracle://x"], "must begin"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_crash"))
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .expect("run the program");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {errors}");
        assert!(errors.contains(text), "{arguments:?} does not say {text:?}: {errors}");
    }
}

mod soak {
    use testkit::MySqlDatabase;

    use super::*;

    fn ordered(line: &str, broker: &str, database: &str) -> Numbers {
        let common = ["--transactional", "--broker", broker, "--database", database];
        let numbers = run(&line.split_whitespace().chain(common).collect::<Vec<_>>());
        eprintln!("{}", numbers.0);
        assert!(numbers.of("events in sequence") > 0);
        numbers
    }

    /// Runs each seed of the generated workload in one of five setups.
    fn generated(seeds: std::ops::Range<usize>, database: &str) {
        let broker = testkit::amqp4_url();
        let setups = [
            "failovers --ordered --every 700",
            "none --ordered --default-relay --lease 60000 --batch",
            "none --ordered=relaxed --batch",
            "writers --ordered --every 2000 --partitions 2",
            "none --ordered=strict --partitions 4 --batch",
        ];
        for seed in seeds {
            let setup = setups[seed % setups.len()];
            ordered(&format!("{setup} --seed {seed} --calm 150 --seconds 0"), &broker, database);
        }
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn generated_workloads_keep_order_on_postgres() {
        let database = PostgresDatabase::create().await;
        generated(0..5, database.url());
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and MySQL"]
    async fn generated_workloads_keep_order_on_mysql() {
        let database = MySqlDatabase::create().await;
        generated(5..10, database.url());
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn killed_shared_transactions_keep_order() {
        let database = PostgresDatabase::create().await;
        let broker = testkit::amqp4_url();
        let more = ["--ordered", "--every", "700", "--calm", "150"];
        let numbers = sharing("failovers", &broker, database.url(), &more);
        assert_eq!(numbers.of("events in sequence"), numbers.of("events committed"));
    }

    /// Runs a script on one queue, then on partitions.
    async fn drill(scenario: &str) -> [Numbers; 2] {
        let (broker, database) = (testkit::amqp4_url(), PostgresDatabase::create().await);
        let on =
            |layout| ordered(&format!("{scenario} --ordered {layout}"), &broker, database.url());
        [on(""), on("--partitions 8")]
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn scaling_keeps_order_and_spreads_partitions() {
        let [queue, partitions] = drill("scaling").await;
        assert_eq!(queue.of("consumers that shared the work"), 1);
        assert!(partitions.of("consumers that shared the work") > 1);
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn restarts_beside_failing_key_skip_no_event() {
        for numbers in drill("failing-key").await {
            assert!(numbers.of("handler calls that failed") > 25);
        }
    }

    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn dependency_outage_ends_without_restart() {
        for numbers in drill("outage").await {
            assert!(numbers.of("handler calls that failed") > 0);
        }
    }

    #[test]
    #[ignore = "soak; needs RabbitMQ, PostgreSQL and root"]
    fn node_kills_keep_order_of_queue() {
        ordered("nodes --ordered", "own4", "own");
    }

    #[test]
    #[ignore = "soak; needs RabbitMQ, PostgreSQL and root"]
    fn node_kills_keep_order_of_partitions() {
        ordered("nodes --ordered --partitions 8", "own4", "own");
    }

    // promise: OB-5, OB-8
    #[test]
    #[ignore = "needs RabbitMQ"]
    fn killed_relays_lose_nothing_on_sqlite() {
        let broker = testkit::amqp_url();
        relays_are_killed(&broker, "sqlite");
    }

    // promise: ID-18
    #[test]
    #[ignore = "needs RabbitMQ"]
    fn killed_consumers_lose_no_message_on_sqlite() {
        let broker = testkit::amqp_url();
        consumers_are_killed(&broker, "sqlite");
    }

    // promise: BX-8, ID-19
    #[test]
    #[ignore = "needs RabbitMQ"]
    fn killed_transactional_consumers_apply_once_on_sqlite() {
        let broker = testkit::amqp_url();
        transactional_consumers_are_killed(&broker, "sqlite");
    }

    // promise: BX-13
    #[test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    fn killed_transactional_batches_apply_once() {
        on_postgres(|broker, database| {
            let more = ["--seconds", "2", "--transactional", "--batch"];
            let numbers = crash("consumers", broker, database, &more);
            assert!(numbers.of("orders handled in batches") > 0);
            assert_eq!(numbers.of("effects doubled"), 0);
        });
    }

    // promise: ID-18
    #[test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    fn killed_idempotent_batches_lose_no_message() {
        on_postgres(|broker, database| {
            let more = ["--seconds", "2", "--batch"];
            let numbers = crash("consumers", broker, database, &more);
            assert!(numbers.of("orders handled in batches") > 0);
        });
    }

    // promise: OR-9
    #[test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    fn batch_consumer_applies_entity_events_in_commit_order() {
        on_postgres(|broker, database| {
            let numbers = failovers_keep_commit_order(broker, database, &["--batch"]);
            assert!(numbers.of("orders handled in batches") > 0, "{}", numbers.0);
        });
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    async fn relaxed_relay_breaks_commit_order_rule() {
        // A failed run leaves its queues behind.
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let database = PostgresDatabase::create().await;
        let (broker, database) = (host.url(), database.url());
        let folder = std::env::temp_dir().join(testkit::unique("crash"));
        let output = Command::new(env!("CARGO_BIN_EXE_crash"))
            .args(["relays", "--broker", &broker, "--database", database])
            .args(ORDERED)
            .args(["--batch", "--ordered=relaxed", "--json", "--keep"])
            .arg(&folder)
            .stdin(Stdio::null())
            .output()
            .expect("run the program");
        std::fs::remove_dir_all(folder).expect("remove the evidence");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON on stdout");
        let wrong = report["wrong"].as_array().expect("a list of violations");
        let rules: Vec<&Value> = wrong.iter().map(|violation| &violation["rule"]).collect();
        assert_eq!(rules, ["each entity's events take effect once and in commit order"]);
    }

    mod chaos {
        use super::*;

        // promise: BX-8, BX-9, OR-3, PL-17, SC-6, SG-5, SG-18, SG-19, SG-21, SG-22
        #[test]
        #[ignore = "needs RabbitMQ, PostgreSQL and root"]
        fn short_chaos_run_keeps_books_consistent() {
            // Restarting a node and waiting for its disk check take too long.
            let line = "chaos --seed 3 --seconds 8 --rate 4 --outage 400 --lease 1000 \
            --without node-kill,node-restart,node-disk";
            let numbers = run(&line.split(' ').collect::<Vec<_>>());
            for name in [
                "fault: worker-kill",
                "fault: worker-deploy",
                "fault: node-cut",
                "fault: node-slow",
                "fault: database-disk",
                "fault: database-password",
                "messages doubled by the proxy",
                "messages reordered by the proxy",
                "effects under a shifted clock",
                "orders rolled back",
                "sagas completed",
                "sagas halted",
                "sagas compensated",
                "  of which cancelled",
                "orders review seen",
                "orders review waived",
                "orders capture refused",
                "orders marked refused",
                "poison planted",
            ] {
                assert!(numbers.of(name) > 0, "{name}: {}", numbers.0);
            }
        }
    }
}
