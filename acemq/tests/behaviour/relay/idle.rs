//! The time that a relay spends on claims that find nothing.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use acemq::{OutboxRelay, outbox::store::OutboxSignal, testing::MemoryBroker};
use tokio::time::sleep;

use super::fixture::{connected, record};
use crate::support::stores::Faulty;

const POLL: Duration = Duration::from_millis(40);
const MINUTE: Duration = Duration::from_secs(60);

async fn start(claim_millis: u32) -> (OutboxRelay, Faulty, OutboxSignal) {
    let (mut outbox, signal) = (Faulty::new(), OutboxSignal::new());
    outbox.signal = Some(signal.clone());
    outbox.faults.claim_millis.store(claim_millis, SeqCst);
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
        let spent = Duration::from_millis(50) * outbox.faults.claims.load(SeqCst);
        assert!(spent < MINUTE / 10, "{spent:?}, woken: {is_woken}");
    }
}

#[tokio::test(start_paused = true)]
async fn signal_interrupts_the_pause_after_slow_claims() {
    for claim_millis in [50, 1_000] {
        let (relay, outbox, signal) = start(claim_millis).await;
        let claim = Duration::from_millis(claim_millis.into());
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
    outbox.faults.claim_millis.store(2_000, SeqCst);
    sleep(2 * POLL).await;
    outbox.faults.claim_millis.store(1, SeqCst);
    sleep(Duration::from_secs(2)).await;
    outbox.inner.add(&record("orders"));
    sleep(2 * POLL).await;
    assert_eq!(relay.published(), 1);
}
