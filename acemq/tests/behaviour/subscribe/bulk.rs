//! Batch handlers that call a bulk API, which throttles requests and rejects single items.

use acemq::{
    MarkedError, consume::RateLimit, failed_items, fatal, idempotency::MemoryIdempotencyStore,
    retry_after, snooze,
};
use anyhow::Context as _;

use super::*;

const WAIT: Duration = Duration::from_millis(20);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Default,
    Inbox,
    Ordered,
    Partitioned,
}

const KINDS: [Kind; 4] = [Kind::Default, Kind::Inbox, Kind::Ordered, Kind::Partitioned];

/// The numbers and time of each request.
type Requests = Log<(Vec<u32>, Instant)>;

struct Index {
    broker: MemoryBroker,
    requests: Requests,
    _running: (Client, Box<dyn Send>),
}

impl Index {
    /// Starts a subscription, and sends it `count` events with different keys. `answer` also gets the
    /// number of earlier requests.
    async fn start(
        kind: Kind,
        count: u32,
        answer: impl Fn(&[u32], usize) -> Result<(), MarkedError> + Send + Sync + 'static,
    ) -> Self {
        let (broker, mq) = client().await;
        let requests = Requests::default();
        let log = Arc::clone(&requests);
        let handle = move |batch: Vec<Message<Changed>>| {
            let numbers = Vec::from_iter(batch.iter().map(|event| event.payload().1));
            let mut log = log.lock().unwrap();
            let answered = answer(&numbers, log.len());
            log.push((numbers, Instant::now()));
            std::future::ready(answered.context("the index has answered"))
        };
        let subscribe = mq.subscribe("index", Router::new().on_event(handle));
        let consumer: Box<dyn Send> = match kind {
            Kind::Default => Box::new(subscribe.batch(100, WAIT).await.unwrap()),
            Kind::Inbox => {
                let subscribe =
                    subscribe.consumer(|it| it.idempotent(MemoryIdempotencyStore::new()));
                Box::new(subscribe.batch(100, WAIT).await.unwrap())
            }
            Kind::Ordered => Box::new(subscribe.ordered().batch(100, WAIT).await.unwrap()),
            Kind::Partitioned => Box::new(subscribe.partitions(1).batch(100, WAIT).await.unwrap()),
        };
        for number in 0..count {
            let key = char::from_u32(0x100 + number).unwrap();
            mq.send(&Changed(key, number)).await.unwrap();
        }
        sleep(24 * HOUR).await;
        Self { broker, requests, _running: (mq, consumer) }
    }

    fn requests(&self) -> Vec<(Vec<u32>, Instant)> {
        self.requests.lock().unwrap().clone()
    }

    fn sizes(&self) -> Vec<usize> {
        self.requests().iter().map(|(numbers, _)| numbers.len()).collect()
    }

    /// The times of the requests that had this number.
    fn times(&self, number: u32) -> Vec<Instant> {
        let requests = self.requests().into_iter();
        requests.filter(|(numbers, _)| numbers.contains(&number)).map(|(_, time)| time).collect()
    }

    /// The number and reason of each dead letter. No other message may be left.
    fn dead_letters(&self) -> Vec<(u32, String)> {
        let mut letters = Vec::new();
        for queue in self.broker.queues() {
            for message in self.broker.queue(&queue.name).unwrap() {
                assert!(queue.name.ends_with(".dlq"), "a message is left in {}", queue.name);
                let event: Changed = serde_json::from_slice(message.body()).unwrap();
                letters.push((event.1, message.envelope().error().unwrap_or_default().to_owned()));
            }
        }
        letters.sort();
        letters
    }
}

/// Names each number that `error` has an error for.
fn name(numbers: &[u32], error: impl Fn(u32) -> Option<HandlerError>) -> Result<(), MarkedError> {
    let named = numbers.iter().enumerate().filter_map(|(index, it)| Some((index, error(*it)?)));
    let named = Vec::from_iter(named);
    if named.is_empty() { Ok(()) } else { Err(failed_items(named)) }
}

