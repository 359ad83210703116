//! Keyed records, and the stamps of their keys. `scripts/check-rollback` also builds this file against
//! the previous release, so it can use only that API.

use acemq::{Client, OutboxRecord, OutboxRelay, Queue, outbox::RelayOrder};
use acemq_sql::{SqlDatabase, SqlOutbox};
use anyhow::{Result, ensure};
use sqlx::{Executor, Pool};

use crate::service::{KEYS, emit};

const QUEUE: &str = "stamped";

fn outbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlOutbox<DB>> {
    Ok(SqlOutbox::new(pool.clone()).table("stamped_outbox")?)
}

async fn connect() -> Result<Client> {
    let url = format!("memory://{}", testkit::unique("stamps"));
    Ok(acemq::connect(url).client_name("shop").await?)
}

/// Commits one record with `add`, or several with `add_all`.
async fn add<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    prefix: &str,
    key: &str,
    names: &[&str],
) -> Result<()> {
    let (outbox, stamped) = (outbox(pool)?, mq.publisher("", QUEUE));
    let mut records: Vec<OutboxRecord> = Vec::new();
    for name in names {
        records.push(emit!(stamped.record().ordering_key(key), &format!("{prefix}{name}")));
    }
    let mut transaction = pool.begin().await?;
    match &records[..] {
        [record] => outbox.add(&mut transaction, record).await?,
        _ => outbox.add_all(&mut transaction, &records).await?,
    }
    Ok(transaction.commit().await?)
}

/// Leaves records whose ids begin with `prefix`. Those of an earlier call must have finished.
pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    outbox(pool)?.create_table_if_absent().await?;
    let mq = connect().await?;
    add(pool, &mq, prefix, KEYS[0], &["placed"]).await?;
    // As after a wrong clock. Only the stored stamp can then put a later record behind these.
    let ahead = "UPDATE stamped_outbox_keys SET stamp = '2077-01-01 00:00:00.000000' \
                 WHERE id LIKE 'Zo%' AND stamp < '2077-01-01 00:00:00.000000'";
    sqlx::raw_sql(ahead).execute(&mut *pool.acquire().await?).await?;
    add(pool, &mq, prefix, KEYS[0], &["paid"]).await?;
    add(pool, &mq, prefix, KEYS[0], &["packed", "labelled"]).await?;
    add(pool, &mq, prefix, KEYS[1], &["opened"]).await?;
    Ok(mq.close().await?)
}

/// Adds records without a migration, and checks that they follow the stored ones of their keys.
pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, prefix: &str) -> Result<()> {
    let mq = connect().await?;
    mq.declare_queue(&Queue::new(QUEUE).classic().dead_letters()).await?;
    add(pool, &mq, prefix, KEYS[0], &["dispatched"]).await?;
    add(pool, &mq, prefix, KEYS[0], &["delivered", "closed"]).await?;
    add(pool, &mq, prefix, KEYS[1], &["cancelled"]).await?;
    let relay = OutboxRelay::builder(&mq, outbox(pool)?).order(RelayOrder::PerOrderingKey).build();
    ensure!(relay.drain().await? == 9);
    relay.close().await?;

    let queued = mq.peek(QUEUE).allow_requeue().messages().await?;
    let first = ["placed", "paid", "packed", "labelled", "dispatched", "delivered", "closed"];
    for (key, expected) in KEYS.into_iter().zip([&first[..], &["opened", "cancelled"]]) {
        let of_key = queued.iter().filter(|it| it.envelope().ordering_key() == Some(key));
        let names: Vec<_> = of_key.filter_map(|it| it.id().strip_prefix(prefix)).collect();
        ensure!(names == expected, "{key} has the order {names:?}");
    }
    Ok(mq.close().await?)
}
