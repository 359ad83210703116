//! The user's code: one function that meets a trouble and records its calls.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::Client;
use anyhow::{Context as _, bail};
use tokio::time::{Instant, sleep};

const OUTAGE: Duration = Duration::from_secs(600);
pub(super) const REQUESTED_DELAY: Duration = Duration::from_secs(300);
pub(super) const SLOW_CALL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    OneError,
    OnePanic,
    OneFatalError,
    OneRetryAfter,
    OneHang,
    Outage,
    /// A call ends only after the client has begun to close.
    RunsAtClose,
}

#[derive(Clone, Default)]
pub(super) struct Calls {
    pub(super) starts: Vec<Instant>,
    pub(super) successes: usize,
}

#[derive(Clone)]
pub(super) struct Code {
    pub(super) mq: Client,
    trouble: Trouble,
    calls: Arc<Mutex<Calls>>,
}

impl Code {
    pub(super) fn new(mq: Client, trouble: Trouble) -> Self {
        Self { mq, trouble, calls: Arc::default() }
    }

    pub(super) fn calls(&self) -> Calls {
        self.calls.lock().unwrap().clone()
    }

    pub(super) async fn call(&self) -> anyhow::Result<()> {
        self.calls.lock().unwrap().starts.push(Instant::now());
        self.meet_trouble().await.context("calling the bank")?;
        self.calls.lock().unwrap().successes += 1;
        Ok(())
    }

    async fn meet_trouble(&self) -> anyhow::Result<()> {
        match (self.trouble, &*self.calls().starts) {
            (Trouble::OneError, [_]) => bail!("connection reset"),
            (Trouble::OnePanic, [_]) => panic!("a bug"),
            (Trouble::OneFatalError, [_]) => bail!(acemq::fatal("declined")),
            (Trouble::OneRetryAfter, [_]) => bail!(acemq::retry_after(REQUESTED_DELAY, "429")),
            (Trouble::OneHang, [_]) => pending().await,
            (Trouble::Outage, [first, ..]) if first.elapsed() < OUTAGE => bail!("unavailable"),
            (Trouble::RunsAtClose, _) => {
                self.mq.closing().await;
                sleep(SLOW_CALL).await;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
