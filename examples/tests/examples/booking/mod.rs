//! Books, pays, confirms and cancels at random, through kills, lost answers, an outage and a deploy.

mod guest;
mod hotel;

use std::time::Duration;

use acemq::{
    Saga,
    saga::{DurableSaga, SagaFilter, StepContext},
};
use acemq_sql::{SqliteSagaStore, SqliteTx};
use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::Value;
use sqlx::{SqlitePool, query, query_scalar};
use testkit::{BrokerVersion, VirtualHost, eventually};

use self::{
    guest::Guest,
    hotel::{Hotel, SOON},
};

/// A step before the pivot would have failed for good by then.
const ATTEMPTS_IN_OUTAGE: u32 = 11;
/// The longest delay between two attempts, with its jitter.
const RETRY_DELAY: Duration = Duration::from_secs(80);

struct Books {
    service: SqlitePool,
    partners: SqlitePool,
    /// It has the example's name, to read its instances and pass their time. The example has the worker.
    saga: DurableSaga<(), (), SqliteSagaStore>,
}

impl Books {
    async fn open(hotel: &Hotel) -> Self {
        let service = hotel.database("booking.sqlite").await;
        let unused = async |(): (), _: StepContext, _: &mut SqliteTx| anyhow::Ok(());
        let saga = Saga::durable("booking", SqliteSagaStore::new(service.clone()));
        let saga = saga.transactional_step("unused", unused).build().expect("a saga");
        Self { service, partners: hotel.database("partners.sqlite").await, saga }
    }

    async fn set_fault(&self, statement: &'static str, value: &str) {
        query(statement).bind(value).execute(&self.partners).await.expect(statement);
    }

    /// What each of a partner's effects on a booking was about, in order.
    async fn effects(&self, partner: &str, booking: &str) -> Vec<String> {
        let select = "SELECT detail FROM effects WHERE partner = $1 AND booking = $2 ORDER BY 1";
        let effects = query_scalar(select).bind(partner).bind(booking);
        effects.fetch_all(&self.partners).await.expect(select)
    }

    /// Ends the retry delays.
    async fn skip_delays(&self) {
        self.saga.pass_time(RETRY_DELAY).await.expect("the delays end");
    }
}

async fn number(pool: &SqlitePool, query: &'static str, parameter: &str) -> i64 {
    let found: Option<i64> =
        query_scalar(query).bind(parameter).fetch_one(pool).await.expect(query);
    found.unwrap_or_default()
}

/// The guest keeps the ticket while the points fail, and is too late to cancel.
async fn book_in_loyalty_outage(hotel: &Hotel, books: &Books) -> Guest {
    let guest = Guest::straightforward(hotel, "last", "Ada").await;
    let pending = "SELECT count(*) FROM bookings WHERE status = $1";
    let is_decided = async || number(&books.service, pending, "pending").await == 0;
    eventually("no booking is pending", SOON, is_decided).await;
    eventually("the points fail again and again", SOON, async || {
        books.skip_delays().await;
        let Ok(Some(booking)) = books.saga.instances().find("last").await else { return false };
        booking.step("points").is_some_and(|step| step.attempts.failed >= ATTEMPTS_IN_OUTAGE)
    })
    .await;
    assert_eq!(hotel.request("POST /bookings/last/cancellation", Value::Null).await.0, 409);
    guest
}

async fn settle(books: &Books) {
    eventually("all sagas end", SOON, async || {
        books.skip_delays().await;
        let unfinished = books.saga.instances().list(&SagaFilter::new().going_on()).await;
        unfinished.is_ok_and(|unfinished| unfinished.is_empty())
    })
    .await;
    let unpublished = "SELECT count(*) FROM acemq_outbox WHERE published_at IS NULL";
    let records = "SELECT count(*) FROM acemq_outbox";
    let refunds = "SELECT count(*) FROM effects WHERE partner = $1";
    eventually("all refunds reach the bank", SOON, async || {
        number(&books.service, unpublished, "").await == 0
            && number(&books.partners, refunds, "bank").await
                >= number(&books.service, records, "").await
    })
    .await;
}

