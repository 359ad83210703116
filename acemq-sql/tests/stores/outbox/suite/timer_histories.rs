//! Seeded histories of named timers, compared with a map from name to setting.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acemq::outbox::{OutboxStore, store::RecordClaim};
use fastrand::Rng;

use super::{
    database::{self, Database, Outbox},
    failure,
};
use crate::support::record_with_body;

const HOUR: Duration = Duration::from_secs(3_600);
const NAMES: [&str; 3] = ["cart-1", "cart-10", "Cart-1"];

#[derive(Clone)]
struct Setting {
    id: String,
    body: Vec<u8>,
    hours_left: u32,
}

struct History<'a> {
    database: &'a Database,
    outbox: &'a Outbox,
    rng: Rng,
    timers: BTreeMap<&'static str, Setting>,
    /// The bodies of the settings that a relay has claimed and given back, by id.
    released: BTreeMap<String, Vec<u8>>,
    used_ids: BTreeSet<String>,
}

impl History<'_> {
    /// Sets, moves and cancels timers, and then commits or rolls back.
    async fn write(&mut self) {
        let mut timers = self.timers.clone();
        let mut transaction = self.database.pool.begin().await.unwrap();
        for _ in 0..self.rng.u32(1..=3) {
            let name = self.rng.choice(NAMES).unwrap();
            if self.rng.u32(..4) == 0 {
                let is_cancelled = self.outbox.cancel_timer(&mut transaction, name).await.unwrap();
                assert_eq!(is_cancelled, timers.remove(name).is_some());
                continue;
            }
            let hours_left = self.rng.u32(1..=2);
            let body = self.rng.u64(..).to_be_bytes().to_vec();
            let record = record_with_body(name, &body).after(hours_left * HOUR - HOUR / 2);
            let id = self.outbox.set_timer(&mut transaction, name, &record).await.unwrap();
            assert!(self.used_ids.insert(id.clone()), "{id} was used before");
            timers.insert(name, Setting { id, body, hours_left });
        }
        if self.rng.u32(..4) == 0 {
            transaction.rollback().await.unwrap();
        } else {
            transaction.commit().await.unwrap();
            self.timers = timers;
        }
    }

    async fn pass_hour(&mut self) {
        self.outbox.fast_forward(HOUR).await.unwrap();
        for setting in self.timers.values_mut() {
            setting.hours_left = setting.hours_left.saturating_sub(1);
        }
    }

    /// Claims as a relay does, and expects exactly the due and the released settings.
    async fn fire(&mut self) {
        let mut expected = std::mem::take(&mut self.released);
        let due = self.timers.values().filter(|setting| setting.hours_left == 0);
        expected.extend(due.map(|setting| (setting.id.clone(), setting.body.clone())));
        self.timers.retain(|_, setting| setting.hours_left > 0);
        for record in self.outbox.claim_batch(100, HOUR).await.unwrap() {
            let id = record.claim().id();
            assert!(expected.contains_key(id), "{id} fired, but is not due");
            let body = expected.remove(id).unwrap();
            assert_eq!(record.content().unwrap().body()[..], body);
            self.settle(record.claim().clone(), body).await;
        }
        assert_eq!(expected, BTreeMap::new(), "these did not fire");
    }

    async fn settle(&mut self, claim: RecordClaim, body: Vec<u8>) {
        match self.rng.u32(..4) {
            0 => self.outbox.mark_published(&[claim]).await.unwrap(),
            1 => self.outbox.mark_failed(&[failure(&claim, "no queue", HOUR)]).await.unwrap(),
            2 => {
                self.released.insert(claim.id().to_owned(), body);
                self.outbox.give_back(&[claim]).await.unwrap();
            }
            // The relay keeps its lease.
            _ => {}
        }
    }
}

// promise: OB-34
#[database::test]
async fn generated_histories_match_reference() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    for seed in 0..5 {
        println!("seed {seed}");
        database.execute("DELETE FROM acemq_outbox").await;
        let mut history = History {
            database: &database,
            outbox: &outbox,
            rng: Rng::with_seed(seed),
            timers: BTreeMap::new(),
            released: BTreeMap::new(),
            used_ids: BTreeSet::new(),
        };
        for _ in 0..50 {
            match history.rng.u32(..10) {
                0..4 => history.write().await,
                4..7 => history.pass_hour().await,
                7..9 => history.fire().await,
                _ => _ = outbox.purge_published(Duration::ZERO).await.unwrap(),
            }
            let waiting = BTreeSet::from_iter(outbox.waiting_timers(None, 10).await.unwrap());
            assert_eq!(waiting, history.timers.values().map(|it| it.id.clone()).collect());
        }
        history.pass_hour().await;
        history.pass_hour().await;
        history.fire().await;
    }
}
