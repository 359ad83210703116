//! The handlers that apply an order's effect in the transaction of its claim.

use std::sync::Arc;

use acemq::{HandlerError, Message, consume::Router};
use acemq_sql::HandlerTransaction;
use anyhow::Result;

use super::{Database, Sql, Table};
use crate::{
    entities::{self, Numbering, Stage},
    events::OrderPlaced,
    role::{Fused, Handler, Running, Source},
};

struct State {
    handler: Arc<Handler>,
    /// The name of the table.
    effects: String,
    numbering: Numbering,
}

impl<DB: Database> Sql<DB> {
    pub(super) async fn consume(
        &self,
        source: Source,
        handler: Arc<Handler>,
    ) -> acemq::Result<Running> {
        let inbox = Fused::new(self.idempotency.clone(), Arc::clone(&handler.fuse));
        let effects = Table::Effects.of(&self.run);
        let state = Arc::new(State { handler, effects, numbering: self.numbering.clone() });
        if source.is_batched {
            let act = async move |orders: Vec<Message<OrderPlaced>>,
                                  tx: &mut HandlerTransaction<DB>| {
                act_on_batch(state, orders, tx).await
            };
            source.batches_in_transaction(inbox, act).await
        } else {
            source.in_transaction(inbox, Router::with_state(state).on_event(act::<DB>)).await
        }
    }
}

async fn act<DB: Database>(
    state: Arc<State>,
    placed: Message<OrderPlaced>,
    tx: &mut HandlerTransaction<DB>,
) -> Result<()> {
    let State { handler, effects, numbering } = &*state;
    let order = &*placed.payload().order;
    let process = &handler.process;
    handler.before_effect(&placed)?;
    let insert = format!("INSERT INTO {effects} (order_id, life) VALUES ('{order}', '{process}')");
    DB::execute(tx, insert).await?;
    if let Some(entity) = entities::of(order, placed.envelope().ordering_key()) {
        for sql in numbering.append(Stage::Applied, entity, order) {
            DB::execute(tx, sql).await?;
        }
    }
    Ok(())
}

async fn act_on_batch<DB: Database>(
    state: Arc<State>,
    orders: Vec<Message<OrderPlaced>>,
    tx: &mut HandlerTransaction<DB>,
) -> Result<(), HandlerError> {
    state.handler.record_batch(&orders);
    for placed in orders {
        act(Arc::clone(&state), placed, tx).await?;
    }
    Ok(())
}
