//! A queue with dead letters on RabbitMQ, by default a shared one.

use std::{process::Command, time::Instant};

use acemq::{Client, ErrorKind, Queue, replay::QueuedMessage};
use lapin::{
    BasicProperties, Connection, ConnectionProperties,
    types::{AMQPValue, FieldTable},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    PATIENCE,
    running::{self, Console},
};

pub(super) struct Scene {
    pub(super) mq: Client,
    pub(super) url: String,
    pub(super) queue: String,
    pub(super) dlq: String,
    /// The path of the dead-letter queue's page.
    pub(super) page: String,
}

pub(super) type Letter = (BasicProperties, Vec<u8>);

pub(super) fn headers(headers: &[(&str, &str)]) -> BasicProperties {
    let mut table = FieldTable::default();
    for (name, value) in headers {
        table.insert((*name).into(), AMQPValue::LongString((*value).into()));
    }
    BasicProperties::default().with_headers(table).with_content_type("application/json".into())
}

/// Message `o-NUMBER`. Every third timed out, and the others were declined.
pub(super) fn letter(number: u64) -> Letter {
    let why = if number.is_multiple_of(3) { "timed out" } else { "was declined" };
    let reason = format!("order o-{number} {why}");
    let properties = headers(&[("x-acemq-error", &reason), ("x-acemq-type", "order.placed")]);
    let body = format!(r#"{{"order":{number},"customer":"Customer-{number}."}}"#);
    (properties.with_message_id(format!("o-{number}").into()), body.into())
}

impl Scene {
    pub(super) async fn new(name: &str) -> Self {
        Self::with(name, |queue| queue.classic().dead_letters()).await
    }

    pub(super) async fn with(name: &str, kind: fn(Queue) -> Queue) -> Self {
        Self::on(testkit::amqp4_url(), name, kind).await
    }

    pub(super) async fn on(url: String, name: &str, kind: fn(Queue) -> Queue) -> Self {
        let queue = testkit::unique(name);
        let mq = acemq::connect(&*url).await.expect("a connection");
        mq.declare_queue(&kind(Queue::new(&*queue))).await.expect("the queues");
        let dlq = format!("{queue}.dlq");
        let page = format!("/dead-letters/{}", utf8_percent_encode(&dlq, NON_ALPHANUMERIC));
        Self { mq, url, queue, dlq, page }
    }

    /// Publishes with an independent client, which may set the library's own headers.
    pub(super) async fn fail(&self, letters: impl IntoIterator<Item = Letter>) {
        let mut expected = self.ready(&self.dlq).await;
        let connection = Connection::connect(&self.url, ConnectionProperties::default()).await;
        let connection = connection.expect("a connection");
        let channel = connection.create_channel().await.expect("a channel");
        for (properties, body) in letters {
            let to = self.dlq.as_str().into();
            let sent = channel.basic_publish("".into(), to, Default::default(), &body, properties);
            drop(sent.await.expect("sent"));
            expected += 1;
        }
        self.holds(&self.dlq, expected).await;
        connection.close(200, "OK".into()).await.expect("closed");
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = running::command(arguments);
        command.arg(&self.queue).env("ACEMQ_URL", &self.url);
        command
    }

    /// Starts a console and waits for its snapshot.
    pub(super) async fn console(&self, arguments: &[&str]) -> Console {
        let console = Console::start(&mut self.command(arguments)).await;
        console.until(&self.page, "Snapshot of").await;
        console.until(&self.page, "Read queue").await;
        console
    }

    pub(super) async fn ready(&self, queue: &str) -> u64 {
        self.mq.inspect_queue(queue).await.expect("an answer").expect("the queue").messages
    }

    pub(super) async fn holds(&self, queue: &str, count: u64) {
        let what = format!("{queue} holds {count} messages");
        testkit::eventually(&what, PATIENCE, async || self.ready(queue).await == count).await;
    }

    pub(super) async fn messages(&self, queue: &str) -> Vec<QueuedMessage> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.mq.peek(queue).allow_requeue().limit(u64::MAX).messages().await {
                // A console is still reading the queue.
                Err(error)
                    if error.kind() == ErrorKind::Incomplete && Instant::now() < deadline => {}
                messages => return messages.expect("the messages"),
            }
        }
    }

    pub(super) async fn ids(&self, queue: &str) -> Vec<String> {
        self.messages(queue).await.iter().map(|message| message.id().to_owned()).collect()
    }

    pub(super) async fn close(self) {
        for suffix in ["", ".dlq", ".parked"] {
            self.mq.delete_queue(&format!("{}{suffix}", self.queue)).await.expect("deleted");
        }
        self.mq.close().await.expect("closed");
    }
}
