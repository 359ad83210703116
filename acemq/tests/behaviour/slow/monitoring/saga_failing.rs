//! `AcemqSagaFailing` and `AcemqSagaTimingOut` on the scrapes of running sagas.

use std::time::Duration;

use acemq::{
    Envelope, Saga,
    outbox::MemoryOutboxStore,
    saga::{MemorySagaStore, StepContext},
};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::{deploy::assert_alerts, scrape::Scraper};

const MINUTES: u32 = 10;
const ORDERS_PER_MINUTE: u32 = 23;

/// A saga that charges, waits for the warehouse to pack, and ships. The counts are per minute.
#[derive(Clone, Copy)]
struct Shop {
    name: &'static str,
    declined: u32,
    packed: u32,
    packing_timeout: Duration,
    can_ship: bool,
}

const HEALTHY: Shop = Shop {
    name: "healthy",
    declined: 3,
    packed: 20,
    packing_timeout: Duration::from_hours(24),
    can_ship: true,
};

async fn charge(order: u32, step: StepContext<Shop>) -> anyhow::Result<u32> {
    anyhow::ensure!(order >= step.state().declined, acemq::fatal("declined"));
    Ok(order)
}

/// The first attempt always fails, which is no final failure.
async fn ship(order: u32, step: StepContext<Shop>) -> anyhow::Result<u32> {
    anyhow::ensure!(step.attempt() > 1, "the courier is busy");
    anyhow::ensure!(step.state().can_ship, acemq::fatal("the API key is revoked"));
    Ok(order)
}

async fn trade(shop: Shop) {
    let send = async |_: u32, _: StepContext<Shop>| anyhow::Ok([]);
    let undo = async |_: u32, _: StepContext<Shop>| anyhow::Ok(());
    let saga = Saga::durable(shop.name, MemorySagaStore::new().outbox(MemoryOutboxStore::new()))
        .with_state(shop)
        .external_step("charge", charge, undo)
        .message_step("pack", send, send)
        .timeout(shop.packing_timeout)
        .external_step("ship", ship, undo)
        .build()
        .unwrap();
    let _worker = saga.worker().start();
    for minute in 0..=MINUTES {
        for order in 0..ORDERS_PER_MINUTE {
            let _ = saga.start(&format!("{minute}-{order}"), &order).await.unwrap();
        }
        sleep(Duration::from_secs(20)).await;
        for order in shop.declined..shop.declined + shop.packed {
            let key = format!("{}/{minute}-{order}", shop.name);
            let reply = Envelope::new("packed").with_correlation_id(key);
            saga.route_reply(&mut (), &reply, "pack", Ok(order)).await.unwrap();
        }
        sleep(Duration::from_secs(40)).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs promtool"]
async fn alert_fires_for_failing_step_before_at_and_after_wait() {
    let metrics = Scraper::of_this_thread();
    let shops = [
        HEALTHY,
        Shop { name: "night", packed: 0, ..HEALTHY },
        Shop { name: "before", declined: 22, packed: 0, ..HEALTHY },
        Shop { name: "at", packed: 1, packing_timeout: Duration::from_mins(1), ..HEALTHY },
        Shop { name: "after", declined: 0, can_ship: false, ..HEALTHY },
    ];
    let (series, _) = tokio::join!(metrics.history(MINUTES), join_all(shops.map(trade)));

    let expected = [
        ("AcemqSagaFailing", "before", "charge"),
        ("AcemqSagaTimingOut", "at", "pack"),
        ("AcemqSagaFailing", "after", "ship"),
    ]
    .map(|(alert, saga, step)| format!("{{alertname={alert:?},saga={saga:?},step={step:?}}}"));
    let ever_fired =
        r#"count by (alertname, saga, step) (count_over_time(ALERTS{alertstate="firing"}[1h]))"#;
    assert_alerts(&series, MINUTES, ever_fired, &expected);
}
