//! Commands that are stopped halfway through a long queue.

use std::collections::BTreeSet;

use testkit::Proxy;

use super::{PATIENCE, Site, column, on_every_site};
use crate::support::{Ended, Finish as _};

const COUNT: u32 = 6_000;

impl Site {
    /// Fills the dead-letter queue with numbers, in runs of a hundred of the types `keep` and `drop`.
    async fn fill(&self) {
        let numbers = Vec::from_iter(0..COUNT);
        for (run, kind) in numbers.chunks(100).zip(["keep", "drop"].iter().cycle()) {
            let publisher = self.mq.publisher::<u32>("", &*self.dlq).transient();
            publisher.message_type(*kind).send_all(run).await.expect("sent");
        }
    }

    async fn numbers(&self, queue: &str) -> Vec<u32> {
        let messages = self.mq.peek(queue).limit(u64::MAX).messages().await.expect("a look");
        messages.iter().map(|it| serde_json::from_slice(it.body()).expect("a number")).collect()
    }

    /// Runs a command over a slow connection, and signals it after it has received this many
    /// messages.
    async fn stopped(&self, line: &str, signal: &str, handed: u64) -> Ended {
        let proxy = Proxy::in_front_of(&self.url).await;
        proxy.slow(200_000);
        let before = self.ready(&self.dlq).await;
        let mut command = self.command(line);
        let child =
            command.env("ACEMQ_URL", proxy.url_for(&self.url)).spawn().expect("the program");
        let is_under_way = async || self.ready(&self.dlq).await + handed <= before;
        testkit::eventually("it is under way", PATIENCE, is_under_way).await;
        child.signal(signal);
        let ended = child.finish();
        assert_eq!(ended.code, (signal != "KILL").then_some(130), "{line}: {ended:?}");
        drop(proxy);
        testkit::eventually("the broker has noticed", PATIENCE, async || {
            matches!(self.mq.inspect_queue(&self.dlq).await, Ok(Some(it)) if it.consumers == 0)
        })
        .await;
        ended
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn interrupted_or_killed_replay_loses_nothing() {
    on_every_site(async |site| {
        site.fill().await;
        let mut replayed = 0;
        for (signal, handed) in [("INT", 300), ("TERM", 1)] {
            let ended = site.stopped("dlq replay QUEUE --json", signal, handed).await;
            replayed += ended.objects()[0]["replayed"].as_u64().unwrap();
            site.holds(&site.dlq, u64::from(COUNT) - replayed).await;
            assert_eq!(site.numbers(&site.queue).await, Vec::from_iter(0..replayed as u32));
        }
        for (filter, handed) in [("", 1), ("", 300), ("--type drop", 500)] {
            site.stopped(&format!("dlq replay QUEUE {filter}"), "KILL", handed).await;
        }
        testkit::eventually("every message is back", PATIENCE, async || {
            site.ends(0, "dlq replay QUEUE");
            BTreeSet::from_iter(site.numbers(&site.queue).await).into_iter().eq(0..COUNT)
        })
        .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn interrupted_list_and_discard_keep_order() {
    on_every_site(async |site| {
        site.fill().await;
        site.ends(0, "dlq list QUEUE --limit 2");
        let head = site.json(0, "consume QUEUE.dlq --peek --count 3");
        assert_eq!(column(&head, "redelivered"), serde_json::json!([true, true, false]));
        for signal in ["INT", "KILL"] {
            site.stopped("dlq list QUEUE", signal, 300).await;
            site.holds(&site.dlq, COUNT.into()).await;
        }
        assert_eq!(site.json(0, "dlq list QUEUE").len(), COUNT as usize);
        site.holds(&site.dlq, COUNT.into()).await;

        let discard = "dlq discard QUEUE --type drop --yes";
        for signal in ["INT", "KILL"] {
            site.stopped(discard, signal, 400).await;
        }
        let kept = Vec::from_iter((0..COUNT).filter(|number| number % 200 < 100));
        testkit::eventually("what is to be kept is left, in order", PATIENCE, async || {
            site.ends(0, discard);
            site.numbers(&site.dlq).await == kept
        })
        .await;
        site.holds(&site.dlq, kept.len() as u64).await;
        site.ends(0, "dlq discard QUEUE --limit 700 --yes");
        assert_eq!(site.numbers(&site.dlq).await, kept[700..]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn lost_final_acks_fail_discard() {
    on_every_site(async |site| {
        site.with_dlq(acemq::Queue::classic).await;
        let proxy = Proxy::in_front_of(&site.url).await;
        let mq = acemq::connect(proxy.url_for(&site.url)).await.unwrap();
        // Only a filter runs between the last delivery and its acknowledgement.
        let discard = mq.replay(&*site.queue).discard().filter(move |message| {
            let is_last = message.position() == 2;
            if is_last {
                proxy.lose(testkit::Direction::ToServer);
                proxy.reset();
            }
            is_last
        });
        let outcome = discard.start().unwrap().outcome().await;
        site.holds(&site.dlq, 2).await;
        let error = outcome.error().expect("a failure").to_string();
        assert!(error.contains("may still be in it"), "{error}");
    })
    .await;
}
