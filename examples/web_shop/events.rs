//! The events. Their names appear nowhere else.

use std::time::SystemTime;

use acemq::Event;
use serde::{Deserialize, Serialize};

const SHOP: &str = "shop";

#[derive(Serialize, Deserialize)]
pub(crate) struct OrderPlaced {
    pub(crate) id: String,
    pub(crate) item: String,
}

impl Event for OrderPlaced {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "order.placed";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OrderPacked {
    pub(crate) id: String,
}

impl Event for OrderPacked {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "order.packed";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OrderPaid {
    pub(crate) id: String,
}

impl Event for OrderPaid {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "order.paid";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OrderCancelled {
    pub(crate) id: String,
}

impl Event for OrderCancelled {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "order.cancelled";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OrderShipped {
    pub(crate) id: String,
}

impl Event for OrderShipped {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "order.shipped";
    // An announcement for other services. None subscribes yet.
    const ALLOW_UNROUTABLE: bool = true;
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PaymentOverdue {
    pub(crate) id: String,
}

impl Event for PaymentOverdue {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "payment.overdue";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReportDue {
    pub(crate) at: SystemTime,
}

impl Event for ReportDue {
    const EXCHANGE: &str = SHOP;
    const TYPE: &str = "report.due";
}
