//! One process of a partitioned subscription. `scripts/check-rollback` also builds this file against
//! the previous release, so it can use only that API.

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    process,
    time::Duration,
};

use acemq::{HeaderValue, Message, consume::Router};
use anyhow::{Result, ensure};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Mutex,
    time::sleep,
};

pub(crate) const QUEUE: &str = "shipping";
pub(crate) const PARTITIONS: u32 = 8;
/// The file in the working directory that gets the process id, key, number and delivery count of each
/// handled message.
pub(crate) const LEDGER: &str = "ledger";
/// The file that lists the keys which fail.
pub(crate) const FAILING: &str = "failing";
/// While this file exists, a job takes a second, and a replica works on one at a time.
pub(crate) const SLOW: &str = "slow";
const WORK: Duration = Duration::from_millis(150);

static CORE: Mutex<()> = Mutex::const_new(());

async fn ship(message: Message<(char, usize)>) -> Result<()> {
    let (key, number) = *message.payload();
    ensure!(!fs::read_to_string(FAILING).is_ok_and(|keys| keys.contains(key)), "no stock");
    if fs::exists(SLOW)? {
        let _core = CORE.lock().await;
        sleep(Duration::from_secs(1)).await;
    } else {
        sleep(WORK).await;
    }
    let requeues = message.header("x-delivery-count").and_then(HeaderValue::as_i64).unwrap_or(0);
    let line = serde_json::to_string(&(process::id(), key, number, requeues))? + "\n";
    Ok(File::options().append(true).open(LEDGER)?.write_all(line.as_bytes())?)
}

mod on_demand {
    use super::*;

    /// Creates a file named after its process id once it has subscribed. SIGUSR1 pauses or resumes it.
    #[tokio::test]
    #[ignore = "the tests of partitions run it"]
    async fn runs_until_sigterm() -> Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut toggle = signal(SignalKind::user_defined1())?;
        let mq = acemq::connect(env::var("ACEMQ_REPLICA_BROKER")?).await?;
        let mut subscribe = mq.subscribe(QUEUE, Router::new().on(QUEUE, ship));
        if let Ok(prefetch) = env::var("ACEMQ_REPLICA_PREFETCH") {
            let prefetch = prefetch.parse()?;
            subscribe = subscribe.consumer(move |consumer| consumer.prefetch(prefetch));
        }
        let _consumer = subscribe.partitions(PARTITIONS).await?;
        File::create(process::id().to_string())?;
        loop {
            tokio::select! {
                _ = terminate.recv() => return Ok(mq.close().await?),
                _ = toggle.recv() => match mq.is_paused() {
                    true => mq.resume().await?,
                    false => mq.pause().await?,
                },
            }
        }
    }
}
