//! The whole suite on the portable stores, and the cases of their client.

use super::{
    case::{Checked, HOUR, MOMENT, expect, run, unique},
    idempotency::idempotency,
    outbox::{outbox, record},
    transactional::transactional,
};
use crate::{
    error::{ErrorKind, Result},
    handler::{TransactionClaim, TransactionalStore},
    idempotency::IdempotencyStore,
    outbox::OutboxStore,
    portable::{Connection, Database, PortableInbox, PortableOutbox},
};

/// Tests the [portable stores](crate::portable) on your client and database, in four temporary
/// tables. It also tests the session: its lock timeout, its isolation and its autocommit mode.
///
/// The pool needs at least two connections, and its user the right to create and drop tables.
///
/// # Errors
/// Names the case that failed. One that hangs fails after 90 seconds.
///
/// # Cancellation
/// Dropping the future leaves tables whose names start with `acemq_conformance_`.
pub async fn portable<C: Connection>(database: &Database<C>) -> Result<()> {
    let tables = [(); 4].map(|()| format!("acemq_conformance_{:.12}", unique()));
    let mut result = Box::pin(run_in(database, &tables)).await;
    for table in tables {
        result = result.and(commit(database, &format!("DROP TABLE {table}")).await);
    }
    result
}

async fn run_in<C: Connection>(database: &Database<C>, tables: &[String; 4]) -> Result<()> {
    let [keys, records, effects, unsound] = tables;
    let inbox = PortableInbox::new(database.clone()).table(keys)?;
    let records = PortableOutbox::new(database.clone()).table(records)?.max_attempts(3);
    inbox.create_table_if_absent().await?;
    records.create_table_if_absent().await?;
    commit(database, &format!("CREATE TABLE {effects} (id VARCHAR(64))")).await?;

    run("a table without a primary key", unsound_table(database, unsound)).await?;
    run("a write after the server's rollback", late_write(database, effects)).await?;
    run("the session's lock timeout and `is_contention`", lock_timeout(&inbox)).await?;
    run("a relay beside an open transaction", open_writer(database, &records)).await?;
    idempotency(|lifetime| inbox.clone().lease(lifetime).retention(lifetime)).await?;
    transactional(&inbox, effects, async |tx, sql| Ok(tx.execute(sql, &[]).await?)).await?;
    outbox(&records, async |record| {
        let mut tx = database.begin().await?;
        records.add(&mut tx, record).await?;
        Ok(tx.commit().await?)
    })
    .await
}

async fn commit<C: Connection>(database: &Database<C>, sql: &str) -> Result<()> {
    let mut tx = database.begin().await?;
    tx.execute(sql, &[]).await?;
    tx.commit().await
}

async fn unsound_table<C: Connection>(database: &Database<C>, table: &str) -> Checked {
    let inbox = PortableInbox::new(database.clone()).table(table)?;
    commit(database, &inbox.schema_statements()[0].replace(" PRIMARY KEY", "")).await?;
    let claimed = inbox.claim("key").await.map_err(|error| error.kind());
    expect("a claim", claimed, Err(ErrorKind::Config))
}

/// A deadlock ends a transaction as this `ROLLBACK` does.
async fn late_write<C: Connection>(database: &Database<C>, effects: &str) -> Checked {
    let insert = format!("INSERT INTO {effects} (id) VALUES ('late')");
    let ignore_errors = async move |client: &mut C| {
        let _ = client.execute("ROLLBACK", &[]).await;
        let _ = client.execute(&insert, &[]).await;
        Ok(())
    };
    let mut tx = database.begin().await?;
    tx.call(ignore_errors).await?;
    tx.rollback().await?;

    let mut tx = database.begin().await?;
    let rows = tx.query(&format!("SELECT id FROM {effects}"), &[]).await?;
    tx.rollback().await?;
    expect("writes that committed by themselves after `Control::Begin`", rows.len(), 0)
}

async fn lock_timeout<C: Connection>(inbox: &PortableInbox<C>) -> Checked {
    let key = &unique();
    let _holder = inbox.begin(key, MOMENT).await?;
    let rival = inbox.begin(key, MOMENT).await?;
    expect("a held key is in progress", matches!(rival, TransactionClaim::InProgress), true)
}

async fn open_writer<C: Connection>(database: &Database<C>, outbox: &PortableOutbox<C>) -> Checked {
    let mut tx = database.begin().await?;
    outbox.add(&mut tx, &record("committed", "placed", b"")?).await?;
    tx.commit().await?;
    let mut tx = database.begin().await?;
    outbox.add(&mut tx, &record("open", "placed", b"")?).await?;

    let claimed = outbox.claim_batch(10, HOUR).await?;
    let ids = claimed.iter().map(|record| record.claim().id()).collect();
    expect("the claimed records", ids, vec!["committed"])?;
    outbox.mark_published(&[claimed[0].claim().clone()]).await?;
    Ok(tx.rollback().await?)
}
