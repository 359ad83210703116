//! Runs a writer's transaction.

use acemq::{Client, OutboxRecord};
use anyhow::Result;
use sqlx::Connection;

use super::{Database, Sql, Table};
use crate::{
    entities::{self, Stage},
    events::OrderPlaced,
    ledger::{Event, Ledger},
    names::Names,
    role::{CrashPoint, Fuse},
    workload::{Intent, NewOrder, Step, Transaction},
};

impl<DB: Database> Sql<DB> {
    pub(super) async fn transact(
        &self,
        plan: &Transaction,
        mq: &Client,
        names: &Names,
        ledger: &Ledger,
        fuse: &Fuse,
    ) -> Result<()> {
        let mut open = self.pool.begin().await?;
        for step in &plan.steps {
            match step {
                Step::Lock(entity) => DB::execute(&mut open, self.numbering.lock(entity)).await?,
                Step::Add(orders) => self.add(&mut open, orders, mq, names).await?,
                Step::Savepoint(orders, intent) => {
                    let mut savepoint = Connection::begin(&mut *open).await?;
                    self.add(&mut savepoint, orders, mq, names).await?;
                    match intent {
                        Intent::Commit => savepoint.commit().await?,
                        Intent::RollBack => savepoint.rollback().await?,
                    }
                }
                Step::Cancel(id) => match (self.cancel(&mut open, id).await?, plan.intent) {
                    (true, Intent::Commit) => ledger.record(Event::Cancelled, [id]),
                    (true, Intent::RollBack) => {}
                    (false, _) => ledger.record(Event::NotCancelled, [id]),
                },
                Step::Pause(pause) => tokio::time::sleep(*pause).await,
            }
        }
        let ids = plan.ids(plan.intent).into_iter();
        fuse.reached(CrashPoint::BeforeCommit, ids.clone());
        match plan.intent {
            Intent::Commit => fuse.during(CrashPoint::InCommit, ids, open.commit()).await?,
            Intent::RollBack => open.rollback().await?,
        }
        Ok(())
    }

    async fn add(
        &self,
        open: &mut sqlx::Transaction<'_, DB>,
        orders: &[NewOrder],
        mq: &Client,
        names: &Names,
    ) -> Result<()> {
        let (mut rows, mut records) = (Vec::new(), Vec::new());
        for order in orders {
            rows.push(format!("('{}')", order.id));
            let record = record(order, mq, names).await?;
            match order.delay {
                Some(_) => _ = self.outbox.set_timer(open, &order.id, &record).await?,
                None => records.push(record),
            }
            let Some(entity) = entities::of(&order.id, order.key.as_deref()) else { continue };
            for sql in self.numbering.append(Stage::Committed, entity, &order.id) {
                DB::execute(open, sql).await?;
            }
        }
        if !rows.is_empty() {
            let (table, rows) = (Table::Orders.of(&self.run), rows.join(", "));
            DB::execute(open, format!("INSERT INTO {table} (id) VALUES {rows}")).await?;
        }
        match &records[..] {
            [one] => self.outbox.add(open, one).await?,
            several => self.outbox.add_all(open, several).await?,
        }
        Ok(())
    }

    async fn cancel(&self, open: &mut sqlx::Transaction<'_, DB>, id: &str) -> Result<bool> {
        let is_cancelled = self.outbox.cancel_timer(open, id).await?;
        if is_cancelled {
            let table = Table::Orders.of(&self.run);
            DB::execute(open, format!("DELETE FROM {table} WHERE id = '{id}'")).await?;
        }
        Ok(is_cancelled)
    }
}

async fn record(order: &NewOrder, mq: &Client, names: &Names) -> Result<OutboxRecord> {
    let NewOrder { id, key, delay } = order;
    let placed = OrderPlaced { order: id.clone(), key: key.clone() };
    let partition;
    let mut record = if names.publishes_to_partitions {
        partition = mq.publisher(&*names.exchange, names.routing_key(key.as_deref()));
        let record = partition.record(&placed);
        key.iter().fold(record, |record, key| record.ordering_key(&**key))
    } else {
        mq.record(&placed)
    };
    if let Some(delay) = delay {
        record = record.after(*delay);
    }
    Ok(record.id(&**id).await?)
}
