//! An application that uses SeaORM, with the outbox and an exactly-once handler in its transactions.
//!
//! ```text
//! SHOP_DATABASE=postgres://user:password@localhost/empty_database cargo run -p acemq-examples --example sea_orm_shop
//! ```
//!
//! It needs the feature `sea-orm-2` of `acemq-sql`, and never names sqlx.

#![expect(unreachable_pub, reason = "nothing is outside of a program")]

use std::time::Duration;

use acemq::{Event, Message, OutboxRelay, consume::Router};
use acemq_sql::{
    PostgresIdempotency, PostgresOutbox,
    driver::{self, Tx},
};
use anyhow::{Context as _, Result};
use sea_orm::{
    ActiveModelTrait, ActiveValue::Set, ColumnTrait, ConnectionTrait, Database, DatabaseConnection,
    DbBackend, EntityTrait, PaginatorTrait, QueryFilter, Schema, TransactionTrait,
};
use serde::{Deserialize, Serialize};

/// The application's own table.
mod orders {
    use sea_orm::entity::prelude::*;

    #[sea_orm::model]
    #[derive(Clone, Debug, DeriveEntityModel)]
    #[sea_orm(table_name = "orders")]
    pub struct Model {
        #[sea_orm(primary_key)]
        pub id: i32,
        pub item: String,
        pub is_packed: bool,
    }

    impl ActiveModelBehavior for ActiveModel {}
}

#[derive(Serialize, Deserialize)]
struct OrderPlaced {
    id: i32,
}

impl Event for OrderPlaced {
    const EXCHANGE: &str = "shop";
    const TYPE: &str = "order.placed";
}

/// The update commits together with the message's id, so it happens exactly once.
async fn pack(order: Message<OrderPlaced>, tx: &mut Tx<DatabaseConnection>) -> Result<()> {
    let id = Set(order.payload().id);
    orders::ActiveModel { id, is_packed: Set(true), ..Default::default() }.update(&**tx).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let url = std::env::var("SHOP_DATABASE").context("set SHOP_DATABASE to a PostgreSQL URL")?;
    let (database, pool) = (Database::connect(&url).await?, driver::connect(&url).await?);
    let outbox = PostgresOutbox::new(pool.clone());
    let inbox = PostgresIdempotency::new(pool).driver(database.clone());

    // In production, a migration creates the tables.
    outbox.create_table_if_absent().await?;
    inbox.create_table_if_absent().await?;
    let mut create = Schema::new(DbBackend::Postgres).create_table_from_entity(orders::Entity);
    database.execute(create.if_not_exists()).await?;

    let mq = acemq::connect("memory://sea_orm_shop").await?;
    let packing = mq.subscribe("shop.packing", Router::new().on_event(pack));
    let packing = packing.in_transaction(inbox).await?;

    for (item, is_paid) in [("a book", true), ("a lamp", false)] {
        let mut tx = database.begin().await?;
        let (item, is_packed) = (Set(item.to_owned()), Set(false));
        let order =
            orders::ActiveModel { item, is_packed, ..Default::default() }.insert(&tx).await?;
        outbox.add(&mut tx, &mq.record(&OrderPlaced { id: order.id }).await?).await?;
        if is_paid {
            tx.commit().await?;
        } else {
            tx.rollback().await?; // and the record is gone with the order
        }
    }

    let relay = OutboxRelay::builder(&mq, outbox).build();
    let published = relay.drain().await?;
    let handled = async {
        while packing.counters().acknowledged == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), handled).await.context("nothing was packed")?;
    let saved = orders::Entity::find().count(&database).await?;
    let packed = orders::Entity::find().filter(orders::Column::IsPacked.eq(true));
    let packed = packed.count(&database).await?;
    println!("{saved} order saved, {published} event published, {packed} order packed");
    Ok(mq.close().await?)
}
