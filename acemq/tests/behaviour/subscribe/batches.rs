//! Subscriptions whose handlers take batches.

use super::*;

const WAIT: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct Viewed(u32);

impl Event for Viewed {
    const EXCHANGE: &str = "site";
    const TYPE: &str = "page.viewed";
}

/// The numbers of each call. 13 always fails.
type Calls = Log<Vec<u32>>;

fn log(calls: &Calls, numbers: Vec<u32>) -> Handled {
    let fails = numbers.contains(&13);
    calls.lock().unwrap().push(numbers);
    if fails { Err("unlucky".into()) } else { Ok(()) }
}

async fn changed(calls: Calls, batch: Vec<Message<Changed>>) -> Handled {
    log(&calls, batch.iter().map(|event| event.payload().1).collect())
}

async fn viewed(calls: Calls, batch: Vec<Message<Viewed>>) -> Handled {
    log(&calls, batch.iter().map(|event| event.payload().0).collect())
}

#[tokio::test(start_paused = true)]
async fn each_handler_gets_its_events_of_a_batch_in_order() {
    let (broker, mq) = client().await;
    let calls = Calls::default();
    let router = Router::with_state(Arc::clone(&calls)).on_event(changed).on_event(viewed);
    let _consumer = mq.subscribe("analytics", router).batch(6, HOUR).await.unwrap();
    for number in 1..=3 {
        mq.send(&Changed('a', number)).await.unwrap();
        mq.send(&Viewed(100 + number)).await.unwrap();
    }
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(*calls.lock().unwrap(), [[1, 2, 3], [101, 102, 103]]);
}

#[tokio::test(start_paused = true)]
async fn only_the_failing_event_gets_the_preset_retries_and_its_last_call() {
    let (broker, mq) = client().await;
    let (calls, failures) = (Calls::default(), Log::default());
    let router = Router::with_state(Arc::clone(&calls)).on_event(changed);
    let on_dead_letter = Router::with_state(Arc::clone(&failures)).on_event(record);
    let subscribe = mq.subscribe("analytics", router).on_dead_letter(on_dead_letter);
    let consumer = subscribe.batch(3, SOON).await.unwrap();
    for number in 12..=14 {
        mq.send(&Changed('a', number)).await.unwrap();
    }
    broker.wait_until_idle(HOUR).await.unwrap();
    let calls = calls.lock().unwrap().clone();
    assert_eq!(calls[..4], [vec![12, 13, 14], vec![12], vec![13], vec![14]]);
    assert_eq!(calls[4..], vec![vec![13]; 9]);
    assert_eq!(*failures.lock().unwrap(), [Changed('a', 13)]);
    assert_eq!(consumer.counters().acknowledged, 2);
}

#[tokio::test(start_paused = true)]
async fn ordered_batch_has_one_event_for_each_key() {
    let (broker, mq) = client().await;
    let calls = Calls::default();
    let router = Router::with_state(Arc::clone(&calls)).on_event(changed);
    let consumer = mq.subscribe("analytics", router).ordered().batch(10, WAIT).await.unwrap();
    consumer.pause().await.unwrap();
    for event in [Changed('a', 1), Changed('b', 2), Changed('c', 3), Changed('a', 4)] {
        mq.send(&event).await.unwrap();
    }
    consumer.resume().await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(*calls.lock().unwrap(), [vec![1, 2, 3], vec![4]]);
}

#[tokio::test]
async fn handlers_that_do_not_match_the_batch_option_are_refused() {
    let (broker, mq) = client().await;
    let batches = || Router::with_state(Calls::default()).on_event(viewed);
    let without_option = mq.subscribe("analytics", batches()).await.unwrap_err();
    let mixed = mq.subscribe("analytics", batches().on_event(accept)).batch(10, WAIT);
    for (error, fix) in [(without_option, ".batch("), (mixed.await.unwrap_err(), "Vec<Message<T>>")]
    {
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(fix), "{error}");
    }
    assert!(broker.queues().is_empty());
}
