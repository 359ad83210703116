//! Reads of a quorum dead-letter queue that end halfway, while its messages are being republished.

use std::process::{Child, Command, Stdio};

use testkit::{Proxy, eventually};

use super::*;
use crate::support::Finish as _;

const COUNT: u32 = 3_000;
const READERS: [&str; 4] = [
    "dlq list jobs",
    "dlq export jobs",
    "dlq replay jobs --type other",
    "consume jobs.dlq --peek --count 3000",
];

/// Starts the command with this disposition of SIGHUP, whichever the tests have inherited.
fn spawn_with(disposition: &str, command: &Command) -> Child {
    let mut env = Command::new("env");
    env.arg(format!("--{disposition}-signal=HUP"));
    env.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => env.env(name, value),
            None => env.env_remove(name),
        };
    }
    env.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program")
}

impl Site {
    async fn with_quorum_dead_letters() -> (VirtualHost, Self) {
        let (host, site) = site().await;
        for queue in ["jobs", "jobs.dlq"] {
            site.mq.declare_queue(&Queue::new(queue)).await.expect("the queue");
        }
        site.send_numbers("jobs.dlq", COUNT).await;
        (host, site)
    }

    /// Starts a reader behind a slow proxy, and waits until it has republished some messages.
    async fn reading(&self, line: &str, disposition: &str) -> (Child, Proxy) {
        let proxy = Proxy::in_front_of(&self.url).await;
        proxy.limit_publishes(300);
        let mut command = self.command(line);
        let reader = spawn_with(disposition, command.env("ACEMQ_URL", proxy.url_for(&self.url)));
        eventually("it is under way", PATIENCE, async || proxy.publishes() > 30).await;
        (reader, proxy)
    }

    /// The number of dead letters, once the last reader's have returned.
    async fn dead_letters(&self) -> u64 {
        eventually("the reader is gone", PATIENCE, async || {
            matches!(self.mq.inspect_queue(&self.dlq).await, Ok(Some(it)) if it.consumers == 0)
        })
        .await;
        self.ready(&self.dlq).await
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn hangup_during_read_doubles_no_message() {
    let (_host, site) = Site::with_quorum_dead_letters().await;
    for line in READERS {
        let (reader, _proxy) = site.reading(line, "default").await;
        // One from the shell, and one from the kernel.
        reader.signal("HUP");
        reader.signal("HUP");
        let ended = reader.finish();
        assert_eq!((ended.code, site.dead_letters().await), (Some(130), COUNT.into()), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn interrupt_during_peek_doubles_no_message() {
    let (_host, site) = Site::with_quorum_dead_letters().await;
    let (reader, _proxy) = site.reading(READERS[3], "default").await;
    reader.signal("INT");
    assert_eq!((reader.finish().code, site.dead_letters().await), (Some(130), COUNT.into()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn hangup_under_nohup_is_ignored() {
    let (_host, site) = Site::with_quorum_dead_letters().await;
    let (reader, proxy) = site.reading("dlq list jobs --json", "ignore").await;
    reader.signal("HUP");
    proxy.limit_publishes(0);
    assert_eq!(reader.finish().done().objects().len(), COUNT as usize);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn cut_during_read_states_how_many_may_be_doubled() {
    let (_host, site) = Site::with_quorum_dead_letters().await;
    for line in READERS {
        let before = site.dead_letters().await;
        let (reader, proxy) = site.reading(line, "default").await;
        proxy.reset();
        let Ended { stderr, .. } = reader.finish();
        let (start, _) = stderr.split_once(" that stayed may now be in").expect(&stderr);
        let stated: u64 = start.rsplit(' ').nth(1).unwrap().parse().unwrap();
        let doubled = site.dead_letters().await - before;
        assert!((doubled..=512).contains(&stated), "{line} has doubled {doubled}: {stderr}");
    }
}
