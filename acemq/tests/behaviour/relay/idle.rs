//! The time that a relay spends on claims that find nothing.

use std::time::Duration;

use acemq::{OutboxRelay, outbox::store::OutboxSignal, testing::MemoryBroker};
use testkit::stores::Call;
use tokio::time::sleep;

use super::fixture::{connected, record, set_claim_time};
use crate::support::stores::{ScriptedOutbox, unlocked_outbox};

const POLL: Duration = Duration::from_millis(40);
const MINUTE: Duration = Duration::from_secs(60);

async fn start(claim_millis: u64) -> (OutboxRelay, ScriptedOutbox, OutboxSignal) {
    let (mut outbox, signal) = (unlocked_outbox(), OutboxSignal::new());
    outbox.signal = Some(signal.clone());
    set_claim_time(&outbox, Duration::from_millis(claim_millis));
    let mq = connected(&MemoryBroker::new()).await;
    (OutboxRelay::builder(&mq, outbox.clone()).poll(POLL).start(), outbox, signal)
}

#[tokio::test(start_paused = true)]
async fn slow_empty_claims_take_under_a_tenth_of_the_time() {
    // Every write to a blocked key wakes the relay.
    for is_woken in [false, true] {
        let (_relay, outbox, signal) = start(50).await;
        for _ in 0..6_000 {
            sleep(MINUTE / 6_000).await;
            if is_woken {
                signal.wake();
            }
        }
        let spent = Duration::from_millis(50) * u32::try_from(outbox.count(Call::Claim)).unwrap();
        assert!(spent < MINUTE / 10, "{spent:?}, woken: {is_woken}");
    }
}

#[tokio::test(start_paused = true)]
async fn signal_interrupts_the_pause_after_slow_claims() {
    for claim_millis in [50, 1_000] {
        let (relay, outbox, signal) = start(claim_millis).await;
        let claim = Duration::from_millis(claim_millis);
        for published in 1..=10 {
            sleep(claim * 63).await;
            outbox.inner.add(&record("orders"));
            signal.wake();
            sleep(claim * 2 + POLL).await;
            assert_eq!(relay.published(), published, "{claim:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn single_slow_claim_does_not_delay_polling() {
    let (relay, outbox, _) = start(1).await;
    sleep(MINUTE).await;
    set_claim_time(&outbox, Duration::from_secs(2));
    sleep(2 * POLL).await;
    set_claim_time(&outbox, Duration::from_millis(1));
    sleep(Duration::from_secs(2)).await;
    outbox.inner.add(&record("orders"));
    sleep(2 * POLL).await;
    assert_eq!(relay.published(), 1);
}

// promise: OB-27
#[tokio::test(start_paused = true)]
async fn relay_without_a_signal_is_fast_until_a_quiet_minute() {
    let (outbox, mq) = (unlocked_outbox(), connected(&MemoryBroker::new()).await);
    let relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    outbox.inner.add(&record("orders"));
    sleep(MINUTE / 2).await;
    for published in 2..=10 {
        outbox.inner.add(&record("orders"));
        sleep(POLL + POLL / 10).await;
        assert_eq!(relay.published(), published);
        sleep(MINUTE / 7).await;
    }
    sleep(MINUTE).await;
    let before = outbox.count(Call::Claim);
    sleep(MINUTE).await;
    assert_eq!(outbox.count(Call::Claim) - before, 60);
}

#[tokio::test(start_paused = true)]
async fn relay_keeps_its_interval_for_announced_records_or_a_set_poll() {
    for is_announced in [true, false] {
        let (mut outbox, signal) = (unlocked_outbox(), OutboxSignal::new());
        outbox.signal = Some(signal.clone());
        let mq = connected(&MemoryBroker::new()).await;
        let relay = OutboxRelay::builder(&mq, outbox.clone());
        let relay = if is_announced { relay } else { relay.poll(MINUTE / 60) }.start();
        let record = record("orders");
        outbox.inner.add(&record);
        if is_announced {
            signal.arm(record.id());
        }
        sleep(MINUTE / 2).await;
        assert_eq!(relay.published(), 1);
        assert!(outbox.count(Call::Claim) <= 33, "{}", outbox.count(Call::Claim));
    }
}
