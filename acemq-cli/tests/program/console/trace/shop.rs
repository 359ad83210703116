//! Two services with a database each, and an order in each of eight states.

use std::{any::Any, future::ready, time::Duration};

use acemq::{
    Client, Event, HandlerError, Message, OutboxRecord, OutboxRelay, Queue, RetryPolicy, Saga,
    consume::Router, saga::StepContext,
};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSagaStore, PostgresTx};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, PostgresDatabase, eventually};

use crate::console::PATIENCE;

const HOUR: Duration = Duration::from_secs(3_600);

// No hexadecimal id contains one of these.
pub(super) const HANDLED: &str = "no-4711";
pub(super) const RETRYING: &str = "no-4712";
pub(super) const DEAD: &str = "no-4713";
pub(super) const TIMER: &str = "no-4714";
pub(super) const IN_SAGA: &str = "no-4715";
pub(super) const FAILING: &str = "no-4716";
pub(super) const HELD: &str = "no-4717";
pub(super) const STUCK: &str = "no-4718";

macro_rules! events {
    ($($name:ident $type:literal $exchange:literal;)*) => {$(
        #[derive(Deserialize, Serialize)]
        struct $name(String);

        impl Event for $name {
            const EXCHANGE: &str = $exchange;
            const TYPE: &str = $type;

            fn ordering_key(&self) -> Option<String> {
                Some(self.0.clone())
            }
        }
    )*};
}

events! {
    Placed "order.placed" "orders";
    Packed "order.packed" "orders";
    Invoiced "invoice.sent" "invoices";
}

pub(super) struct Service {
    pub(super) database: PostgresDatabase,
    pool: PgPool,
    outbox: PostgresOutbox,
    inbox: PostgresIdempotency,
}

pub(super) struct Shop {
    pub(super) mq: Client,
    _running: Vec<Box<dyn Any>>,
    pub(super) shop: Service,
    pub(super) billing: Service,
    pub(super) broker: OwnBroker,
}

impl Service {
    async fn create() -> Self {
        let database = PostgresDatabase::create().await;
        let pool = PgPool::connect(database.url()).await.expect("a pool");
        let (outbox, inbox) =
            (PostgresOutbox::new(pool.clone()), PostgresIdempotency::new(pool.clone()));
        outbox.create_table_if_absent().await.expect("an outbox");
        inbox.create_table_if_absent().await.expect("an inbox");
        Self { database, pool, outbox, inbox }
    }

    async fn add(&self, record: acemq::Result<OutboxRecord>) {
        let mut transaction = self.pool.begin().await.expect("a transaction");
        self.outbox.add(&mut transaction, &record.expect("a record")).await.expect("added");
        transaction.commit().await.expect("committed");
    }
}

/// The invoice does not name its order, so only its causation id leads to it.
async fn bill(
    (mq, outbox): (Client, PostgresOutbox),
    order: Message<Placed>,
    transaction: &mut PostgresTx,
) -> Result<(), HandlerError> {
    match order.payload().0.as_str() {
        RETRYING => return Err(HandlerError::from("the bank is unavailable")),
        DEAD if order.envelope().replayed().count == 0 => {
            return Err(HandlerError::from(acemq::fatal("the card is <b>blocked</b>")));
        }
        _ => {}
    }
    let invoice = mq.record(&Invoiced("invoice".to_owned())).caused_by(order.envelope()).await?;
    Ok(outbox.add(transaction, &invoice).await?)
}

async fn ship(order: Message<Packed>, _: &mut PostgresTx) -> Result<(), HandlerError> {
    if order.payload().0 == HELD { Err(HandlerError::from("no courier")) } else { Ok(()) }
}

async fn book(_: Message<Invoiced>, _: &mut PostgresTx) -> Result<(), HandlerError> {
    Ok(())
}

async fn without_inbox(_: Message<Invoiced>) -> Result<(), HandlerError> {
    Ok(())
}