async fn audit(hotel: &Hotel, books: &Books, guest: &Guest, seed: u64) {
    let progress = hotel.progress(&guest.id).await;
    let story = format!("seed {seed}: {guest:?} is {progress}");
    let is_ticketed = guest.is_owed_ticket();
    let status = match progress["failure"].as_str() {
        None => "ticketed",
        Some("cancelled: the guest asked") => "cancelled",
        Some("the wait timed out") => "expired",
        Some(_) => "failed",
    };
    assert_eq!(progress["status"], status, "{story}");
    assert_eq!(status == "ticketed", is_ticketed, "{story}");
    assert_eq!(
        books.effects("tickets", &guest.id).await.len(),
        usize::from(is_ticketed),
        "{story}"
    );
    let held = number(&books.service, "SELECT sum(rooms) FROM holds WHERE booking = $1", &guest.id);
    assert_eq!(held.await, if is_ticketed { guest.rooms } else { 0 }, "{story}");

    let mut kept = guest.payments.clone();
    for payment in books.effects("bank", &guest.id).await {
        assert!(kept.remove(&payment).is_some(), "{payment} is refunded once too often; {story}");
    }
    let kept = Vec::from_iter(kept.into_values());
    assert_eq!(kept, Vec::from_iter(is_ticketed.then_some(guest.cents)), "{story}");

    let booking = books.saga.instances().find(&guest.id).await.expect("read").expect("a booking");
    let earns_points = is_ticketed && booking.step("points").is_some();
    let points = Vec::from_iter(earns_points.then(|| (guest.cents / 100).to_string()));
    assert_eq!(books.effects("loyalty", &guest.id).await, points, "{story}");
}

async fn crash_test(seed: u64, bookings: u64) {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let hotel = Hotel::open(host.url());
    let books = Books::open(&hotel).await;
    let mut random = Rng::with_seed(seed);
    let ids = Vec::from_iter((0..bookings).map(|number| format!("b-{number}")));
    for id in ids.iter().filter(|_| random.u8(0..3) == 0) {
        books.set_fault("INSERT INTO lost_answers VALUES ($1)", id).await;
    }

    let deploy = hotel.kill_and_deploy(random.fork());
    let chaos = async {
        deploy.await;
        books.set_fault("INSERT INTO outages VALUES ($1)", "loyalty").await;
    };
    let guests = ids.into_iter().map(|id| Guest::random(&hotel, id, random.fork()));
    let (mut guests, ()) = tokio::join!(join_all(guests), chaos);
    guests.push(book_in_loyalty_outage(&hotel, &books).await);
    books.set_fault("DELETE FROM outages WHERE partner = $1", "loyalty").await;

    settle(&books).await;
    for guest in &guests {
        audit(&hotel, &books, guest, seed).await;
    }
    let lists = number(&books.service, "SELECT count(DISTINCT steps) FROM acemq_saga", "").await;
    assert_eq!(lists, 2, "seed {seed}: both releases have bookings");
    for status in ["ticketed", "cancelled", "expired", "failed"] {
        let count =
            number(&books.service, "SELECT count(*) FROM bookings WHERE status = $1", status);
        assert!(count.await > 0, "seed {seed}: no booking is {status}");
    }
}

// promise: SG-17
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn each_ticket_stays_paid_and_other_payments_are_refunded_once() {
    crash_test(1, 40).await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn ticket_refused_after_unanswered_attempt_is_refunded() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let hotel = Hotel::open(host.url());
    let books = Books::open(&hotel).await;
    books.set_fault("INSERT INTO outages VALUES ($1)", "tickets").await;
    let guest = Guest::straightforward(&hotel, "nameless", "").await;
    eventually("an attempt fails", SOON, async || {
        let Ok(Some(booking)) = books.saga.instances().find(&guest.id).await else { return false };
        booking.step("ticket").is_some_and(|step| step.attempts.failed > 0)
    })
    .await;
    books.set_fault("DELETE FROM outages WHERE partner = $1", "tickets").await;
    settle(&books).await;
    audit(&hotel, &books, &guest, 0).await;
}

mod soak {
    // Each seed waits out a lease, so five in one test would exceed its time limit.
    // promise: SG-17
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn seed_2_keeps_tickets_paid_and_refunds_once() {
        super::crash_test(2, 60).await;
    }

    // promise: SG-17
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn seed_3_keeps_tickets_paid_and_refunds_once() {
        super::crash_test(3, 60).await;
    }

    // promise: SG-17
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn seed_4_keeps_tickets_paid_and_refunds_once() {
        super::crash_test(4, 60).await;
    }

    // promise: SG-17
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn seed_5_keeps_tickets_paid_and_refunds_once() {
        super::crash_test(5, 60).await;
    }

    // promise: SG-17
    #[tokio::test]
    #[ignore = "soak; needs RabbitMQ"]
    async fn seed_6_keeps_tickets_paid_and_refunds_once() {
        super::crash_test(6, 60).await;
    }
}
