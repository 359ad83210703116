//! Refunds payments. The decision commits with an outbox record, and a subscriber calls the bank.

use std::ops::DerefMut;

use acemq::{Client, Event, Message};
use acemq_sql::{OpenTransaction, SqliteOutbox};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use sqlx::{Sqlite, SqliteConnection, query_scalar};

use crate::partners::Partners;

#[derive(Deserialize, Serialize)]
pub(crate) struct RefundDue {
    booking: String,
    payment: String,
}

impl Event for RefundDue {
    const EXCHANGE: &str = "bookings";
    const TYPE: &str = "refund.due";
}

#[derive(Clone)]
pub(crate) struct Refunds {
    pub(crate) mq: Client,
    pub(crate) outbox: SqliteOutbox,
}

impl Refunds {
    /// The mark and the record commit together, so a payment is refunded once. `tx` is that of a route
    /// or of a step.
    pub(crate) async fn refund(
        &self,
        tx: &mut (impl OpenTransaction<Sqlite> + DerefMut<Target = SqliteConnection>),
        payment: &str,
    ) -> Result<()> {
        let mark =
            query_scalar("UPDATE payments SET is_refunded = TRUE WHERE id = $1 RETURNING booking");
        let booking = mark.bind(payment).fetch_one(&mut **tx).await?;
        let due = RefundDue { booking, payment: payment.to_owned() };
        Ok(self.outbox.add(tx, &self.mq.record(&due).await?).await?)
    }
}

/// A redelivery has the same id, so the bank ignores it.
pub(crate) async fn call_bank(partners: Partners, due: Message<RefundDue>) -> Result<()> {
    let RefundDue { booking, payment } = due.payload();
    partners.refund(due.id(), booking, payment).await
}
