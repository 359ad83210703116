use std::time::Duration;

use acemq::{ErrorKind, outbox::OutboxStore};

use super::{
    LEASE, add,
    database::{self, Database, LENGTHS_COUNT, Outbox, PAST, RAILS, RAILS_FUTURE, RAILS_PAST},
    failure,
};
use crate::support::{self, claim, ids, record};

// promise: OB-16
#[database::test]
async fn rails_table_is_read_and_written_compatibly() {
    let database = Database::create().await;
    for statement in RAILS {
        database.execute(statement).await;
    }
    let outbox = Outbox::new(database.pool.clone());
    let insert = |id: &str, body: &str, encoding: &str, created_at: &str| {
        format!(
            "INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at, attempts) VALUES ('{id}', 'shop-events', \
             'order.placed', '{body}', '{encoding}', 'application/json', \
             '{{\"x-acemq-id\":\"{id}\",\"x-acemq-version\":1,\"n\":7}}', '{created_at}', 0)"
        )
    };
    let at = "2026-09-26 00:00:00.000001";
    database.execute(&insert("text", "{\"total\":1}", "utf-8", at)).await;
    database.execute(&insert("binary", "/wD+", "base64", "2026-09-26 00:00:00.000000")).await;
    add(&database, &outbox, &[record("ours")]).await;

    let claimed = claim(&outbox, 10).await;
    assert_eq!(ids(&claimed), ["binary", "text", "ours"]);
    assert_eq!(claimed[0].content().unwrap().body().as_ref(), b"\xff\x00\xfe");
    let text = claimed[1].content().unwrap();
    assert_eq!(text.body().as_ref(), b"{\"total\":1}");
    let epoch = text.created_at().duration_since(std::time::UNIX_EPOCH).unwrap();
    assert_eq!(epoch.as_micros(), 1_790_380_800_000_001, "read as UTC");

    let ours = "FROM acemq_outbox WHERE id = 'ours'";
    let created_at = claimed[2].content().unwrap().created_at();
    let epoch = created_at.duration_since(std::time::UNIX_EPOCH).unwrap();
    let age = std::time::SystemTime::now().duration_since(created_at).unwrap();
    assert!(age < Duration::from_secs(600), "{age:?}");
    let stored = database.text("created_at", ours).await.unwrap();
    let fraction = format!("{:06}", epoch.subsec_micros());
    let stored_fraction = stored.split('.').nth(1).unwrap_or_default();
    assert_eq!(format!("{stored_fraction:0<6}"), fraction);

    // Leases are in UTC on both sides.
    assert!(claim(&outbox, 10).await.is_empty());
    database
        .execute(&format!(
            "UPDATE acemq_outbox SET locked_until = {RAILS_PAST}, locked_by = 'rails'"
        ))
        .await;
    database
        .execute(&format!(
            "UPDATE acemq_outbox SET locked_until = {RAILS_FUTURE} WHERE id = 'text'"
        ))
        .await;
    let again = claim(&outbox, 10).await;
    assert_eq!(ids(&again), ["binary", "ours"]);
    let leased = format!(
        "FROM acemq_outbox WHERE id <> 'text' \
         AND locked_until > {RAILS_PAST} AND locked_until < {RAILS_FUTURE}"
    );
    assert_eq!(database.text("count(*)", &leased).await.unwrap(), "2");

    outbox.mark_failed(&[failure(again[1].claim(), "no queue", LEASE)]).await.unwrap();
    outbox.mark_published(&[again[0].claim().clone()]).await.unwrap();
    let published = format!(
        "FROM acemq_outbox WHERE published_at > {RAILS_PAST} AND published_at < {RAILS_FUTURE}"
    );
    assert_eq!(database.text("count(*)", &published).await.unwrap(), "1");
    assert_eq!(outbox.purge_published(Duration::from_secs(600)).await.unwrap(), 0);
    assert_eq!(outbox.purge_published(Duration::ZERO).await.unwrap(), 1);
}

// promise: OB-16
#[database::test]
async fn foreign_table_is_rejected_naming_columns() {
    let database = Database::create().await;
    let create = "CREATE TABLE debezium (id VARCHAR(64) PRIMARY KEY, \
                  aggregatetype VARCHAR(255) NOT NULL, payload TEXT NOT NULL)";
    let error = refusal(&database, "debezium", create).await;
    assert!(error.contains("missing: exchange_name, routing_key, body, body_encoding"), "{error}");
    assert!(error.contains("aggregatetype, payload"), "{error}");
}

