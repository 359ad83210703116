//! Which handlers a consumer cancels when a scripted RabbitMQ ends its subscription.

use tokio::{
    net::TcpListener,
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::timeout,
};

use super::{
    peer::{ACK, CANCEL, CLOSE_OK, CONSUME, Peer, QOS, close, deliver, method},
    *,
};
use crate::{Consumer, ConsumerBuilder, HandlerError, Message, StartConsumer, util::BoxFuture};

const INSPECT: (u16, u16) = (50, 10);

/// A started handler. Sending finishes it, and the sender is closed if the handler is cancelled.
type Job = oneshot::Sender<()>;

fn run(started: &UnboundedSender<Job>) -> BoxFuture<'static, Result<(), HandlerError>> {
    let (finish, finished) = oneshot::channel();
    started.send(finish).unwrap();
    Box::pin(async { finished.await.map_err(HandlerError::transient) })
}

/// A consumer with one handler at a time, and two deliveries.
struct Fixture {
    peer: Peer,
    channel: u16,
    jobs: UnboundedReceiver<Job>,
    _consumer: Consumer,
}

impl Fixture {
    async fn new(version: &str) -> Self {
        Self::with(version, |builder, started| builder.start(move |_| run(&started))).await
    }

    async fn with(
        version: &str,
        start: impl FnOnce(ConsumerBuilder<String>, UnboundedSender<Job>) -> StartConsumer,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mq = crate::connect_lazy(format!("amqp://{}", listener.local_addr().unwrap())).unwrap();
        let (started, jobs) = unbounded_channel();
        let start = start(mq.consumer("jobs").declare(false), started).into_future();
        let script = async {
            let mut peer = Peer::accept(&listener, version).await;
            let channel = subscribed(&mut peer).await;
            peer.say(&[deliver(channel, 1, false, 0), deliver(channel, 2, false, 0)].concat())
                .await;
            (peer, channel)
        };
        let (consumer, (peer, channel)) = tokio::join!(start, script);
        Self { peer, channel, jobs, _consumer: consumer.unwrap() }
    }

    async fn next_job(&mut self) -> Job {
        timeout(BOUND, self.jobs.recv()).await.unwrap().unwrap()
    }

    async fn cancel(&mut self) {
        self.peer.say(&method(self.channel, CANCEL, &[0, 1])).await;
    }

    async fn confirm_queue_exists(&mut self) {
        self.peer.answer(INSPECT, &[0; 9]).await;
    }
}

async fn subscribed(peer: &mut Peer) -> u16 {
    peer.answer(QOS, &[]).await;
    peer.answer(CONSUME, &[0]).await.channel
}

/// Moves tokio's clock. It stays unpaused otherwise, because the socket is real.
async fn pass_minutes(minutes: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60 * minutes)).await;
    tokio::time::resume();
    tokio::time::sleep(Duration::from_millis(10)).await;
}

#[tokio::test]
async fn timeout_of_a_prefetched_message_spares_its_handler_until_that_has_used_the_timeout() {
    let mut fixture = Fixture::new("4.3.5").await;
    let first = fixture.next_job().await;
    pass_minutes(4).await;
    first.send(()).unwrap();
    fixture.peer.hear(ACK).await;
    let mut second = fixture.next_job().await;
    pass_minutes(6).await;

    fixture.cancel().await;
    fixture.confirm_queue_exists().await;
    subscribed(&mut fixture.peer).await;
    pass_minutes(3).await;
    assert!(!second.is_closed(), "it has run for 9 of 10 minutes");
    pass_minutes(2).await;
    timeout(BOUND, second.closed()).await.unwrap();
}

#[tokio::test]
async fn channel_close_without_a_timeout_value_cancels_the_hung_handler() {
    let mut fixture = Fixture::new("4.3.5").await;
    let mut hung = fixture.next_job().await;
    pass_minutes(2).await;
    let text = "PRECONDITION_FAILED - delivery acknowledgement on channel 1 timed out. Timeout value used: -1 ms.";
    fixture.peer.say(&close(fixture.channel, 406, text)).await;
    timeout(BOUND, hung.closed()).await.unwrap();
}

#[tokio::test]
async fn cancel_for_an_unavailable_queue_spares_the_handler() {
    for (version, inspects) in [("4.2.5", false), ("4.3.5", true)] {
        let mut fixture = Fixture::new(version).await;
        let job = fixture.next_job().await;
        pass_minutes(20).await;
        fixture.cancel().await;
        if inspects {
            let channel = fixture.peer.hear(INSPECT).await.channel;
            let text = "NOT_FOUND - home node 'rabbit@a' of durable queue 'jobs' is down";
            fixture.peer.say(&close(channel, 404, text)).await;
            fixture.peer.hear(CLOSE_OK).await;
        }
        subscribed(&mut fixture.peer).await;
        pass_minutes(60).await;
        assert!(!job.is_closed(), "{version}");
    }
}

#[tokio::test]
async fn consumer_timeout_redeliveries_run_unbatched() {
    let mut fixture = Fixture::with("4.3.5", |builder, started| {
        builder.batch(2, BOUND).start(move |_: Vec<Message<String>>| run(&started))
    })
    .await;
    let mut batch = fixture.next_job().await;
    pass_minutes(10).await;
    fixture.cancel().await;
    fixture.confirm_queue_exists().await;
    let channel = subscribed(&mut fixture.peer).await;
    timeout(BOUND, batch.closed()).await.unwrap();

    fixture.peer.say(&[deliver(channel, 1, true, 0), deliver(channel, 2, true, 0)].concat()).await;
    for _ in 0..2 {
        fixture.next_job().await.send(()).unwrap();
        fixture.peer.hear(ACK).await;
    }
}
