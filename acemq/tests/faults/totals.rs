//! Checks the ledger's invariants and computes its totals.

use std::fmt;

use crate::ledger::{Account, Ledger, Told};

/// The maximum number of violations reported.
const NAMED: usize = 10;

/// The totals of a consistent ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) confirmed: u64,
    pub(crate) ambiguous: u64,
    /// Ambiguous messages that were in fact published.
    pub(crate) arrived: u64,
    pub(crate) refused: u64,
    pub(crate) handled: u64,
    pub(crate) redelivered: u64,
    pub(crate) failed: u64,
    pub(crate) effects: u64,
}

impl Ledger {
    /// Checks the ledger once all work has finished.
    ///
    /// # Errors
    /// Lists the messages that violate an invariant.
    pub(crate) fn close(&self) -> Result<Totals, String> {
        let accounts = self.accounts();
        let mut totals = Totals::default();
        let mut broken = Vec::new();
        for (key, account) in &*accounts {
            totals.add(account);
            if let Some(why) = account.fault() {
                broken.push(format!("{key}: {why} ({account:?})"));
            }
        }
        // A cross-check: if every account is consistent, the totals must be too.
        if totals.confirmed + totals.arrived != totals.effects {
            broken.push(format!("what came in is not what went out: {totals:?}"));
        }
        if broken.is_empty() {
            return Ok(totals);
        }
        let count = broken.len();
        broken.truncate(NAMED);
        Err(format!("{count} accounts of {} do not add up:\n{}", accounts.len(), broken.join("\n")))
    }
}

impl Account {
    /// The invariant that this account violates.
    fn fault(&self) -> Option<&'static str> {
        match (self.told, self.effects) {
            (Told::Nothing, _) => Some("its publisher was told nothing"),
            (Told::Refused, 1..) => Some("it was refused, and had an effect"),
            (Told::Confirmed, 0) => Some("it was confirmed, and is lost"),
            (_, 2..) => Some("it had its effect more than once"),
            _ if self.handled != self.effects + self.failed => {
                Some("it was handled without effect, or its effect came without a handler")
            }
            _ => None,
        }
    }
}

impl Totals {
    fn add(&mut self, account: &Account) {
        match account.told {
            Told::Confirmed => self.confirmed += 1,
            Told::Ambiguous => {
                self.ambiguous += 1;
                self.arrived += u64::from(account.effects > 0);
            }
            Told::Refused | Told::Nothing => self.refused += 1,
        }
        self.handled += account.handled;
        self.redelivered += account.redelivered;
        self.failed += account.failed;
        self.effects += account.effects;
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { confirmed, ambiguous, arrived, refused, .. } = self;
        let Self { handled, redelivered, failed, effects, .. } = self;
        writeln!(
            f,
            "published: {confirmed} confirmed, {ambiguous} ambiguous ({arrived} of them arrived), \
             {refused} refused"
        )?;
        write!(
            f,
            "handled:   {handled} times ({redelivered} redelivered, {failed} failed on purpose), \
             {effects} effects"
        )
    }
}

/// Checks that the ledger detects faulty handlers.
mod tests {
    use std::time::Duration;

    use acemq::{HandlerError, Message, Queue, testing::MemoryBroker};
    use testkit::eventually;
    use tokio::sync::Notify;

    use super::*;

    /// The bug in a handler of orders 1 to 9.
    #[derive(Clone, Copy, PartialEq)]
    enum Broken {
        Nothing,
        /// It accepts order 4 without applying its effect.
        Skips,
        /// It applies the effect of order 4 twice.
        Doubles,
        /// It fails after applying the effect, so the retry applies it again.
        Forgets,
    }

