//! Tables with many old rows.

use super::hours_ago;
use crate::{database::Database, support::Run as _};

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn finished_sagas_are_listed_newest_first_after_unfinished_ones() {
    for database in Database::all().await {
        database.run("SELECT 1").await;
        database.migrate("saga").await;
        database.add_saga_history().await;
        let unfinish = "UPDATE acemq_saga SET status = 'COMPENSATING', due_at = updated_at \
                        WHERE instance IN ('order/old-7', 'order/old-8')";
        database.run(unfinish).await;
        for (flags, expected) in [
            ("--status compensated", &["latest", "old-299", "old-298"][..]),
            ("order --status compensated", &["latest", "old-299", "old-298"]),
            ("other --status compensated", &[]),
            ("--status compensated --unchanged-for 1day", &["old-299", "old-298", "old-297"]),
            ("--all", &["old-7", "old-8", "latest"]),
            ("--all --search declined", &["old-7", "old-8", "latest"]),
        ] {
            let listed = database.json(&format!("saga list --limit 3 {flags}"));
            let ids = Vec::from_iter(listed.iter().filter_map(|instance| instance["id"].as_str()));
            assert_eq!(ids, expected, "{flags} on {}", database.url);
        }
    }
}

#[tokio::test]
async fn capped_saga_search_covers_newest_finished_instances_and_says_so() {
    let database = Database::sqlite();
    database.run("SELECT 1").await;
    database.migrate("saga").await;
    database.add_saga_history().await;
    let copy = "WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < 10000) \
        INSERT INTO acemq_saga SELECT 'order/' || n, saga, steps, status, state, version, claims, \
        NULL, NULL, NULL, created_at, updated_at FROM acemq_saga, n WHERE instance = 'order/old-0'";
    database.run(copy).await;

    let listed = database.command("saga list --all --search lates").ended();
    assert!(listed.text().contains("order/latest"), "{listed:?}");
    assert!(listed.stderr.contains("the search is incomplete"), "{listed:?}");
    let traced = database.command("trace 4711x --json --no-management").ended();
    assert!(traced.text().contains("SAGA/ID finds any"), "{traced:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn doctor_warns_about_sagas_and_keys_that_nothing_purges() {
    for database in Database::all().await {
        database.run("SELECT 1").await;
        database.migrate("saga").await;
        database.migrate("idempotency").await;
        let unpurged = |check, flags| {
            let mut findings = database.findings(check, flags);
            findings.retain(|finding| finding["status"] == "warning");
            Vec::from_iter(findings.iter().filter_map(|finding| finding["count"].as_u64()))
        };
        for hours in [1, 24 * 365] {
            assert!(unpurged("inbox", "").is_empty());
            let at = hours_ago(hours);
            let values = format!("'{hours}', 'CONFIRMED', NULL, {at}, {at}");
            database.run(&format!("INSERT INTO acemq_idempotency VALUES ({values})")).await;
        }
        assert_eq!(unpurged("inbox", ""), [1]);
        assert_eq!(database.findings("inbox", "--inbox-table seen")[0]["status"], "unknown");
        database.run("ALTER TABLE acemq_idempotency RENAME TO seen").await;
        assert_eq!(unpurged("inbox", "--inbox-table seen"), [1]);
        database.add_saga_history().await;
        assert_eq!(unpurged("sagas", ""), [300]);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn doctor_prints_vacuum_options_that_earlier_tables_lack() {
    let database = Database::postgres().await;
    database.migrate("saga").await;
    database.migrate("outbox").await;
    assert!(database.findings("vacuum", "").is_empty());
    let age = "ALTER TABLE acemq_outbox RESET (vacuum_index_cleanup); \
        ALTER TABLE acemq_saga RESET (autovacuum_vacuum_scale_factor, vacuum_index_cleanup); \
        INSERT INTO acemq_saga SELECT n, '', '', 'COMPLETED', '', 1, 0, NULL, NULL, NULL, now(), \
        now() FROM generate_series(1, 100000) AS n; ANALYZE acemq_saga";
    database.run(age).await;

    let findings = database.findings("vacuum", "--saga-table public.acemq_saga");
    let statuses = Vec::from_iter(findings.iter().map(|finding| &finding["status"]));
    assert_eq!(statuses, ["ok", "warning"], "only a large table is a warning");
    for finding in findings {
        let advice = finding["advice"].as_str().unwrap();
        database.run(&advice[advice.find("ALTER TABLE").unwrap()..]).await;
    }
    assert!(database.findings("vacuum", "").is_empty());
}
