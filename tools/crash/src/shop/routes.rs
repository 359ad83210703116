//! The exchanges and queues of a chaos run. Its broker is private, so the names are fixed.

use acemq::{Client, Exchange, Partitions, Queue, Topology};

use crate::names::{DELIVERY_LIMIT, Names};

/// The queue that the proxy reads, and the exchange that it writes to.
pub(crate) const PROXY: &str = "proxy";
pub(crate) const BILLING: &str = "billing";
/// The queue and routing key of the saga's authorization requests.
pub(crate) const BANK: &str = "bank";
pub(crate) const FOLLOW_UP: &str = "follow-up";
pub(crate) const REMINDERS: &str = "reminders";
pub(crate) const INSPECTION: &str = "inspection";
pub(crate) const DISPATCH: &str = "dispatch";
pub(crate) const PIPELINE: &str = "fulfilment";
pub(crate) const PICK: &str = "fulfilment.pick";
pub(crate) const POSTINGS: [&str; 2] = ["postings.p0", "postings.p1"];

/// The queues that the shop's roles consume.
pub(crate) const CONSUMED: [&str; 10] = [
    BILLING,
    BANK,
    FOLLOW_UP,
    REMINDERS,
    INSPECTION,
    DISPATCH,
    PICK,
    "fulfilment.ship",
    POSTINGS[0],
    POSTINGS[1],
];
/// The other queues that must be empty at the end.
pub(crate) const IN_TRANSIT: [&str; 5] = [
    PROXY,
    "acemq.schedule.quorum.1s",
    "acemq.schedule.quorum.10s",
    "acemq.schedule.due",
    "acemq.schedule.due.dlq",
];

pub(crate) async fn postings(mq: &Client) -> acemq::Result<Partitions> {
    mq.partitions("postings", POSTINGS.len() as u32).await
}

/// Declares the topology. Orders and bank requests pass through the proxy, and the audit queue
/// receives orders directly.
pub(crate) async fn declare(mq: &Client, names: &Names) -> acemq::Result<()> {
    let mut topology = Topology::new()
        .exchange(Exchange::topic(&names.exchange))
        .exchange(Exchange::topic(PROXY))
        .queue(Queue::new(&names.audit))
        .queue(Queue::new(PROXY).argument("x-delivery-limit", DELIVERY_LIMIT))
        .queue(Queue::new(BANK).dead_letters())
        .queue(Queue::new(REMINDERS).dead_letters())
        .bind(&names.audit, &names.exchange, Names::ROUTING_KEY)
        .bind(PROXY, &names.exchange, "#")
        .bind(BANK, PROXY, BANK);
    for queue in [&*names.work, BILLING, FOLLOW_UP, INSPECTION, DISPATCH, PICK] {
        topology =
            topology.queue(Queue::new(queue).dead_letters()).bind(queue, PROXY, Names::ROUTING_KEY);
    }
    mq.declare(&topology).await?;
    postings(mq).await?;
    mq.scheduler().await?.close().await
}
