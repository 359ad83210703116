//! The events between the shop's roles.

use acemq::Event;
use serde::{Deserialize, Serialize};

use super::order_kind;
use crate::events::INTERCEPTED;

/// The exchange of the events that bypass the proxy.
const SHOP: &str = "shop";

/// Declares events that hold only their order's id.
macro_rules! events {
    ($($(#[$doc:meta])* $name:ident: $exchange:ident, $type:literal;)+) => {$(
        $(#[$doc])*
        #[derive(Debug, Deserialize, Serialize)]
        pub(crate) struct $name(pub(crate) String);

        impl Event for $name {
            const EXCHANGE: &str = $exchange;
            const TYPE: &str = $type;
        }
    )+};
}

events! {
    /// The saga's command to the bank.
    Authorize: INTERCEPTED, "bank.authorize";
    /// Undoes [`Authorize`], and may overtake it.
    Void: INTERCEPTED, "bank.void";
    Authorized: SHOP, "bank.authorized";
    Declined: SHOP, "bank.declined";
    /// Ends the saga's wait that never times out.
    Approved: SHOP, "order.approved";
    /// Races with the timeout of the saga's other wait.
    Reviewed: SHOP, "order.reviewed";
    CancellationRequested: SHOP, "order.cancellation_requested";
}

/// An entry in a customer's account.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Posting {
    pub(crate) order: String,
    /// Counts the customer's postings, from 1.
    pub(crate) number: i64,
}

impl Event for Posting {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "account.posting";

    fn ordering_key(&self) -> Option<String> {
        Some(order_kind::customer(&self.order))
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct ReminderDue {
    pub(crate) order: String,
    /// In Unix microseconds.
    pub(crate) due: i64,
}

impl Event for ReminderDue {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "reminder.due";
}
