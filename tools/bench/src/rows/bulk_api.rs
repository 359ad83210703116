//! The requests of a batch handler to a bulk API that throttles, and rejects single items.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use acemq::{
    Message,
    consume::{RateLimit, Router},
    topology::names::delay_queues,
};
use anyhow::Result;
use tokio::time::sleep;

use crate::{
    bench::{Bench, delete_with_dead_letters, queue_name, wait_for_depth},
    figures::figure,
    finding::Finding,
    pairs::Side,
    row::Row,
};

const ABOUT: &str = "the requests of a batch handler that snoozes, pauses its rate limit and names \
    the failed items, against one that sleeps after a 429 and drops those items; the API allows 5 \
    requests a second and rejects 1 % of the items";

const WINDOW: Duration = Duration::from_secs(1);
const REQUESTS_PER_WINDOW: u32 = 5;

pub(super) fn rows() -> Vec<Row> {
    vec![Row::new("batch/bulk-api", ABOUT, run).messages(2_000)]
}

#[derive(Default)]
struct Api {
    requests: u32,
    /// Its start, and the requests that it has accepted.
    window: Option<(Instant, u32)>,
    seen: HashSet<usize>,
}

type SharedApi = Arc<Mutex<Api>>;

fn with<T>(api: &SharedApi, call: impl FnOnce(&mut Api) -> T) -> T {
    call(&mut api.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Api {
    /// Returns the positions of the rejected items, or `None` for a 429.
    fn bulk(&mut self, batch: &[Message<usize>]) -> Option<Vec<usize>> {
        self.requests += 1;
        self.window.take_if(|(start, _)| start.elapsed() >= WINDOW);
        let (_, accepted) = self.window.get_or_insert_with(|| (Instant::now(), 0));
        if *accepted == REQUESTS_PER_WINDOW {
            return None;
        }
        *accepted += 1;
        self.seen.extend(batch.iter().map(Message::payload));
        Some((0..batch.len()).filter(|at| batch[*at].payload().is_multiple_of(100)).collect())
    }
}

async fn update(
    (api, limit, side): (SharedApi, RateLimit, Side),
    batch: Vec<Message<usize>>,
) -> Result<()> {
    if side == Side::Reference {
        while with(&api, |api| api.bulk(&batch)).is_none() {
            sleep(WINDOW).await;
        }
        return Ok(());
    }
    limit.acquire_within(Duration::from_secs(10)).await?;
    let Some(rejected) = with(&api, |api| api.bulk(&batch)) else {
        limit.pause(WINDOW).await?;
        return Err(acemq::snooze(WINDOW).into());
    };
    let failures = rejected.iter().map(|at| (*at, acemq::fatal("rejected")));
    if rejected.is_empty() { Ok(()) } else { Err(acemq::failed_items(failures).into()) }
}

async fn run(bench: &Bench) -> Result<Vec<Finding>> {
    let mut ratios = Vec::new();
    for _ in 0..bench.rounds {
        ratios.push(requests(bench, Side::Acemq).await? / requests(bench, Side::Reference).await?);
    }
    Ok(vec![figure("requests against the reference's", "×", Some(1.5)).of(ratios)?])
}

async fn requests(bench: &Bench, side: Side) -> Result<f64> {
    let (Bench { mq, messages, .. }, queue, api) = (bench, queue_name(), SharedApi::default());
    // The limit is far above the API's, so that both sides are throttled.
    let state = (Arc::clone(&api), RateLimit::per_second(100), side);
    let subscription = mq.subscribe(&queue, Router::with_state(state).on(&queue, update));
    let consumer = subscription.batch(100, Duration::from_millis(100)).await?;
    consumer.pause().await?;
    mq.publisher::<usize>("", &queue).send_all(&Vec::from_iter(0..*messages)).await?;
    consumer.resume().await?;
    // The row's timeout bounds this wait.
    while with(&api, |api| api.seen.len()) < *messages {
        sleep(Duration::from_millis(50)).await;
    }
    consumer.close().await?;
    let dead_letters = if side == Side::Acemq { messages.div_ceil(100) } else { 0 };
    wait_for_depth(mq, &format!("{queue}.dlq"), dead_letters).await?;
    for delay in [WINDOW, Duration::from_mins(2)] {
        mq.delete_queue(&delay_queues(&queue, delay)[0]).await?;
    }
    delete_with_dead_letters(mq, &queue).await?;
    Ok(with(&api, |api| api.requests).into())
}
