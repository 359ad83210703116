//! Logins, and the privileges that the guide lists.

use std::{assert_matches, time::Duration};

use acemq::{
    Envelope, ErrorKind, OutboxRecord, OutboxRelay,
    outbox::{Discard, OutboxStore, RelayOrder},
};
use acemq_sql::{SqlDatabase, SqlOutbox};
use sqlx::{Executor, MySqlPool, PgPool, Pool};
use testkit::{OwnMySql, OwnPostgres};

use super::{STORES, add, broker, create_tables, execute, exercise};
use crate::support::{record, record_to};

const GUIDE: &str = include_str!("../../../../../../docs/how-to/databases.md");

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn documented_grants_suffice_on_postgres() {
    let server = OwnPostgres::start().await;
    let owner = PgPool::connect(&server.url()).await.unwrap();
    let url = |user: &str| server.url().replace("acemq_test@", &format!("{user}@"));
    with_documented_grants(&owner, 2, url).await;

    execute(&owner, "ALTER TABLE acemq_outbox ENABLE ROW LEVEL SECURITY").await;
    let restricted = PgPool::connect(&url("for_status")).await.unwrap();
    for (pool, is_warned) in [(owner, false), (restricted, true)] {
        let warnings = SqlOutbox::new(pool).inspect(None).await.unwrap().warnings;
        assert_eq!(warnings.concat().contains("row-level security"), is_warned, "{warnings:?}");
    }
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn documented_grants_suffice_on_mariadb() {
    let server = OwnMySql::start_mariadb();
    let root = MySqlPool::connect(&server.root_url()).await.unwrap();
    execute(&root, "DROP USER IF EXISTS ''@localhost").await;
    let url = |user: &str| server.root_url().replace("root@", &format!("{user}@"));
    with_documented_grants(&root, 3, url).await;
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn documented_grants_suffice_on_mysql() {
    let server = OwnMySql::start();
    let root = MySqlPool::connect(&server.root_url()).await.unwrap();
    let url = |user: &str| server.root_url().replace("root@", &format!("{user}@"));
    with_documented_grants(&root, 3, url).await;

    let users = "CREATE USER locked ACCOUNT LOCK; CREATE USER expired PASSWORD EXPIRE";
    execute(&root, users).await;
    for (url, said) in [
        // This user has not logged in yet, so the server has not cached its password.
        (format!("{}?ssl-mode=disabled", server.url()), "remove ssl-mode=disabled"),
        (url("locked"), "locked"),
        (url("expired"), "password"),
    ] {
        let outbox = SqlOutbox::new(MySqlPool::connect_lazy(&url).unwrap());
        let error = outbox.pending_count().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Authentication, "{error}");
        assert!(error.to_string().contains(said), "{error}");
    }
}

/// Runs each use of the guide's table as a user with only the privileges in `column`.
async fn with_documented_grants<DB: SqlDatabase>(
    owner: &Pool<DB>,
    column: usize,
    url: impl Fn(&str) -> String,
) where
    for<'p> &'p Pool<DB>: Executor<'p, Database = DB>,
{
    create_tables(owner).await;
    let user = async |purpose: &str| {
        let name = format!("for_{}", purpose.to_lowercase());
        execute(owner, &format!("CREATE USER {name}")).await;
        for row in GUIDE.lines().filter(|line| line.starts_with(&format!("| {purpose} "))) {
            let cells: Vec<_> =
                row.split('|').skip(1).map(|it| it.trim_matches([' ', '`'])).collect();
            execute(owner, &format!("GRANT {} ON {} TO {name}", cells[column], cells[1])).await;
        }
        Pool::<DB>::connect(&url(&name)).await.unwrap()
    };
    for store in STORES {
        exercise(store, &user(store).await).await.unwrap();
    }

    let writer = user("Adding").await;
    let adding = SqlOutbox::new(writer.clone());
    adding.create_table_if_absent().await.unwrap();
    let relaying = SqlOutbox::new(user("Relaying").await);
    let (_broker, mq) = broker().await;
    for order in [RelayOrder::Relaxed, RelayOrder::Strict] {
        add(&writer, &adding, 2).await;
        let relay = OutboxRelay::builder(&mq, relaying.clone()).order(order).build();
        assert_eq!(relay.drain().await.unwrap(), 2);
    }
    assert_eq!(relaying.inspect(Some(RelayOrder::Strict)).await.unwrap().warnings, [""; 0]);
    let keyed = |key| {
        let envelope = Envelope::new("placed").with_ordering_key(key).unwrap();
        OutboxRecord::new("", "orders", "text/plain", "", &envelope).unwrap()
    };
    let mut transaction = writer.begin().await.unwrap();
    adding.add(&mut transaction, &keyed("a")).await.unwrap();
    adding.add_all(&mut transaction, &[keyed("a"), keyed("b")]).await.unwrap();
    transaction.commit().await.unwrap();
    let relay = OutboxRelay::builder(&mq, relaying.clone()).order(RelayOrder::PerOrderingKey);
    assert_eq!(relay.build().drain().await.unwrap(), 3);
    add(&writer, &adding, 1).await;
    execute(owner, "UPDATE acemq_outbox SET attempts = 10").await;
    let status = SqlOutbox::new(user("Status").await);
    assert_eq!(status.counts().await.unwrap().exhausted, 1);
    let stuck = status.stuck(1).await.unwrap().remove(0);
    assert_eq!(relaying.retry_all().await.unwrap(), 1);
    let purging = SqlOutbox::new(user("Purging").await);
    assert_eq!(purging.purge_published(Duration::ZERO).await.unwrap(), 7);
    assert!(owner.fetch_all("SELECT 1 FROM acemq_outbox_keys").await.unwrap().is_empty());
    assert_eq!(purging.discard(&stuck.id).await.unwrap(), Discard::Removed);
    assert_eq!(status.pending_count().await.unwrap(), 0);
    mq.close().await.unwrap();

    let mut transaction = writer.begin().await.unwrap();
    adding.add_all(&mut transaction, &[record("a"), record("a")]).await.unwrap();
    // This user cannot read whether a repeated delayed record has fired.
    let delayed = record("later").after(Duration::from_secs(60));
    adding.add_all(&mut transaction, &[delayed.clone(), delayed]).await.unwrap();
    let error = adding.add(&mut transaction, &record_to("a", "audit")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
    transaction.rollback().await.unwrap();

    // Without a grant on the keys' table, a relay carries on.
    execute(owner, "REVOKE SELECT ON acemq_outbox_keys FROM for_status").await;
    let ungranted = SqlOutbox::new(Pool::<DB>::connect(&url("for_status")).await.unwrap());
    assert_eq!(ungranted.inspect(None).await.unwrap().warnings, [""; 0]);
    assert_eq!(ungranted.sample(9).await.unwrap().backlog, 0);

    // With the grants of earlier releases, a repeat cannot be compared. It is ignored with a warning.
    let revoke =
        "REVOKE SELECT (exchange_name, routing_key, headers) ON acemq_outbox FROM for_adding";
    execute(owner, revoke).await;
    let (log, _guard) = testkit::logs::of_this_thread();
    let mut transaction = writer.begin().await.unwrap();
    for id in ["a", "a", "b"] {
        adding.add(&mut transaction, &record(id)).await.unwrap();
    }
    transaction.commit().await.unwrap();
    assert_eq!(status.pending_count().await.unwrap(), 2);
    let warnings = log.lines_with(&["WARN", "SELECT (id, exchange_name, routing_key, headers)"]);
    assert_matches!(&warnings[..], [it] if !it.contains("at line"), "{warnings:?}");
}
