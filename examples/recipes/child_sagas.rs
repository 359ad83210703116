// A saga that begins a child saga for each parcel, and waits for their reports.
//
// Each parcel has steps of its own, and can fail alone. A child reports from its last step or from its failure
// hook, so the parent hears of both outcomes.
//
// A child does not end with its parent. To stop an order, cancel its children. Those that have not shipped
// report a failure, and the parent's next step refunds them.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use acemq::{
    Saga,
    saga::{DurableSaga, SagaFailure, StepContext},
};
use acemq_sql::{PostgresSagaStore, PostgresTx};
use anyhow::Context as _;

#[derive(serde::Serialize, serde::Deserialize)]
struct Parcel {
    order: String,
    address: String,
}

type Order = DurableSaga<Vec<String>, usize, PostgresSagaStore>;
type Shipment = DurableSaga<Parcel, (), PostgresSagaStore>;
type OrderStep = StepContext<Shipment>;
// Each saga needs the other, so the child gets its parent once that is built.
type ShipmentStep = StepContext<Arc<OnceLock<Order>>>;

async fn split(
    addresses: Vec<String>,
    step: OrderStep,
    tx: &mut PostgresTx,
) -> anyhow::Result<usize> {
    for (number, address) in addresses.iter().enumerate() {
        let parcel = Parcel { order: step.id().to_owned(), address: address.clone() };
        let _ = step.state().begin(tx, &format!("{}-{number}", step.id()), &parcel).await?;
    }
    Ok(addresses.len())
}

// Its output is the number of parcels that have shipped.
async fn reported(
    parcels: usize,
    step: OrderStep,
    tx: &mut PostgresTx,
) -> anyhow::Result<Option<usize>> {
    let select = sqlx::query_scalar("SELECT has_shipped FROM parcels WHERE order_id = $1");
    let reports: Vec<bool> = select.bind(step.id()).fetch_all(&mut **tx).await?;
    Ok((reports.len() == parcels)
        .then(|| reports.iter().filter(|has_shipped| **has_shipped).count()))
}

async fn ship(parcel: Parcel, _: ShipmentStep) -> anyhow::Result<bool> {
    anyhow::ensure!(!parcel.address.is_empty(), acemq::fatal("the parcel has no address"));
    Ok(true)
}

async fn report(has_shipped: bool, step: ShipmentStep, tx: &mut PostgresTx) -> anyhow::Result<()> {
    let Parcel { order, .. } = step.input()?;
    let insert = sqlx::query("INSERT INTO parcels VALUES ($1, $2, $3)");
    insert.bind(step.id()).bind(&order).bind(has_shipped).execute(&mut **tx).await?;
    let parent = step.state().get().context("the parent is not built")?;
    let _ = parent.notify(tx, &order, "reported").await?;
    Ok(())
}

async fn failed(
    _: SagaFailure<Parcel>,
    step: ShipmentStep,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    report(false, step, tx).await
}

// Start a worker for each.
fn sagas(store: PostgresSagaStore) -> acemq::Result<(Order, Shipment)> {
    let parent = Arc::new(OnceLock::new());
    let shipment = Saga::durable("shipment", store.clone())
        .with_state(Arc::clone(&parent))
        .on_failure(failed)
        .external_action("ship", ship)
        .pivot()
        .transactional_step("report", report)
        .build()?;
    let order = Saga::durable("order", store)
        .with_state(shipment.clone())
        .transactional_step("split", split)
        .pivot() // from here on, parcels may ship
        .wait_until("reported", Duration::from_hours(7 * 24), reported)
        .build()?;
    Ok((parent.get_or_init(|| order).clone(), shipment))
}
