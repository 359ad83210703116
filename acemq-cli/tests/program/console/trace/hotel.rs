//! A travel shop and a hotel, built from every taught feature. Each booking carries its own fate.

use std::{any::Any, process::Command, time::Duration};

use acemq::{
    Client, Event, Message, OutboxRecord, OutboxRelay, RetryPolicy, Saga,
    consume::Router,
    fatal,
    outbox::RelayOrder,
    pipeline::Pipeline,
    saga::{DurableSaga, StepContext},
};
use acemq_sql::{SqliteIdempotency, SqliteOutbox, SqliteSagaStore, SqliteTx};
use serde::{Deserialize, Serialize};
use sqlx::{
    Sqlite, SqlitePool, Transaction,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous},
};
use tempfile::TempDir;
use testkit::{BrokerVersion, VirtualHost, eventually};

use crate::{console::PATIENCE, support::acemq};

type Result<T = ()> = std::result::Result<T, acemq::BoxError>;
type Stay = DurableSaga<Booking, Booking, SqliteSagaStore>;

const HOUR: Duration = Duration::from_secs(3_600);
const MOMENT: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(super) enum Fate {
    // A subscription with an inbox, and timers for it.
    Billed,
    BankDown,
    Declined,
    Reminded,
    ToRemind,
    // Partitions.
    Shipped,
    NoCourier,
    NoAddress,
    // A stopped consumer, and one without an inbox.
    Unfiled,
    Mailed,
    // A pipeline.
    Invoiced,
    Draft,
    PrinterDown,
    DiskFull,
    // A saga.
    Booked,
    ChargeLost,
    HotelDown,
    NoTaxi,
    Unapproved,
    Cancelled,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Booking {
    pub(super) id: u32,
    pub(super) fate: Fate,
}

impl Booking {
    /// Fails with an error that is retried if this is its fate.
    fn outage(self, fate: Fate, reason: &str) -> Result<Self> {
        if self.fate == fate { Err(reason.into()) } else { Ok(self) }
    }

    fn refusal(self, fate: Fate, reason: &'static str) -> Result<Self> {
        if self.fate == fate { Err(fatal(reason).into()) } else { Ok(self) }
    }
}

macro_rules! events {
    ($($name:ident $type:literal;)*) => {$(
        #[derive(Deserialize, Serialize)]
        struct $name(Booking);

        impl Event for $name {
            const EXCHANGE: &str = "travel";
            const TYPE: &str = $type;

            fn ordering_key(&self) -> Option<String> {
                Some(self.0.id.to_string())
            }
        }
    )*};
}

events! {
    Due "bill.due";
    Packed "gift.packed";
    Closed "file.closed";
    Confirmed "stay.confirmed";
    Requested "stay.requested";
    RoomWanted "room.wanted";
    RoomHeld "room.held";
    TaxiWanted "taxi.wanted";
    TaxiAnswered "taxi.answered";
    Released "room.released";
}

#[derive(Clone)]
pub(super) struct Service {
    mq: Client,
    pub(super) pool: SqlitePool,
    url: String,
    outbox: SqliteOutbox,
    inbox: SqliteIdempotency,
}

impl Service {
    async fn create(mq: &Client, folder: &TempDir, name: &str) -> Result<Self> {
        let file = folder.path().join(name);
        let options = SqliteConnectOptions::new()
            .filename(&file)
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal)
            .synchronous(SqliteSynchronous::Off)
            .busy_timeout(PATIENCE);
        let pool = SqlitePool::connect_with(options).await?;
        let outbox = SqliteOutbox::new(pool.clone());
        let inbox = SqliteIdempotency::new(pool.clone());
        outbox.create_table_if_absent().await?;
        inbox.create_table_if_absent().await?;
        Ok(Self { mq: mq.clone(), pool, url: format!("sqlite:{}", file.display()), outbox, inbox })
    }

    async fn begin(&self) -> sqlx::Result<Transaction<'static, Sqlite>> {
        self.pool.begin_with("BEGIN IMMEDIATE").await
    }
}

async fn bill(due: Message<Due>, _: &mut SqliteTx) -> Result {
    let booking = due.payload().0.outage(Fate::BankDown, "the bank is unavailable")?;
    booking.refusal(Fate::Declined, "the card was declined").map(drop)
}

async fn ship(packed: Message<Packed>, _: &mut SqliteTx) -> Result {
    let booking = packed.payload().0.outage(Fate::NoCourier, "no courier")?;
    booking.refusal(Fate::NoAddress, "no address").map(drop)
}

async fn accept<E>(_: Message<E>, _: &mut SqliteTx) -> Result {
    Ok(())
}

async fn mail(_: Message<Confirmed>) -> Result {
    Ok(())
}

