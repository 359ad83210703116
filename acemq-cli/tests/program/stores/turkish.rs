//! Searching under a collation in which the lower case of `I` is not `i`.

use testkit::PostgresDatabase;

use crate::{
    database::{Database, Kind},
    support::{Run as _, closed_port},
};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn trace_finds_capital_i_under_turkish_collation() {
    let server = PostgresDatabase::create().await;
    let database = Database { url: server.url().to_owned(), kind: Kind::Postgres(server) };
    database.migrate("outbox").await;
    database.add("orders", 1).await;
    let turkish = "ALTER TABLE acemq_outbox ALTER body TYPE text COLLATE \"tr-x-icu\"; \
        UPDATE acemq_outbox SET id = 'r-1', body = '{\"number\": \"INVOICE-7\"}'";
    database.run(turkish).await;
    let (port, _socket) = closed_port();
    let line = format!("trace INVOICE-7 --json --no-management --url amqp://127.0.0.1:{port}");
    let ended = database.command(&line).ended();
    assert!(ended.text().contains("\"r-1\""), "{}{}", ended.text(), ended.stderr);
}