impl Shop {
    pub(super) async fn open() -> Self {
        let (shop, billing) = (Service::create().await, Service::create().await);
        let broker = OwnBroker::start_with(BrokerOptions {
            version: BrokerVersion::V4,
            plugins: vec!["rabbitmq_management", "rabbitmq_consistent_hash_exchange"],
            config: "collect_statistics_interval = 500".to_owned(),
            ..BrokerOptions::default()
        })
        .await;
        let mq = acemq::connect(broker.url()).await.expect("a client");
        let router = Router::with_state((mq.clone(), billing.outbox.clone())).on_event(bill);
        let bills = mq.subscribe("billing", router).retry(RetryPolicy::fixed(3, HOUR));
        let ships = mq.subscribe("shipping", Router::new().on_event(ship)).ordered();
        let books = mq.subscribe("ledger", Router::new().on_event(book));
        let consumers = [
            bills.in_transaction(billing.inbox.clone()).await,
            ships.in_transaction(billing.inbox.clone()).await,
            books.in_transaction(shop.inbox.clone()).await,
            mq.subscribe("mailer", Router::new().on_event(without_inbox)).await,
        ];
        let relays =
            [&shop, &billing].map(|it| OutboxRelay::builder(&mq, it.outbox.clone()).start());
        let running: Vec<Box<dyn Any>> = vec![
            Box::new(consumers.map(|it| it.expect("a consumer"))),
            Box::new(relays),
            Box::new(start_saga(&mq, &shop).await),
        ];
        let this = Self { mq, _running: running, shop, billing, broker };
        this.place_orders().await;
        this
    }

    async fn place_orders(&self) {
        let Self { mq, shop, .. } = self;
        for order in [HANDLED, RETRYING, DEAD] {
            shop.add(mq.record(&Placed(order.to_owned())).await).await;
        }
        shop.add(mq.record(&Packed(HANDLED.to_owned())).await).await;
        let shipped = "SELECT 1 FROM acemq_idempotency WHERE message_id LIKE 'shipping/%'";
        eventually("an order is shipped", PATIENCE, async || {
            sqlx::query(shipped).fetch_optional(&self.billing.pool).await.expect("rows").is_some()
        })
        .await;
        shop.add(mq.record(&Packed(HELD.to_owned())).await).await;

        let reminder = mq.record(&Placed(TIMER.to_owned())).await.expect("a record").after(HOUR);
        let mut transaction = shop.pool.begin().await.expect("a transaction");
        shop.outbox.set_timer(&mut transaction, "reminder", &reminder).await.expect("set");
        transaction.commit().await.expect("committed");

        for (order, queue) in [(FAILING, "printer"), (STUCK, "archive")] {
            let publisher = mq.publisher::<String>("", queue).message_type("order.copied");
            shop.add(publisher.record(&order.to_owned()).id(queue).await).await;
        }
        // A relay would take nine minutes to use up the attempts. The other record must keep some.
        for change in [
            "UPDATE acemq_outbox SET attempts = 10 \
             WHERE id = 'archive' AND attempts > 0 AND locked_by IS NULL",
            "UPDATE acemq_outbox SET locked_until = now() + INTERVAL '1 hour' \
             WHERE id = 'printer' AND attempts > 0 AND locked_by IS NULL",
        ] {
            eventually("the record has failed", PATIENCE, async || {
                sqlx::query(change).execute(&shop.pool).await.expect("changed").rows_affected() == 1
            })
            .await;
        }
    }
}

/// Starts an instance that waits for the reply of a service that is not running.
async fn start_saga(mq: &Client, shop: &Service) -> impl Any {
    mq.declare_queue(&Queue::new("warehouse")).await.expect("a queue");
    let store = PostgresSagaStore::new(shop.pool.clone()).outbox(shop.outbox.clone());
    store.create_table_if_absent().await.expect("a table");
    let request = |_: String, _: StepContext| {
        let envelope = acemq::Envelope::new("stock.wanted");
        let record = OutboxRecord::new("", "warehouse", "application/json", "1", &envelope);
        ready(record.map(|record| [record]))
    };
    let saga = Saga::durable("checkout", store).message_step::<u32>("reserve", request, request);
    let saga = saga.timeout(HOUR).build().expect("a saga");
    _ = saga.start("first", &IN_SAGA.to_owned()).await.expect("started");
    saga.worker().start()
}