async fn check(invoice: Message<Booking>) -> Result<bool> {
    Ok(invoice.payload().fate != Fate::Draft)
}

async fn render(invoice: Message<Booking>, _: &mut SqliteTx) -> Result<Option<Booking>> {
    invoice.payload().outage(Fate::PrinterDown, "the printer is down").map(Some)
}

async fn archive(invoice: Message<Booking>) -> Result {
    invoice.payload().refusal(Fate::DiskFull, "the disk is full").map(drop)
}

async fn hold_room(hotel: Service, wanted: Message<RoomWanted>, tx: &mut SqliteTx) -> Result {
    let reply = RoomHeld(wanted.payload().0.outage(Fate::HotelDown, "the hotel is down")?);
    let reply = hotel.mq.record(&reply).caused_by(wanted.envelope()).await?;
    Ok(hotel.outbox.add(tx, &reply).await?)
}

async fn call_taxi(hotel: Service, wanted: Message<TaxiWanted>, tx: &mut SqliteTx) -> Result {
    let reply = TaxiAnswered(wanted.payload().0);
    let reply = hotel.mq.record(&reply).caused_by(wanted.envelope()).await?;
    Ok(hotel.outbox.add(tx, &reply).await?)
}

async fn begin_stay(stay: Stay, request: Message<Requested>, tx: &mut SqliteTx) -> Result {
    let booking = request.payload().0;
    _ = stay.begin(tx, &booking.id.to_string(), &booking).await?;
    Ok(())
}

async fn room_held(stay: Stay, reply: Message<RoomHeld>, tx: &mut SqliteTx) -> Result {
    Ok(stay.route_reply(tx, reply.envelope(), "room", Ok(reply.payload().0)).await?)
}

/// It has no inbox, so only the saga shows that it has run.
async fn taxi_answered((shop, stay): (Service, Stay), reply: Message<TaxiAnswered>) -> Result {
    let booking = reply.payload().0;
    let answer = if booking.fate == Fate::NoTaxi { Err("no taxi is free") } else { Ok(booking) };
    let mut tx = shop.begin().await?;
    stay.route_reply(&mut tx, reply.envelope(), "taxi", answer).await?;
    Ok(tx.commit().await?)
}

type Step = StepContext<Service>;

async fn want_room(booking: Booking, step: Step) -> Result<[OutboxRecord; 1]> {
    Ok([step.state().mq.record(&RoomWanted(booking)).await?])
}

async fn want_taxi(booking: Booking, step: Step) -> Result<[OutboxRecord; 1]> {
    Ok([step.state().mq.record(&TaxiWanted(booking)).await?])
}

async fn release(booking: Booking, step: Step) -> Result<[OutboxRecord; 1]> {
    Ok([step.state().mq.record(&Released(booking)).await?])
}

async fn approved(booking: Booking, _: Step, _: &mut SqliteTx) -> Result<Option<Booking>> {
    Ok((!matches!(booking.fate, Fate::Unapproved | Fate::Cancelled)).then_some(booking))
}

async fn upgraded(_: Booking, _: Step, _: &mut SqliteTx) -> Result<Option<Booking>> {
    Ok(None)
}

async fn confirm(booking: Booking, step: Step, tx: &mut SqliteTx) -> Result<Booking> {
    let shop = step.state();
    shop.outbox.add(tx, &shop.mq.record(&Confirmed(booking)).await?).await?;
    Ok(booking)
}

async fn stay(shop: &Service) -> Result<Stay> {
    let store = SqliteSagaStore::new(shop.pool.clone()).outbox(shop.outbox.clone());
    store.create_table_if_absent().await?;
    let charge = async |booking: Booking, _: Step| booking.outage(Fate::ChargeLost, "no answer");
    let refund = async |_: Booking, _: Step| Result::Ok(());
    Ok(Saga::durable("stay", store)
        .with_state(shop.clone())
        .external_step("charge", charge, refund)
        .retry(RetryPolicy::fixed(6, MOMENT))
        .wait_until("approved", 48 * HOUR, approved)
        .message_step::<Booking>("room", want_room, release)
        .timeout(HOUR)
        .message_step::<Booking>("taxi", want_taxi, release)
        .timeout(HOUR)
        .wait_until("upgraded", MOMENT, upgraded)
        .on_timeout(confirm)
        .build()?)
}

pub(super) struct Hotel {
    _running: Vec<Box<dyn Any>>,
    invoices: Pipeline<Booking>,
    stay: Stay,
    pub(super) shop: Service,
    pub(super) hotel: Service,
    pub(super) host: VirtualHost,
    _folder: TempDir,
}

impl Hotel {
    pub(super) async fn open() -> Self {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        Self::start(host).await.expect("the services")
    }