    /// Sends nine orders to such a handler and checks the ledger.
    async fn books_of(broken: Broken) -> Result<Totals, String> {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
        let ledger = Ledger::default();
        let handler = {
            let ledger = ledger.clone();
            move |message: Message<String>| {
                let (ledger, key) = (ledger.clone(), message.payload().clone());
                ledger.handled(&key, message.redelivered());
                let times = match (broken, &*key) {
                    (Broken::Skips, "4") => 0,
                    (Broken::Doubles, "4") => 2,
                    _ => 1,
                };
                (0..times).for_each(|_| ledger.effect(&key));
                let fails = broken == Broken::Forgets && key == "4" && message.attempt() == 1;
                std::future::ready(match fails {
                    true => Err(HandlerError::from("after its effect")),
                    false => Ok(()),
                })
            }
        };
        let consumer = mq
            .consumer::<String>("orders")
            .retry(acemq::RetryPolicy::fixed(3, Duration::from_millis(1)))
            .start(handler)
            .await
            .unwrap();
        for order in 1..10 {
            let sent = mq.send_to_queue("orders", &order.to_string()).await;
            ledger.told(&order.to_string(), Told::by(sent.as_ref()));
        }
        eventually("everything is handled", Duration::from_secs(20), async || {
            consumer.counters().acknowledged == 9
        })
        .await;
        mq.close().await.unwrap();
        ledger.close()
    }

    #[tokio::test]
    async fn ledger_balances_for_correct_handler() {
        let totals = books_of(Broken::Nothing).await.unwrap();
        let expected = Totals { confirmed: 9, handled: 9, effects: 9, ..Totals::default() };
        assert_eq!(totals, expected);
    }

    #[tokio::test]
    async fn ledger_detects_lost_and_duplicate_effects() {
        for (broken, why) in [
            (Broken::Skips, "4: it was confirmed, and is lost"),
            (Broken::Doubles, "4: it had its effect more than once"),
            (Broken::Forgets, "4: it had its effect more than once"),
        ] {
            let said = books_of(broken).await.unwrap_err();
            assert!(said.contains(why) && !said.contains("5: "), "{said}");
        }
    }

    /// Without idempotency, a delivery whose ack was lost takes effect twice.
    #[tokio::test]
    async fn ledger_detects_duplicate_after_lost_ack() {
        let broker = MemoryBroker::new();
        let mq = acemq::connect(broker.url()).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let (ledger, done) = (Ledger::default(), std::sync::Arc::new(Notify::new()));
        let handler = {
            let (ledger, broker, done) = (ledger.clone(), broker.clone(), done.clone());
            move |message: Message<String>| {
                ledger.handled(message.payload(), message.redelivered());
                ledger.effect(message.payload());
                match message.redelivered() {
                    false => broker.drop_connections(),
                    true => done.notify_one(),
                }
                std::future::ready(Ok::<_, HandlerError>(()))
            }
        };
        let consumer = mq.consumer::<String>("orders").start(handler).await.unwrap();
        let sent = mq.send_to_queue("orders", "1").await;
        ledger.told("1", Told::by(sent.as_ref()).max(Told::Ambiguous));
        done.notified().await;
        consumer.close().await.unwrap();
        let said = ledger.close().unwrap_err();
        assert!(said.contains("1: it had its effect more than once"), "{said}");
    }

    #[test]
    fn ledger_detects_effect_of_refused_publish() {
        let ledger = Ledger::default();
        ledger.told("1", Told::Refused);
        ledger.handled("1", false);
        ledger.effect("1");
        ledger.handled("2", false);
        ledger.effect("2");
        let said = ledger.close().unwrap_err();
        assert!(said.contains("1: it was refused, and had an effect"), "{said}");
        assert!(said.contains("2: its publisher was told nothing"), "{said}");
    }

    #[test]
    fn ambiguous_publish_stays_ambiguous_after_refusal() {
        let ledger = Ledger::default();
        ledger.told("1", Told::Ambiguous);
        ledger.told("1", Told::Refused);
        assert_eq!(ledger.accounts()["1"].told, Told::Ambiguous);
        ledger.told("1", Told::Confirmed);
        assert_eq!(ledger.accounts()["1"].told, Told::Confirmed);
    }
}
