//! Retries that wait in the consumer, without holding up healthy messages.
//!
//! A waiting retry is unacknowledged. RabbitMQ counts the prefetch per subscription, so replacing
//! the subscription frees the slots that waiting retries occupy.

use std::time::Duration;

use tokio::{sync::Semaphore, time::sleep};

use super::control::Control;
use crate::{handler::HandlerContext, sync::Mutex};

/// At most this many times the prefetch may wait. That bounds memory, and keeps the last of them
/// within the broker's consumer timeout.
const MAX_WINDOWS: usize = 50;

/// How often a slowed retry checks whether handlers succeed again.
const RECHECK: Duration = Duration::from_secs(1);

pub(super) struct RetryWaits {
    waiting: Mutex<Waiting>,
    /// While no handler succeeds, only a prefetch of delays runs at once. An outage would otherwise
    /// use up the attempts of the whole backlog within one retry schedule.
    timers: Semaphore,
}

#[derive(Default)]
struct Waiting {
    total: usize,
    /// Those that occupy the prefetch of the current subscription.
    current: usize,
    subscription: u64,
}

impl RetryWaits {
    pub(super) fn new(prefetch: u16) -> Self {
        Self { waiting: Mutex::default(), timers: Semaphore::new(prefetch.into()) }
    }

    /// Waits at least `delay`, unless the consumer is interrupted. `is_starved` tells whether no
    /// delivery is ready for a handler.
    pub(super) async fn wait(
        &self,
        cx: &HandlerContext,
        control: &Control,
        is_starved: impl Fn() -> bool,
        delay: Duration,
    ) {
        if delay.is_zero() {
            return;
        }
        let subscription = self.update(control, is_starved(), |waiting| {
            waiting.total += 1;
            waiting.current += 1;
        });
        let acknowledged = || cx.counters.read().acknowledged;
        let before = acknowledged();
        let slowed = async {
            let _timer = self.timers.acquire().await;
            sleep(delay).await;
        };
        let on_time = async {
            sleep(delay).await;
            while acknowledged() == before {
                sleep(RECHECK).await;
            }
        };
        tokio::select! {
            () = cx.interrupted() => {}
            () = slowed => {}
            () = on_time => {}
        }
        self.update(control, is_starved(), |waiting| {
            waiting.total -= 1;
            waiting.current -= usize::from(waiting.subscription == subscription);
        });
    }

    /// Applies `change`, and has the subscription replaced if retries fill half of its prefetch.
    /// Returns the subscription that the change applied to.
    fn update(
        &self,
        control: &Control,
        is_starved: bool,
        change: impl FnOnce(&mut Waiting),
    ) -> u64 {
        let prefetch = usize::from(control.desired().prefetch);
        let mut waiting = self.waiting.lock();
        change(&mut waiting);
        let subscription = waiting.subscription;
        if is_starved && waiting.current * 2 >= prefetch && waiting.total < prefetch * MAX_WINDOWS {
            (waiting.current, waiting.subscription) = (0, subscription + 1);
            control.replace_subscription();
        }
        subscription
    }
}
