//! Books trips (a flight, a hotel and a payment) with durable sagas that survive a crash.
//!
//! ```text
//! cargo run --example booking
//! # kill -9 it and run it again: the sagas resume
//! ```
//!
//! Each saga starts in the transaction that saves its trip. Bookings use the step's idempotency
//! key, so a retry does not book twice. The payment is written in the saga's own transaction,
//! exactly once. Every third card is declined, which cancels the hotel and the flight. Finally the
//! program checks each outcome against the records of the airline, the hotel and the bank.

mod world;

use std::time::Duration;

use acemq::{
    Saga,
    saga::{DurableSaga, SagaFilter, SagaStatus, StepContext},
};
use acemq_sql::{SqliteSagaStore, SqliteTx};
use anyhow::{Result, ensure};
use clap::Parser;
use serde::{Deserialize, Serialize};

use self::world::World;

/// Books trips, and resumes those of an earlier run.
#[derive(Parser)]
struct Arguments {
    /// sqlite://FILE, created if missing.
    #[arg(long, default_value = "sqlite://booking.sqlite")]
    database: String,
    /// The number of trips.
    #[arg(long, default_value_t = 6)]
    trips: u32,
    /// Pause at this point, to be killed there: "flight", "flight is booked", …
    #[arg(long)]
    linger: Option<String>,
    /// Make the hotel refuse cancellations.
    #[arg(long)]
    stubborn_hotel: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct Trip {
    number: u32,
}

type Booking = DurableSaga<Trip, Trip, SqliteSagaStore>;

fn booking(world: &World, store: SqliteSagaStore) -> acemq::Result<Booking> {
    let book = |what: &'static str| {
        let world = world.clone();
        async move |trip: Trip, step: StepContext| {
            world.book(what, &step.key()).await.map(|()| trip)
        }
    };
    // It also runs after a failed call, which may have booked nevertheless.
    let cancel = |what: &'static str| {
        let world = world.clone();
        async move |_: Trip, step: StepContext| world.cancel(what, &step.key()).await
    };
    let bank = world.clone();
    let pay = async move |trip: Trip, step: StepContext, transaction: &mut SqliteTx| {
        ensure!(!trip.number.is_multiple_of(3), acemq::fatal("the card was declined"));
        bank.pay(transaction, &step.key()).await?; // commits with the saga's progress
        Ok(trip)
    };
    Saga::durable("booking", store)
        .lease(Duration::from_secs(1)) // after a crash, trips resume when this expires
        .external_step("flight", book("flight"), cancel("flight"))
        .external_step("hotel", book("hotel"), cancel("hotel"))
        .transactional_step("payment", pay)
        .build()
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter("acemq=warn").init();
    let Arguments { database, trips, linger, stubborn_hotel } = Arguments::parse();
    let world = World::open(&database, linger, stubborn_hotel).await?;
    let store = SqliteSagaStore::new(world.pool().clone());
    store.create_table_if_absent().await?;
    let booking = booking(&world, store)?;

    for number in 1..=trips {
        let mut transaction = world.pool().begin().await?;
        world::insert_trip(&mut transaction, number).await?;
        let _ = booking.begin(&mut transaction, &number.to_string(), &Trip { number }).await?;
        transaction.commit().await?;
    }
    let worker = booking.worker().poll(Duration::from_millis(50)).start();
    while !booking.instances().list(&SagaFilter::new().going_on()).await?.is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    worker.close().await?;
    report(&booking, &world).await
}

/// Prints the outcomes and checks them against each party's records.
async fn report(booking: &Booking, world: &World) -> Result<()> {
    let mut counts = [0; 3];
    for trip in booking.instances().list(&SagaFilter::new().limit(usize::MAX)).await? {
        let place = match trip.status {
            SagaStatus::Completed => 0,
            SagaStatus::Compensated => 1,
            _ => 2,
        };
        counts[place] += 1;
        for step in trip.unresolved() {
            let reason = step.compensation.failure.as_deref().unwrap_or("it is in doubt");
            println!("trip {} needs attention: {}: {reason}", trip.id, step.name);
        }
        let [flight, hotel, payment] = world.records(&trip.id).await?;
        let is_right = match trip.status {
            SagaStatus::Completed => flight && hotel && payment,
            SagaStatus::Compensated => !flight && !hotel && !payment,
            _ => !payment,
        };
        ensure!(
            is_right,
            "the records of trip {} are wrong: {:?}",
            trip.id,
            [flight, hotel, payment]
        );
    }
    let [completed, compensated, unresolved] = counts;
    println!("{completed} booked, {compensated} undone, {unresolved} unresolved");
    Ok(())
}
