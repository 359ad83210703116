//! The on-call commands: `acemq doctor`, `acemq dlq` and `acemq retries`.

mod advice;
mod checklist;
mod dead_letters;
mod doctor;
mod erasure;
mod incident;
mod keys;
mod ordering;
mod partitions;
mod pipelines;
mod previews;
mod readers;
mod retries;
mod routes;
mod sagas;
mod soak;
mod workflow;

use std::{process::Command, time::Duration};

use acemq::{Client, Queue};
use serde_json::Value;
use testkit::VirtualHost;

use crate::support::{Ended, Run as _, acemq};

const PATIENCE: Duration = Duration::from_secs(60);

/// A queue with its `.dlq` and `.parked`, and the CLI's environment.
struct Site {
    mq: Client,
    url: String,
    queue: String,
    dlq: String,
    parked: String,
    /// Empty for none, as is `database`.
    management: String,
    database: String,
}

/// Runs a test on every shared RabbitMQ, with a queue whose name a shell has to quote.
async fn on_every_site(test: impl AsyncFn(&mut Site)) {
    for (name, url) in testkit::brokers() {
        eprintln!("on {name}");
        on_site(url, &test).await;
    }
}

async fn on_site(url: String, test: impl AsyncFn(&mut Site)) {
    let mut site = Site::new(url, testkit::unique("Zoë's 注文 $HOME")).await;
    test(&mut site).await;
    for queue in [&site.queue, &site.dlq, &site.parked] {
        site.mq.delete_queue(queue).await.expect("the queue deleted");
    }
    site.mq.close().await.expect("closed");
}

impl Site {
    async fn new(url: String, queue: String) -> Self {
        let site = Self::undeclared(url, queue).await;
        let queue = Queue::new(&*site.queue).classic().dead_letters();
        site.mq.declare_queue(&queue).await.expect("the queues");
        site
    }

    /// A site with the management API, whose queue the test declares.
    async fn managed(host: &VirtualHost, queue: &str) -> Self {
        let site = Self::undeclared(host.url(), queue.to_owned()).await;
        Self { management: host.management_url(), ..site }
    }

    async fn undeclared(url: String, queue: String) -> Self {
        let mq = acemq::connect(&*url).await.expect("a connection");
        let (dlq, parked) = (format!("{queue}.dlq"), format!("{queue}.parked"));
        Self { mq, url, queue, dlq, parked, management: String::new(), database: String::new() }
    }

    /// The CLI with its arguments as a shell would split them. `QUEUE` stands for the queue.
    fn command(&self, line: &str) -> Command {
        let mut command = acemq([]);
        let words = shlex::split(line).expect(line);
        command.args(words.iter().map(|word| word.replace("QUEUE", &self.queue)));
        // A shared broker may or may not have a management API.
        if self.management.is_empty()
            && matches!(&*words[0], "consume" | "dlq" | "doctor" | "retries")
        {
            command.arg("--no-management");
        }
        command.env("ACEMQ_URL", &self.url).env("ACEMQ_MANAGEMENT_URL", &self.management);
        command.env("ACEMQ_DATABASE_URL", &self.database);
        command
    }

    #[track_caller]
    fn ends(&self, code: i32, line: &str) -> Ended {
        let ended = self.command(line).ended();
        assert_eq!(ended.code, Some(code), "{line}: {}{}", ended.text(), ended.stderr);
        ended
    }

    #[track_caller]
    fn fails(&self, code: i32, line: &str, said: &str) {
        let Ended { stderr, .. } = self.ends(code, line);
        assert!(stderr.contains(said), "{line}: {stderr}");
    }

    #[track_caller]
    fn json(&self, code: i32, line: &str) -> Vec<Value> {
        self.ends(code, &format!("{line} --json")).objects()
    }

    async fn ready(&self, queue: &str) -> u64 {
        self.mq.inspect_queue(queue).await.expect("an answer").expect("the queue").messages
    }

    async fn holds(&self, queue: &str, count: u64) {
        let what = format!("{queue} holds {count} messages");
        testkit::eventually(&what, PATIENCE, async || self.ready(queue).await == count).await;
    }

    /// Recreates the dead-letter queue with other arguments, and adds two messages.
    async fn with_dlq(&self, form: impl FnOnce(Queue) -> Queue) {
        self.mq.delete_queue(&self.dlq).await.expect("the queue deleted");
        self.mq.declare_queue(&form(Queue::new(&*self.dlq))).await.expect("the queue");
        self.mq.publisher::<u32>("", &*self.dlq).send_all(&[1, 2]).await.expect("sent");
        self.holds(&self.dlq, 2).await;
    }

    /// Runs Python with pika's `channel`, the `queue`, and `send(queue, body, **properties)`.
    fn pika(&self, python: &str, script: &str) {
        const BEFORE: &str = "
import pika, sys, time
connection = pika.BlockingConnection(pika.URLParameters(sys.argv[1]))
channel, queue = connection.channel(), sys.argv[2]
channel.confirm_delivery()
def send(queue, body, **properties):
    channel.basic_publish('', queue, body, pika.BasicProperties(**properties), mandatory=True)
";
        let script = format!("{BEFORE}{script}\nconnection.close()");
        let ran = Command::new(python).args(["-c", &script, &self.url, &self.queue]).output();
        let ran = ran.expect("run Python");
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    }
}

/// One field of every object.
fn column(objects: &[Value], field: &str) -> Value {
    objects.iter().map(|object| object[field].clone()).collect()
}

/// The first of doctor's findings of that check and status.
#[track_caller]
fn finding<'a>(findings: &'a [Value], check: &str, status: &str) -> &'a Value {
    let found = findings.iter().find(|it| it["check"] == check && it["status"] == status);
    assert!(found.is_some(), "{check} is not {status} in {findings:#?}");
    found.expect("the finding")
}
