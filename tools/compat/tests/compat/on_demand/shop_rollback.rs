//! The previous release and this one run the shop side by side, on shared queues and tables.

use std::{collections::BTreeSet, env, process::Command};

use acemq::Queue;
use anyhow::{Context as _, Result, ensure};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use sqlx::{query, query_as, query_scalar};
use testkit::{Signal, eventually};
use tokio::time::Instant;

use crate::{
    DEADLINE,
    billing::{OrderPlaced, Payment},
    site::Site,
};

const OLD: &str = "old";
const NEW: &str = "new";
/// The upgrade and the rollback of two replicas, which both start as [`OLD`].
const DEPLOYS: [&str; 4] = [NEW, NEW, OLD, OLD];

fn replica(site: &Site, release: &str) -> Result<Command> {
    Ok(match release {
        OLD => site.command(env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?),
        _ => site.command(env::current_exe()?),
    })
}

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn writers_and_relays_of_both_releases_keep_order() -> Result<()> {
    let mut site = Site::new().await?;
    site.replicas.start([replica(&site, OLD)?, replica(&site, OLD)?]).await;
    for release in DEPLOYS {
        site.request_changes(300).await?;
        site.replicas.start([replica(&site, release)?]).await;
        site.request_changes(300).await?;
        site.until_labels(site.labels().await? + 300).await;
        site.replicas.stop_oldest(Signal::TERM).await;
    }
    site.finish().await
}

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn previous_release_consumes_new_ordered_queue() -> Result<()> {
    let mut site = Site::new().await?;
    site.mq.declare_queue(&Queue::new("shipping").ordered()).await?;
    site.change_addresses(20).await?;
    site.replicas.start([replica(&site, OLD)?]).await;
    site.finish().await
}

/// The orders for [billing](crate::billing), and the effects that they must have.
struct Traffic {
    site: Site,
    plain: Channel,
    orders: i32,
    expected: BTreeSet<(String, i32)>,
    imports: u64,
    declined: u64,
}

impl Traffic {
    async fn start(&mut self, release: &str) -> Result<()> {
        let mut command = replica(&self.site, release)?;
        command.env("ACEMQ_SHOP_BILLS_AS", release);
        self.site.replicas.start([command]).await;
        Ok(())
    }

    async fn send(&self, order: i32, payment: Payment) -> Result<()> {
        self.site.mq.send(&OrderPlaced { order, payment }).id(order.to_string()).await?;
        Ok(())
    }

    async fn place(&mut self, payment: Payment) -> Result<()> {
        self.orders += 1;
        let effects: &[&str] = match payment {
            Payment::Accepted => &["charged", "booked", "filed"],
            Payment::Declined => &["declined"],
            Payment::Postponed => &["returned", "charged", "booked", "filed"],
        };
        self.expected.extend(effects.iter().map(|&what| (what.to_owned(), self.orders)));
        self.send(self.orders, payment).await?;
        if payment == Payment::Declined {
            self.declined += 1;
            return Ok(());
        }
        // The duplicate goes to the next replica.
        self.send(self.orders, payment).await
    }

    /// Publishes without an id: once to `imports`, and twice to the queue that has an `idempotency_key`.
    async fn import(&mut self) -> Result<()> {
        self.orders += 1;
        self.imports += 1;
        self.expected.insert(("keyed-imports".to_owned(), self.orders));
        for queue in ["imports", "keyed-imports", "keyed-imports"] {
            let (body, plain) = (self.orders.to_string(), BasicProperties::default());
            let options = Default::default();
            self.plain
                .basic_publish("".into(), queue.into(), options, body.as_bytes(), plain)
                .await?;
        }
        Ok(())
    }

    async fn effects(&self) -> Result<Vec<(String, i32)>> {
        let select = query_as("SELECT what, order_id FROM effects");
        let mut effects = select.fetch_all(&self.site.pool).await?;
        effects.sort();
        Ok(effects)
    }

