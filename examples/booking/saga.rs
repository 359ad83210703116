//! The steps of a booking.

use acemq::{
    Saga,
    saga::{DurableSaga, DurableStepBuilder, StepContext},
};
use acemq_sql::{SqliteSagaStore, SqliteTx};
use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use sqlx::{query, query_as, query_scalar};

use crate::{Settings, bank::Bank};

const NEEDS_APPROVAL_CENTS: u32 = 100_000;

#[derive(Deserialize, Serialize)]
pub(crate) struct Stay {
    rooms: u32,
    cents: u32,
    card: String,
}

pub(crate) type Booking = DurableSaga<Stay, (), SqliteSagaStore>;
type Step = StepContext<Bank>;

pub(crate) fn booking(
    store: &SqliteSagaStore,
    bank: &Bank,
    settings: &Settings,
) -> Result<Booking> {
    let steps = until_confirmed("booking", store, bank, settings);
    Ok(steps.transactional_step("ticket", issue_ticket).build()?)
}

/// It has another list of steps, and therefore another name.
pub(crate) fn booking_with_points(
    store: &SqliteSagaStore,
    bank: &Bank,
    settings: &Settings,
) -> Result<Booking> {
    let steps = until_confirmed("booking-2", store, bank, settings)
        .transactional_step("points", award_points)
        .transactional_compensation(withdraw_points);
    Ok(steps.transactional_step("ticket", issue_ticket).build()?)
}

fn until_confirmed(
    name: &str,
    store: &SqliteSagaStore,
    bank: &Bank,
    settings: &Settings,
) -> DurableStepBuilder<Stay, Stay, Stay, SqliteSagaStore, Bank> {
    Saga::durable(name, store.clone())
        .lease(settings.lease)
        .with_state(bank.clone())
        .transactional_step("hold", hold_rooms)
        .transactional_compensation(release_rooms)
        .external_step("charge", charge, refund)
        .wait_until("approved", settings.answer_within, approved)
        .wait_until("confirmed", settings.answer_within, confirmed)
}

async fn hold_rooms(stay: Stay, step: Step, tx: &mut SqliteTx) -> Result<Stay> {
    let insert = query("INSERT INTO holds VALUES ($1, $2)");
    insert.bind(step.id()).bind(stay.rooms).execute(&mut **tx).await?;
    Ok(stay)
}

async fn release_rooms(_: Stay, step: Step, tx: &mut SqliteTx) -> Result<()> {
    query("DELETE FROM holds WHERE booking = $1").bind(step.id()).execute(&mut **tx).await?;
    Ok(())
}

async fn charge(stay: Stay, step: Step) -> Result<Stay> {
    step.state().charge(&step.key(), &stay.card, stay.cents).await?;
    Ok(stay)
}

async fn refund(_: Stay, step: Step) -> Result<()> {
    step.state().refund(&step.key()).await
}

/// Only an expensive booking waits.
async fn approved(stay: Stay, step: Step, tx: &mut SqliteTx) -> Result<Option<Stay>> {
    let select = query_scalar("SELECT is_approved FROM bookings WHERE id = $1");
    let is_approved: bool = select.bind(step.id()).fetch_one(&mut **tx).await?;
    Ok((is_approved || stay.cents < NEEDS_APPROVAL_CENTS).then_some(stay))
}

/// A group succeeds only if all its rooms do.
async fn confirmed(stay: Stay, step: Step, tx: &mut SqliteTx) -> Result<Option<Stay>> {
    let select = query_as(
        "SELECT count(*), count(*) FILTER (WHERE NOT is_confirmed) FROM answers \
         WHERE booking = $1 AND room BETWEEN 1 AND $2",
    );
    let (answers, refusals): (u32, u32) =
        select.bind(step.id()).bind(stay.rooms).fetch_one(&mut **tx).await?;
    ensure!(refusals == 0, acemq::fatal("the hotel refused a room"));
    Ok((answers == stay.rooms).then_some(stay))
}

async fn award_points(stay: Stay, step: Step, tx: &mut SqliteTx) -> Result<Stay> {
    let insert = query("INSERT INTO points VALUES ($1, $2)");
    insert.bind(step.id()).bind(stay.cents / 100).execute(&mut **tx).await?;
    Ok(stay)
}

async fn withdraw_points(_: Stay, step: Step, tx: &mut SqliteTx) -> Result<()> {
    query("DELETE FROM points WHERE booking = $1").bind(step.id()).execute(&mut **tx).await?;
    Ok(())
}

async fn issue_ticket(_: Stay, step: Step, tx: &mut SqliteTx) -> Result<()> {
    query("INSERT INTO tickets VALUES ($1)").bind(step.id()).execute(&mut **tx).await?;
    Ok(())
}
