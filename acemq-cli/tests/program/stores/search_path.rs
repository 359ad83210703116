//! A second service whose `search_path` also reaches the first one's tables.

use testkit::PostgresDatabase;

use crate::{
    database::{Database, Kind},
    support::Run as _,
};

// promise: SU-5
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn table_of_later_schema_is_reported_until_schema_is_named() {
    let server = PostgresDatabase::create().await;
    let mut database = Database { url: server.url().to_owned(), kind: Kind::Postgres(server) };
    database.migrate("outbox").await;
    database.run("CREATE SCHEMA billing").await;
    database.url += "?options=-csearch_path%3Dbilling,public";
    let names = ["public.acemq_outbox", "billing.acemq_outbox"];
    let reported = |flags| database.findings("search path", flags);

    let applied = database.command("outbox schema --apply").ended().done();
    assert!(names.iter().all(|name| applied.stderr.contains(name)), "{applied:?}");
    let [finding] = &reported("")[..] else { panic!("one finding") };
    assert_eq!(finding["status"], "warning");
    assert!(names.iter().all(|name| finding.to_string().contains(name)), "{finding}");
    assert!(reported("--outbox-table public.acemq_outbox").is_empty());

    let applied = database.command("outbox schema --apply --schema billing").ended().done();
    assert_eq!(applied.stderr, "");
    assert!(reported("").is_empty());
}