// promise: OB-16
#[database::test]
async fn unsuitable_outbox_table_is_rejected_with_reason() {
    let database = Database::create().await;
    for (table, ours, other, fault) in [
        ("a", "attempts INTEGER NOT NULL", "attempts VARCHAR(9) NOT NULL", "attempts is of type"),
        ("b", "attempts INTEGER NOT NULL", "attempts INTEGER", "attempts must be NOT NULL"),
        ("c", " PRIMARY KEY", "", "id is not its primary key"),
    ] {
        let error = refusal(&database, table, &changed(table, ours, other)).await;
        assert!(error.contains(fault), "{error}");
    }
}

// promise: OB-16
#[database::test]
async fn table_with_required_extra_column_is_relay_only() {
    let database = Database::create().await;
    let mut tables = vec![(
        "tenants",
        "created_at ",
        "tenant VARCHAR(9) NOT NULL, created_at ",
        "default: tenant",
    )];
    // SQLite does not enforce column lengths.
    if LENGTHS_COUNT {
        tables.push((
            "short",
            "routing_key VARCHAR(255)",
            "routing_key VARCHAR(9)",
            "255 characters",
        ));
    }
    for (table, ours, other, fault) in tables {
        database.execute(&changed(table, ours, other)).await;
        let (column, value) = if table == "tenants" { (", tenant", ", 't'") } else { ("", "") };
        let insert = format!(
            "INSERT INTO {table} (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at{column}) \
             VALUES ('a', '', 'k', '1', 'utf-8', 'text/plain', '{{}}', {PAST}{value})"
        );
        database.execute(&insert).await;
        let outbox = Outbox::new(database.pool.clone()).table(table).unwrap();
        let claimed = claim(&outbox, 10).await;
        outbox.mark_published(&[claimed[0].claim().clone()]).await.unwrap();
        assert_eq!(outbox.pending_count().await.unwrap(), 0);

        let mut transaction = database.pool.begin().await.unwrap();
        let error = outbox.add(&mut transaction, &record("b")).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fault), "{error}");
    }
}

#[database::test]
async fn table_without_unique_id_is_rejected() {
    let database = Database::create().await;
    let create = changed("shared", " PRIMARY KEY", "");
    let create = format!("{create}; CREATE UNIQUE INDEX by_key ON shared (routing_key, id)");
    let error = refusal(&database, "shared", &create).await;
    assert!(error.contains("no unique index"), "{error}");
}

#[database::test]
async fn optional_extra_columns_are_accepted() {
    let database = Database::create().await;
    let more = "note VARCHAR(9), colour VARCHAR(9) NOT NULL DEFAULT 'red', created_at ";
    database.execute(&changed("more", "created_at ", more)).await;
    let outbox = Outbox::new(database.pool.clone()).table("more").unwrap();
    add(&database, &outbox, &[record("a")]).await;
    assert_eq!(ids(&claim(&outbox, 10).await), ["a"]);
    assert_eq!(database.text("colour", "FROM more").await.unwrap(), "red");
}

/// The error for the table that a statement creates.
async fn refusal(database: &Database, table: &str, create: &str) -> String {
    database.execute(create).await;
    let outbox = Outbox::new(database.pool.clone()).table(table).unwrap();
    let error = outbox.pending_count().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    let made = outbox.create_table_if_absent().await.unwrap_err();
    // Creating also checks what adding needs.
    let (error, made) = (error.to_string(), made.to_string());
    assert_eq!(made.split(';').next(), error.split(';').next());
    made
}

/// Our `CREATE TABLE` statement, with another name and one change.
fn changed(table: &str, ours: &str, other: &str) -> String {
    let outbox = Outbox::new(database::nowhere()).table(table).unwrap();
    support::changed(outbox.schema_statements(), ours, other)
}

#[database::test]
async fn add_without_table_keeps_transaction_usable() {
    let database = Database::create().await;
    database.execute("CREATE TABLE orders (id INTEGER)").await;
    let outbox = Outbox::new(database.pool.clone()).table("shop_outbox").unwrap();
    let mut transaction = database.pool.begin().await.unwrap();
    let error = outbox.add(&mut transaction, &record("a")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    testkit::said_once(&error);
    let statements = outbox.schema_statements();
    assert!(statements.iter().all(|statement| error.to_string().contains(statement)), "{error}");
    sqlx::query("INSERT INTO orders VALUES (1)").execute(&mut *transaction).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(database.count("orders").await, 1);
}
