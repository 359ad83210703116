//! Doctor and a transaction that has been open for long. Doctor's session gets a later clock.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection as _, MySqlConnection, PgConnection, raw_sql};
use testkit::{OwnMySql, OwnPostgres, eventually};

use super::findings_at;

/// The statement that the only finding advises, which begins with `verb`.
fn advised(url: &str, named: &str, verb: &str) -> AssertSqlSafe<String> {
    let findings = findings_at(url, "snapshot", "");
    let finding = findings.first().expect("a finding");
    assert_eq!(finding["status"], "warning", "{finding}");
    assert!(finding["message"].to_string().contains(named), "{finding}");
    let advice = finding["advice"].as_str().expect("advice");
    AssertSqlSafe(advice[advice.find(verb).expect(advice)..].to_owned())
}

async fn until_none_is_reported(url: &str) {
    let has_ended = async || findings_at(url, "snapshot", "").is_empty();
    eventually("the snapshot has ended", Duration::from_secs(60), has_ended).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn old_snapshot_is_named_and_advice_ends_it_on_postgres() {
    const SETUP: &str = "CREATE USER shop; CREATE SCHEMA later; CREATE FUNCTION later.now() \
        RETURNS timestamptz LANGUAGE sql AS $$ SELECT pg_catalog.now() + INTERVAL '1 hour' $$";
    const TRAFFIC: &str =
        "DO $$ BEGIN FOR n IN 1..10000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$";
    let server = OwnPostgres::start().await;
    let url = server.url();
    let later = format!("{url}?options=-csearch_path%3Dlater,pg_catalog");
    let mut admin = PgConnection::connect(&url).await.unwrap();
    raw_sql(SETUP).execute(&mut admin).await.unwrap();
    for (database, begin) in [
        ("postgres", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"),
        ("template1", "BEGIN; CREATE TABLE written ()"),
    ] {
        let holder = url.replace("/postgres", &format!("/{database}?application_name=backup"));
        let mut holder = PgConnection::connect(&holder).await.unwrap();
        raw_sql(begin).execute(&mut holder).await.unwrap();
        assert!(findings_at(&later, "snapshot", "").is_empty(), "an idle server suffers no harm");
        raw_sql(TRAFFIC).execute(&mut admin).await.unwrap();
        assert!(findings_at(&url, "snapshot", "").is_empty(), "the transaction is young");

        let without_rights = &findings_at(&url.replace("acemq_test", "shop"), "snapshot", "")[0];
        assert_eq!(without_rights["status"], "unknown");
        assert!(without_rights["advice"].to_string().contains("pg_read_all_stats"));
        raw_sql(advised(&later, "backup", "SELECT")).execute(&mut admin).await.unwrap();
        until_none_is_reported(&later).await;
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn old_snapshot_is_named_and_advice_ends_it_on_mysql() {
    const SETUP: &str = "GRANT PROCESS ON *.* TO acemq_test; \
        SET GLOBAL init_connect = 'SET timestamp = UNIX_TIMESTAMP() + 3600'";
    let server = OwnMySql::start();
    let mut admin = MySqlConnection::connect(&server.root_url()).await.unwrap();
    let mut holder = MySqlConnection::connect(&server.root_url()).await.unwrap();
    raw_sql("START TRANSACTION WITH CONSISTENT SNAPSHOT").execute(&mut holder).await.unwrap();
    assert!(findings_at(&server.root_url(), "snapshot", "").is_empty(), "the transaction is young");
    assert_eq!(findings_at(&server.url(), "snapshot", "")[0]["status"], "unknown");

    raw_sql(SETUP).execute(&mut admin).await.unwrap();
    raw_sql(advised(&server.url(), "root", "KILL")).execute(&mut admin).await.unwrap();
    until_none_is_reported(&server.url()).await;
}
