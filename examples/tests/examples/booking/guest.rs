//! The requests about one booking, and what their answers promise.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use fastrand::Rng;
use serde_json::{Value, json};
use testkit::eventually;
use tokio::time::sleep;

use super::hotel::{Hotel, SOON};

/// The time until a guest arrives, and between two requests, in milliseconds.
const ARRIVALS: Range<u64> = 0..4_000;
const PAUSES: Range<u64> = 0..250;
/// Faster reloads of the progress page would take most of the replicas' CPU time.
const RELOAD: Duration = Duration::from_millis(300);

#[derive(Clone, Debug)]
enum Event {
    Answer { room: i64, is_confirmed: bool },
    Approval,
    Cancellation,
    Payment { id: String, cents: i64 },
}

#[derive(Debug)]
pub(super) struct Guest {
    pub(super) id: String,
    pub(super) rooms: i64,
    pub(super) cents: i64,
    /// The amount of each payment that the service has acknowledged, by its id.
    pub(super) payments: BTreeMap<String, i64>,
    /// Whether a request or its answer has ruled out a ticket.
    is_doomed: bool,
    is_paid_in_time: bool,
}

impl Guest {
    fn new(id: String, rooms: i64, cents: i64) -> Self {
        Self { id, rooms, cents, payments: [].into(), is_doomed: false, is_paid_in_time: false }
    }

    pub(super) fn is_owed_ticket(&self) -> bool {
        self.is_paid_in_time && !self.is_doomed
    }

    /// Books, pays and gets a confirmation.
    pub(super) async fn straightforward(hotel: &Hotel, id: &str, name: &str) -> Self {
        let mut guest = Self::new(id.to_owned(), 1, 5_000);
        guest.book(hotel, name).await;
        guest.send(hotel, guest.payment("first", guest.cents)).await;
        guest.send(hotel, Event::Answer { room: 1, is_confirmed: true }).await;
        guest
    }

    /// Books, and then sends its events in random order. Some pay before the booking exists, and
    /// some after it has ended.
    pub(super) async fn random(hotel: &Hotel, id: String, mut random: Rng) -> Self {
        sleep(Duration::from_millis(random.u64(ARRIVALS))).await;
        let mut guest = Self::new(id, random.i64(1..=3), random.i64(1..150_000));
        if random.u8(0..6) == 0 {
            let early = json!({ "id": guest.payment_id("first"), "booking": guest.id, "cents": 1 });
            assert_eq!(hotel.request("POST /webhooks/bank", early).await.0, 404);
        }
        let name = if random.u8(0..12) == 0 { "" } else { "Ada" };
        guest.book(hotel, name).await;
        for event in guest.plan(&mut random) {
            sleep(Duration::from_millis(random.u64(PAUSES))).await;
            guest.send(hotel, event).await;
        }
        if random.u8(0..3) == 0 {
            let has_ended = async || {
                sleep(RELOAD).await;
                hotel.progress(&guest.id).await["status"] != "pending"
            };
            eventually(&format!("{} is no longer pending", guest.id), SOON, has_ended).await;
            guest.pay(hotel, guest.payment_id("late"), guest.cents).await;
        }
        guest
    }

    /// Each event may be missing or repeated.
    fn plan(&mut self, random: &mut Rng) -> Vec<Event> {
        let mut events = Vec::new();
        let mut deliver = |event, random: &mut Rng| {
            let deliveries = if random.u8(0..12) == 0 { 0 } else { random.usize(1..=2) };
            events.extend(vec![event; deliveries]);
            deliveries > 0
        };
        for room in 1..=self.rooms {
            let is_confirmed = random.u8(0..20) != 0;
            let is_answered = deliver(Event::Answer { room, is_confirmed }, random);
            self.is_doomed |= !(is_answered && is_confirmed);
        }
        self.is_doomed |= !deliver(Event::Approval, random) && self.cents >= 100_000;
        deliver(self.payment("first", self.cents), random);
        for (one_in, event) in [
            (4, self.payment("second", self.cents)),
            (8, self.payment("wrong", self.cents + 1)),
            (3, Event::Cancellation),
        ] {
            if random.u8(0..one_in) == 0 {
                deliver(event, random);
            }
        }
        random.shuffle(&mut events);
        events
    }

    fn payment_id(&self, name: &str) -> String {
        format!("{}-{name}", self.id)
    }

    fn payment(&self, name: &str, cents: i64) -> Event {
        Event::Payment { id: self.payment_id(name), cents }
    }

    async fn book(&mut self, hotel: &Hotel, name: &str) {
        // The ticket office refuses a guest without a name.
        self.is_doomed = name.is_empty();
        let stay = json!({ "guest": name, "rooms": self.rooms, "cents": self.cents });
        assert_eq!(hotel.request(&format!("PUT /bookings/{}", self.id), stay).await.0, 200);
    }

    async fn pay(&mut self, hotel: &Hotel, id: String, cents: i64) {
        let payment = json!({ "id": id, "booking": self.id, "cents": cents });
        assert_eq!(hotel.request("POST /webhooks/bank", payment).await.0, 200);
        self.payments.insert(id, cents);
    }

    async fn send(&mut self, hotel: &Hotel, event: Event) {
        let post = |path: &str| format!("POST /bookings/{}/{path}", self.id);
        let (answer, fatal, harmless) = match event.clone() {
            Event::Answer { room, is_confirmed } => {
                let body =
                    json!({ "booking": self.id, "room": room, "is_confirmed": is_confirmed });
                (hotel.request("POST /webhooks/hotel", body).await, 410, 200)
            }
            Event::Approval => (hotel.request(&post("approval"), Value::Null).await, 410, 200),
            Event::Cancellation => {
                (hotel.request(&post("cancellation"), Value::Null).await, 200, 409)
            }
            Event::Payment { id, cents } => {
                self.pay(hotel, id, cents).await;
                // The bank gets the same answer for a late payment, so only the booking can tell.
                let has_expired = hotel.progress(&self.id).await["failure"] == "the wait timed out";
                self.is_paid_in_time |= cents == self.cents && !has_expired;
                return;
            }
        };
        assert!([fatal, harmless].contains(&answer.0), "{}: {event:?}: {answer:?}", self.id);
        self.is_doomed |= answer.0 == fatal;
    }
}