    /// Sends each kind of message a few times, and waits for the effects.
    async fn round(&mut self) -> Result<()> {
        for _ in 0..5 {
            for payment in [Payment::Accepted, Payment::Declined, Payment::Postponed] {
                self.place(payment).await?;
            }
            self.import().await?;
        }
        self.settle().await
    }

    async fn settle(&self) -> Result<()> {
        eventually("every order has its effects", DEADLINE, async || {
            self.effects().await.is_ok_and(|effects| effects.len() >= self.expected.len())
        })
        .await;
        ensure!(self.effects().await?.iter().eq(&self.expected), "an effect is repeated");
        Ok(())
    }

    /// Continues until each release has handled each kind of message from the other one.
    async fn until_exchanged(&mut self) -> Result<()> {
        let pairs = "SELECT count(DISTINCT (what, sender)) FROM effects \
                     WHERE sender NOT IN ('', receiver)";
        let deadline = Instant::now() + DEADLINE;
        // Returned, declined, booked and filed, each in both directions.
        while self.site.count(pairs).await? < 8 {
            ensure!(Instant::now() < deadline, "the releases have not shared the work");
            self.round().await?;
        }
        Ok(())
    }

    /// Lets 25 hours pass for the inbox. Returns the orders that this release has charged.
    async fn age_inbox(&self) -> Result<Vec<i32>> {
        let age = "UPDATE acemq_idempotency SET recorded_at = recorded_at - INTERVAL '25 hours', \
                   expires_at = expires_at - INTERVAL '25 hours' WHERE state = 'CONFIRMED'";
        ensure!(query(age).execute(&self.site.pool).await?.rows_affected() > 0);
        let charged = "SELECT order_id FROM effects WHERE receiver = 'new' GROUP BY order_id \
                       HAVING bool_or(what = 'charged') AND order_id NOT IN \
                       (SELECT order_id FROM effects WHERE what = 'returned')";
        Ok(query_scalar(charged).fetch_all(&self.site.pool).await?)
    }

    async fn finish(mut self) -> Result<()> {
        eventually("each import without an id is parked", DEADLINE, async || {
            self.site.ready("imports.parked").await.is_ok_and(|parked| parked == self.imports)
        })
        .await;
        self.site.finish().await?;
        self.settle().await?;
        ensure!(self.site.ready("billing.dlq").await? == self.declined);
        for queue in ["billing.parked", "imports.dlq"] {
            ensure!(self.site.ready(queue).await? == 0, "{queue} is not empty");
        }
        for queue in ["billing.failures", "ledger", "keyed-imports"] {
            for queue in [format!("{queue}.dlq"), format!("{queue}.parked")] {
                ensure!(self.site.ready(&queue).await? == 0, "{queue} is not empty");
            }
        }
        let schemas = self.site.count("SELECT count(*) FROM acemq_schema_registry").await?;
        ensure!(schemas >= 4, "only {schemas} replicas have registered their schema");
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn billing_takes_effect_once_through_upgrade_and_rollback() -> Result<()> {
    let site = Site::new().await?;
    let connection = Connection::connect(&site.host.url(), ConnectionProperties::default()).await?;
    let plain = connection.create_channel().await?;
    let mut traffic =
        Traffic { site, plain, orders: 0, expected: BTreeSet::new(), imports: 0, declined: 0 };
    traffic.start(OLD).await?;
    traffic.round().await?;
    traffic.start(NEW).await?;
    traffic.until_exchanged().await?;

    traffic.site.replicas.stop_oldest(Signal::TERM).await;
    traffic.start(NEW).await?;
    traffic.round().await?;

    // The previous release purges at its start. It must keep this one's keys, and recognize them.
    traffic.site.replicas.stop_oldest(Signal::TERM).await;
    traffic.site.replicas.stop_oldest(Signal::TERM).await;
    let charged = traffic.age_inbox().await?;
    ensure!(!charged.is_empty());
    traffic.start(OLD).await?;
    for order in charged {
        traffic.send(order, Payment::Accepted).await?;
    }
    traffic.round().await?;
    traffic.finish().await
}
