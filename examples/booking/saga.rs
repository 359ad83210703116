//! The steps of a booking.

use acemq::{
    Saga,
    saga::{
        DurableSaga, DurableSagaBuilder, DurableStepBuilder, FailureCause, SagaFailure, StepContext,
    },
};
use acemq_sql::{SqliteSagaStore, SqliteTx};
use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use sqlx::{query, query_as, query_scalar};

use crate::{Settings, partners::Partners, refunds::Refunds};

const NEEDS_APPROVAL_CENTS: u32 = 100_000;

#[derive(Deserialize, Serialize)]
pub(crate) struct Stay {
    guest: String,
    rooms: u32,
    cents: u32,
}

#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) partners: Partners,
    pub(crate) refunds: Refunds,
}

pub(crate) type Booking = DurableSaga<Stay, (), SqliteSagaStore>;
type Step = StepContext<Shared>;

pub(crate) fn booking(
    store: &SqliteSagaStore,
    shared: &Shared,
    settings: &Settings,
) -> Result<Booking> {
    let saga =
        || Saga::durable("booking", store.clone()).lease(settings.lease).with_state(shared.clone());
    let first_release = until_ticketed(saga(), settings).build()?;
    if !settings.loyalty_points {
        return Ok(first_release);
    }
    // The bookings of the first release finish with its steps, and get no points.
    let steps = until_ticketed(saga().with_earlier(first_release), settings);
    Ok(steps.external_action("points", award_points).build()?)
}

fn until_ticketed(
    saga: DurableSagaBuilder<Stay, SqliteSagaStore, Shared>,
    settings: &Settings,
) -> DurableStepBuilder<Stay, (), (), SqliteSagaStore, Shared> {
    saga.on_failure(failed)
        .transactional_step("hold", hold_rooms)
        .transactional_compensation(release_rooms)
        .wait_until("approved", settings.answer_within, approved)
        .wait_until("paid", settings.answer_within, paid)
        .wait_until("confirmed", settings.answer_within, confirmed)
        .external_action("ticket", issue_ticket)
        .pivot()
        .transactional_step("status", mark_ticketed)
}

/// A payment can arrive before its wait has begun, so the refunds belong here and not to that step.
async fn failed(failure: SagaFailure<Stay>, step: Step, tx: &mut SqliteTx) -> Result<()> {
    for (payment, _) in unrefunded(&step, tx).await? {
        step.state().refunds.refund(tx, &payment).await?;
    }
    let status = match failure.cause {
        FailureCause::Cancelled => "cancelled",
        FailureCause::TimedOut => "expired",
        _ => "failed",
    };
    set_status(status, &step, tx).await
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

/// Only an expensive booking waits.
async fn approved(stay: Stay, step: Step, tx: &mut SqliteTx) -> Result<Option<Stay>> {
    let select = query_scalar("SELECT is_approved FROM bookings WHERE id = $1");
    let is_approved: bool = select.bind(step.id()).fetch_one(&mut **tx).await?;
    Ok((is_approved || stay.cents < NEEDS_APPROVAL_CENTS).then_some(stay))
}

/// Keeps one payment of the right amount, and refunds the others.
async fn paid(stay: Stay, step: Step, tx: &mut SqliteTx) -> Result<Option<Stay>> {
    let mut payments = unrefunded(&step, tx).await?;
    let Some(kept) = payments.iter().position(|(_, cents)| *cents == stay.cents) else {
        return Ok(None);
    };
    payments.remove(kept);
    for (payment, _) in payments {
        step.state().refunds.refund(tx, &payment).await?;
    }
    Ok(Some(stay))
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

async fn issue_ticket(stay: Stay, step: Step) -> Result<()> {
    step.state().partners.issue_ticket(&step.key(), step.id(), &stay.guest).await
}

async fn mark_ticketed((): (), step: Step, tx: &mut SqliteTx) -> Result<()> {
    set_status("ticketed", &step, tx).await
}

async fn award_points((): (), step: Step) -> Result<()> {
    let stay: Stay = step.input()?;
    step.state().partners.award_points(&step.key(), step.id(), stay.cents / 100).await
}

/// The id and the amount of each.
async fn unrefunded(step: &Step, tx: &mut SqliteTx) -> Result<Vec<(String, u32)>> {
    let select = query_as("SELECT id, cents FROM payments WHERE booking = $1 AND NOT is_refunded");
    Ok(select.bind(step.id()).fetch_all(&mut **tx).await?)
}

async fn set_status(status: &str, step: &Step, tx: &mut SqliteTx) -> Result<()> {
    let update = query("UPDATE bookings SET status = $2 WHERE id = $1");
    update.bind(step.id()).bind(status).execute(&mut **tx).await?;
    Ok(())
}