    async fn start(host: VirtualHost) -> Result<Self> {
        let mq = acemq::connect(host.url()).await?;
        let folder = tempfile::tempdir()?;
        let shop = Service::create(&mq, &folder, "shop.db").await?;
        let hotel = Service::create(&mq, &folder, "hotel.db").await?;
        let stay = stay(&shop).await?;
        let inbox = || shop.inbox.clone();
        let slowly = || RetryPolicy::fixed(3, HOUR);

        let billing = mq.subscribe("billing", Router::new().on_event(bill)).retry(slowly());
        let shipping = mq.subscribe("ship", Router::new().on_event(ship)).partitions(3);
        let stays = Router::with_state(stay.clone()).on_event(begin_stay).on_event(room_held);
        let taxis = Router::with_state((shop.clone(), stay.clone())).on_event(taxi_answered);
        let desk = Router::with_state(hotel.clone()).on_event(hold_room).on_event(call_taxi);
        let desk = desk.on_event(accept::<Released>);
        let consumers = [
            billing.in_transaction(inbox()).await?,
            mq.subscribe("stays", stays).in_transaction(inbox()).await?,
            mq.subscribe("taxis", taxis).await?,
            mq.subscribe("mailer", Router::new().on_event(mail)).await?,
            mq.subscribe("hotel", desk).retry(slowly()).in_transaction(hotel.inbox.clone()).await?,
        ];
        let relay = |service: &Service| {
            let relay = OutboxRelay::builder(&mq, service.outbox.clone());
            relay.order(RelayOrder::PerOrderingKey).start()
        };
        let running: Vec<Box<dyn Any>> = vec![
            Box::new(consumers),
            Box::new(shipping.in_transaction(inbox()).await?),
            Box::new([relay(&shop), relay(&hotel)]),
            Box::new(stay.worker().start()),
        ];
        let invoices = Pipeline::builder(&mq, "invoices")
            .with_inbox(inbox(), shop.outbox.clone())
            .filter("check", check)
            .step("render", render)
            .retry(slowly())
            .last("archive", archive)
            .start()
            .await?;

        // It handles one message, which shows that it has an inbox, and stops.
        let filing = mq.subscribe("filing", Router::new().on_event(accept::<Closed>));
        let filing = filing.in_transaction(inbox()).await?;
        mq.send(&Closed(Booking { id: 0, fate: Fate::Unfiled })).await?;
        eventually("it is filed", PATIENCE, async || filing.counters().acknowledged == 1).await;
        filing.close().await?;
        Ok(Self { _running: running, invoices, stay, shop, hotel, host, _folder: folder })
    }

    pub(super) async fn book(&self, booking: Booking) -> Result {
        let Service { mq, outbox, .. } = &self.shop;
        let id = booking.id.to_string();
        let record = match booking.fate {
            Fate::Billed | Fate::BankDown | Fate::Declined => mq.record(&Due(booking)).await?,
            Fate::Reminded => mq.record(&Due(booking)).after(MOMENT).await?,
            Fate::ToRemind => mq.record(&Due(booking)).after(HOUR).await?,
            Fate::Shipped | Fate::NoCourier | Fate::NoAddress => {
                mq.record(&Packed(booking)).await?
            }
            Fate::Unfiled => mq.record(&Closed(booking)).await?,
            Fate::Mailed => mq.record(&Confirmed(booking)).await?,
            Fate::Invoiced | Fate::Draft | Fate::PrinterDown | Fate::DiskFull => {
                self.invoices.record(&booking).await?
            }
            _ => mq.record(&Requested(booking)).await?,
        };
        let mut tx = self.shop.begin().await?;
        if record.due().is_some() {
            outbox.set_timer(&mut tx, &format!("reminder/{id}"), &record).await?;
        } else {
            outbox.add(&mut tx, &record).await?;
        }
        // It could succeed, but waits behind the first.
        if booking.fate == Fate::NoCourier {
            let next = Packed(Booking { fate: Fate::Shipped, ..booking });
            outbox.add(&mut tx, &mq.record(&next).await?).await?;
        }
        tx.commit().await?;
        if booking.fate == Fate::Cancelled {
            eventually("it waits", PATIENCE, async || {
                let instance = self.stay.instances().find(&id).await.expect("an answer");
                instance.is_some_and(|instance| instance.waits_until.is_some())
            })
            .await;
            let mut tx = self.shop.begin().await?;
            _ = self.stay.cancel(&mut tx, &id, "the guest asked").await?;
            tx.commit().await?;
        }
        Ok(())
    }

    pub(super) fn trace(&self, arguments: &[&str]) -> Command {
        let mut command = acemq(["trace", "--management", &self.host.management_url()]);
        command.args(["--database", &self.shop.url, "--database", &self.hotel.url]);
        command.args(arguments).env("ACEMQ_URL", self.host.url());
        command
    }
}