// promise: RT-12
#[tokio::test(start_paused = true)]
async fn snooze_delays_the_whole_batch_which_then_runs_as_one() {
    for kind in KINDS {
        for delay in [SECOND, 3 * SECOND, 10 * SECOND] {
            let answer = move |_: &[u32], earlier| (earlier >= 3).ok_or_else(|| snooze(delay));
            let index = Index::start(kind, 100, answer).await;
            assert_eq!(index.sizes(), [100; 4], "{kind:?}, {delay:?}");
            assert!(index.times(0).is_sorted_by(|one, next| *one + delay <= *next), "{kind:?}");
            assert_eq!(index.dead_letters(), []);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn snooze_of_a_rate_limit_delays_the_whole_batch() {
    let (broker, mq) = client().await;
    let sizes = Log::default();
    let handle = async |(limit, sizes): (RateLimit, Log<usize>), batch: Vec<Message<Changed>>| {
        limit.acquire_within(Duration::ZERO).await?;
        sizes.lock().unwrap().push(batch.len());
        anyhow::Ok(())
    };
    let router = Router::with_state((RateLimit::per_second(1), Arc::clone(&sizes)));
    let _consumer = mq.subscribe("index", router.on_event(handle)).batch(10, WAIT).await.unwrap();
    for number in 0..20 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    broker.wait_until_idle(HOUR).await.unwrap();
    assert_eq!(*sizes.lock().unwrap(), [10, 10]);
}

// promise: RT-9
#[tokio::test(start_paused = true)]
async fn retry_after_of_a_long_outage_is_kept_and_uses_no_attempt() {
    for kind in KINDS {
        let answer = |_: &[u32], earlier| (earlier >= 30).ok_or_else(|| retry_after(SECOND, "429"));
        let index = Index::start(kind, 100, answer).await;
        assert_eq!(index.sizes(), [100; 31], "{kind:?}");
        assert!(index.times(0).is_sorted_by(|one, next| *one + SECOND <= *next));
        assert_eq!(index.dead_letters(), [], "{kind:?}");
    }
}

// promise: RT-9
#[tokio::test(start_paused = true)]
async fn named_messages_get_their_own_verdicts_and_the_others_are_acknowledged() {
    for kind in KINDS {
        let answer = |numbers: &[u32], earlier| {
            name(numbers, |number| match number {
                3 | 70 => Some(fatal(format!("{number} has no name")).into()),
                20 if earlier == 0 => Some("a shard is busy".into()),
                30 if earlier == 0 => Some(snooze(HOUR).into()),
                _ => None,
            })
        };
        let index = Index::start(kind, 100, answer).await;
        assert_eq!(index.sizes(), [100, 1, 1], "{kind:?}");
        assert_eq!(index.times(20).len(), 2);
        assert!(matches!(index.times(30)[..], [first, second] if first + HOUR <= second));
        let letters = index.dead_letters();
        assert_eq!(Vec::from_iter(letters.iter().map(|it| it.0)), [3, 70], "{kind:?}");
        for (number, reason) in &letters {
            assert_eq!(*reason, format!("the handler rejected it: {number} has no name"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn named_message_gets_the_attempts_of_one_that_runs_alone() {
    let answer = |numbers: &[u32], _| {
        name(numbers, |it| (it == 3).then(|| retry_after(SECOND, "busy").into()))
    };
    let index = Index::start(Kind::Inbox, 5, answer).await;
    assert_eq!(index.sizes(), [5, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
    assert_eq!(index.dead_letters(), [(3, "exhausted 10 attempts: busy".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn invalid_indexes_are_an_error_and_acknowledge_nothing() {
    let cases: [(&[usize], _); 3] = [
        (&[0, 2], "names index 2, but the batch has a length of 1"),
        (&[0, 0], "names index 0 twice"),
        (&[], "names no message"),
    ];
    for (indexes, fault) in cases {
        let answer = |_: &[u32], _| Err(failed_items(indexes.iter().map(|it| (*it, fatal("no")))));
        let letters = Index::start(Kind::Inbox, 2, answer).await.dead_letters();
        assert_eq!(letters.len(), 2);
        assert!(letters.iter().all(|(_, reason)| reason.contains(fault)), "{letters:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn named_message_holds_up_only_its_key() {
    let (broker, mq) = client().await;
    let calls = Log::default();
    let handle = async |calls: Log<Vec<u32>>, batch: Vec<Message<Changed>>| {
        let numbers = Vec::from_iter(batch.iter().map(|event| event.payload().1));
        let mut calls = calls.lock().unwrap();
        calls.push(numbers.clone());
        name(&numbers, |number| (number == 1 && calls.len() == 1).then(|| "busy".into()))
    };
    let router = Router::with_state(Arc::clone(&calls)).on_event(handle);
    let consumer = mq.subscribe("index", router).ordered().batch(10, WAIT).await.unwrap();
    consumer.pause().await.unwrap();
    for event in [Changed('a', 1), Changed('b', 2), Changed('a', 3), Changed('b', 4)] {
        mq.send(&event).await.unwrap();
    }
    consumer.resume().await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(*calls.lock().unwrap(), [vec![1, 2], vec![4], vec![1], vec![3]]);
}

#[tokio::test(start_paused = true)]
async fn each_handler_of_a_router_names_messages_by_its_own_indexes() {
    let (broker, mq) = client().await;
    let reject_second = async |batch: Vec<Message<u32>>| {
        Err::<(), _>(failed_items([(1, fatal(batch[1].payload().to_string()))]))
    };
    let router = Router::new().on("odd", reject_second).on("even", reject_second);
    let consumer = mq.subscribe("index", router).batch(6, HOUR).await.unwrap();
    for number in 1..=6 {
        let send = mq.send_to_queue("index", &number);
        send.message_type(if number % 2 == 0 { "even" } else { "odd" }).await.unwrap();
    }
    broker.wait_until_idle(SOON).await.unwrap();
    let letters = broker.queue("index.dlq").unwrap();
    let letters =
        letters.iter().map(|it| (it.body().to_vec(), it.envelope().error().unwrap().to_owned()));
    let expected = [(b"3", "the handler rejected it: 3"), (b"4", "the handler rejected it: 4")];
    assert_eq!(
        Vec::from_iter(letters),
        expected.map(|(body, reason)| (body.to_vec(), reason.to_owned()))
    );
    assert_eq!(consumer.counters().acknowledged, 4);
}
