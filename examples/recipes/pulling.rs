// Deliveries to take in a loop and settle later, as with lapin's consumer.

use std::time::Duration;

use acemq::{Client, Consumer, Message, OnFailure, RawBytes};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

/// Settles one message. Dropping it delivers the message again.
pub(crate) struct Acker(oneshot::Sender<anyhow::Result<()>>);

impl Acker {
    pub(crate) fn ack(self) {
        let _ = self.0.send(Ok(()));
    }

    pub(crate) fn reject(self) {
        let _ = self.0.send(Err(acemq::fatal("rejected").into()));
    }
}

pub(crate) type Deliveries = mpsc::Receiver<(Message<Bytes>, Acker)>;

async fn forward(
    out: mpsc::Sender<(Message<Bytes>, Acker)>,
    message: Message<Bytes>,
) -> anyhow::Result<()> {
    let (acker, verdict) = oneshot::channel();
    out.reserve().await?.send((message, Acker(acker)));
    verdict.await?
}

pub(crate) async fn deliveries(
    mq: &Client,
    queue: &str,
    prefetch: u16,
) -> acemq::Result<(Consumer, Deliveries)> {
    let (out, deliveries) = mpsc::channel(prefetch.into());
    let consumer =
        mq.consumer(queue).codec(RawBytes::any()).prefetch(prefetch).concurrency(prefetch.into());
    let consumer = consumer.reject_failures(OnFailure::retry_forever(Duration::from_secs(1)));
    Ok((consumer.with_state(out).start(forward).await?, deliveries))
}
