//! A registry whose ids come from the schemas' texts, and a record that refers to one of them.

use acemq::{
    Client, OutboxRelay,
    codec::{Avro, AvroReader},
    schema::{SchemaFormat, SchemaRegistry as _},
};
use acemq_sql::{SqlDatabase, SqlOutbox, SqlSchemaRegistry};
use anyhow::{Result, ensure};
use sqlx::Pool;

use crate::service::{SCHEMAS, emit, receive};

/// The ids of [`SCHEMAS`]. The later version has the lower one.
const IDS: [u32; 2] = [(1 << 30) + (0xd988_6daa >> 2), (1 << 30) + (0x266f_e7a0 >> 2)];

fn registry<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlSchemaRegistry<DB>> {
    Ok(SqlSchemaRegistry::new(pool.clone()).table("text_registry")?)
}

fn outbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlOutbox<DB>> {
    Ok(SqlOutbox::new(pool.clone()).table("avro_outbox")?)
}

pub(crate) async fn leave<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let (registry, outbox) = (registry(pool)?, outbox(pool)?);
    registry.create_table_if_absent().await?;
    outbox.create_table_if_absent().await?;
    for schema in SCHEMAS {
        registry.register("Order", &SchemaFormat::Avro, schema).await?;
    }
    let avro = mq.publisher("", "avro").codec(Avro::registered(SCHEMAS[1], registry)?);
    let record = emit!(avro.record(), "avro");
    let mut transaction = pool.begin().await?;
    outbox.add(&mut transaction, &record).await?;
    Ok(transaction.commit().await?)
}

pub(crate) async fn finish<DB: SqlDatabase>(pool: &Pool<DB>, mq: &Client) -> Result<()> {
    let relay = OutboxRelay::builder(mq, outbox(pool)?).build();
    ensure!(relay.drain().await? == 1);
    relay.close().await?;
    receive(mq, "avro", AvroReader::new(registry(pool)?), &["avro"]).await?;

    let all = registry(pool)?.all().await?;
    let mut all: Vec<_> = all.iter().map(|it| (it.version, it.id.get(), &*it.definition)).collect();
    all.sort_unstable();
    ensure!(all == [(1, IDS[0], SCHEMAS[0]), (2, IDS[1], SCHEMAS[1])], "{all:?}");
    for (schema, id) in SCHEMAS.into_iter().zip(IDS) {
        ensure!(registry(pool)?.register("Order", &SchemaFormat::Avro, schema).await?.get() == id);
    }
    Ok(())
}
