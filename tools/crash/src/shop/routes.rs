//! The exchanges and queues of a chaos run. Its broker is private, so the names are fixed.

use acemq::{Client, Event as _, Exchange, Queue, Topology};

use crate::{
    events::{INTERCEPTED, OrderPlaced},
    names::{DELIVERY_LIMIT, Names},
};

/// The queue that the proxy reads.
pub(crate) const PROXY: &str = "proxy";
pub(crate) const BILLING: &str = "billing";
pub(crate) const BANK: &str = "bank";
/// The replies, notifications and cancellations for the sagas.
pub(crate) const PAYMENTS: &str = "payments";
pub(crate) const FOLLOW_UP: &str = "follow-up";
pub(crate) const REMINDERS: &str = "reminders";
pub(crate) const INSPECTION: &str = "inspection";
pub(crate) const DISPATCH: &str = "dispatch";
pub(crate) const PIPELINE: &str = "fulfilment";
pub(crate) const PICK: &str = "fulfilment.pick";
pub(crate) const POSTINGS: &str = "postings";
pub(crate) const PARTITIONS: [&str; 2] = ["postings.p0", "postings.p1"];

/// The queues that the shop's roles declare and consume.
pub(crate) const CONSUMED: [&str; 13] = [
    BILLING,
    BANK,
    PAYMENTS,
    FOLLOW_UP,
    REMINDERS,
    INSPECTION,
    DISPATCH,
    PICK,
    "fulfilment.pack",
    "fulfilment.ship",
    POSTINGS,
    PARTITIONS[0],
    PARTITIONS[1],
];
/// The other queues that must be empty at the end.
pub(crate) const IN_TRANSIT: [&str; 5] = [
    PROXY,
    "acemq.schedule.quorum.1s",
    "acemq.schedule.quorum.10s",
    "acemq.schedule.due",
    "acemq.schedule.due.dlq",
];

/// Declares what no subscription does. The intercepted events wait for the proxy, and the audit
/// queue receives orders directly.
pub(crate) async fn declare(mq: &Client, names: &Names) -> acemq::Result<()> {
    let topology = Topology::new()
        .exchange(Exchange::topic(&names.exchange))
        .exchange(Exchange::topic(INTERCEPTED))
        .queue(Queue::new(&names.audit))
        .queue(Queue::new(PROXY).argument("x-delivery-limit", DELIVERY_LIMIT))
        .queue(Queue::new(PICK).quorum_dead_letters())
        .bind(&names.audit, &names.exchange, OrderPlaced::TYPE)
        .bind(PROXY, &names.exchange, "#")
        .bind(PICK, INTERCEPTED, OrderPlaced::TYPE);
    mq.declare(&topology).await?;
    mq.scheduler().await?.close().await
}
