//! RustStream's services on ruststream-lapin.

mod outbox;

use std::{
    convert::Infallible,
    num::{NonZeroU16, NonZeroUsize},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use contest::{Job, Kind, Tally, measured};
use ruststream::{ConnectedBroker as _, OutgoingMessage};
use ruststream_lapin::{ConfirmsPublisher, prelude::*};

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialized)]
struct Body<'a>(&'a [u8]);

/// As JSON, since a reply of raw bytes cannot take `DirectReplyTo`.
#[derive(Clone, Outgoing, serde::Deserialize, serde::Serialize)]
struct Echo(String);

#[derive(FromRef)]
struct Consuming {
    tally: Arc<Tally>,
    wait: Duration,
}

#[tokio::main]
async fn main() -> Result<()> {
    contest::serve(work).await
}

async fn work(job: Job) -> Result<()> {
    match job.kind {
        Kind::Publish => publish(&job).await,
        Kind::Consume | Kind::Retry => consume(&job).await,
        Kind::Request => request(&job).await,
        Kind::Add => outbox::add(&job).await,
        Kind::Relay => outbox::relay(&job).await,
        other => bail!("{other:?} is not supported"),
    }
}

fn info() -> AppInfo {
    AppInfo::new("peer", "0")
}

fn broker(job: &Job) -> Result<LapinBroker> {
    Ok(LapinBroker::new(&job.broker).prefetch(NonZeroU16::try_from(job.window)?))
}

async fn send(publisher: &ConfirmsPublisher, queue: &str, body: &[u8]) -> Result<()> {
    Ok(publisher.publish(OutgoingMessage::new(queue, body), None).await?)
}

async fn publish(job: &Job) -> Result<()> {
    let broker = broker(job)?.connect().await?;
    let publisher = broker.publisher(Publish::default().confirms());
    measured(job.for_each_message(|| send(&publisher, &job.queue, job.body.as_bytes()))).await?;
    broker.shutdown().await?;
    Ok(())
}

#[subscriber(RabbitQueue::new("named by the job"))]
async fn count(
    _body: &Body<'_>,
    State(tally): State<Arc<Tally>>,
    State(wait): State<Duration>,
) -> HandlerOutcome {
    if tally.handle().await { HandlerOutcome::ack() } else { HandlerOutcome::retry_after(wait) }
}

async fn consume(job: &Job) -> Result<()> {
    let (tally, retries) = (job.tally(), job.kind == Kind::Retry);
    let state =
        Consuming { tally: Arc::clone(&tally), wait: Duration::from_millis(job.retry_millis) };
    let queue = RabbitQueue::new(&job.queue);
    let queue = if retries { queue.delay(Delay::dlx_ttl()) } else { queue };
    let workers = NonZeroUsize::try_from(usize::from(job.window))?;
    let service = RustStream::new(info())
        .on_startup(async move |()| Ok::<_, Infallible>(state))
        .with_broker(broker(job)?.declare_topology(retries), |scope| {
            scope.include(count.map_source(|_| queue).workers(workers));
        });
    let running = service.start().await?;
    tally.measure().await?;
    Ok(running.shutdown().await?)
}

#[subscriber(RabbitQueue::new("named by the job"), reply("named by the request"))]
async fn echo(request: &Echo) -> Echo {
    request.clone()
}

async fn request(job: &Job) -> Result<()> {
    let workers = NonZeroUsize::try_from(usize::from(job.window))?;
    let responder = RustStream::new(info()).with_broker(broker(job)?, |scope| {
        scope
            .include(echo.map_source(|_| RabbitQueue::new(&job.queue)).workers(workers))
            .out_reply(Publish::default().confirms())
            .transform(DirectReplyTo);
    });
    let responder = responder.start().await?;
    let broker = broker(job)?.connect().await?;
    let requester = broker.requester(Request::default().persistent(true));
    measured(async {
        for _ in 0..job.messages {
            let request = OutgoingMessage::new(&job.queue, job.body.as_bytes());
            let reply = requester.request(request, REPLY_TIMEOUT).await?;
            ensure!(reply.payload() == job.body.as_bytes(), "the reply is not the request");
        }
        Ok(())
    })
    .await?;
    responder.shutdown().await?;
    broker.shutdown().await?;
    Ok(())
}
