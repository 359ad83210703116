//! A customer's endpoint, which records its calls. Each event is a number.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use axum::{
    Json, Router,
    http::{StatusCode, header::RETRY_AFTER},
    response::IntoResponse as _,
    routing::post,
};
use tokio::{net::TcpListener, sync::oneshot, time::sleep};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Answer {
    Accept,
    Fail,
    /// 429, with a `Retry-After` of this many seconds.
    Throttle(u32),
}

pub(super) struct Call {
    pub(super) event: usize,
    pub(super) at: Instant,
    pub(super) answer: Answer,
}

/// Chooses the answer to an event, given the earlier calls.
pub(super) type Rule = fn(usize, &[Call]) -> Answer;

pub(super) const HEALTHY: Rule = |_, _| Answer::Accept;
pub(super) const DEAD: Rule = |_, _| Answer::Fail;
pub(super) const FIVE_A_SECOND: Rule = |_, calls| {
    let recent = calls.iter().rev().take_while(|call| call.at.elapsed() < Duration::from_secs(1));
    match recent.filter(|call| call.answer == Answer::Accept).count() {
        ..5 => Answer::Accept,
        _ => Answer::Throttle(1),
    }
};

pub(super) struct Record {
    pub(super) rule: Rule,
    pub(super) calls: Vec<Call>,
    pub(super) in_flight: usize,
    pub(super) most_in_flight: usize,
    /// The calls whose caller hung up before the answer.
    pub(super) abandoned: usize,
}

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) url: String,
    record: Arc<Mutex<Record>>,
}

impl Endpoint {
    /// Each call takes `delay`.
    pub(super) async fn start(delay: Duration, rule: Rule) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/hook", listener.local_addr().expect("its address"));
        let record =
            Record { rule, calls: Vec::new(), in_flight: 0, most_in_flight: 0, abandoned: 0 };
        let endpoint = Self { url, record: Arc::new(Mutex::new(record)) };
        let served = endpoint.clone();
        let hook = async move |Json(event): Json<usize>| {
            // Like most servers, it finishes its work even if the caller hangs up.
            let (reply, answer) = oneshot::channel();
            tokio::spawn(served.clone().work(event, delay, reply));
            match answer.await.expect("an answer") {
                Answer::Accept => StatusCode::OK.into_response(),
                Answer::Fail => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
                Answer::Throttle(seconds) => {
                    let header = [(RETRY_AFTER, seconds.to_string())];
                    (StatusCode::TOO_MANY_REQUESTS, header).into_response()
                }
            }
        };
        tokio::spawn(axum::serve(listener, Router::new().route("/hook", post(hook))).into_future());
        endpoint
    }

    async fn work(self, event: usize, delay: Duration, reply: oneshot::Sender<Answer>) {
        let answer = {
            let mut record = self.record();
            let answer = (record.rule)(event, &record.calls);
            record.calls.push(Call { event, at: Instant::now(), answer });
            record.in_flight += 1;
            record.most_in_flight = record.most_in_flight.max(record.in_flight);
            answer
        };
        sleep(delay).await;
        let mut record = self.record();
        record.in_flight -= 1;
        record.abandoned += usize::from(reply.send(answer).is_err());
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("the record")
    }

    /// The event of each call, in order of arrival.
    pub(super) fn called(&self) -> Vec<usize> {
        self.record().calls.iter().map(|call| call.event).collect()
    }

    /// The events that it has accepted, sorted and without repeats.
    pub(super) fn accepted(&self) -> Vec<usize> {
        let record = self.record();
        let accepted = record.calls.iter().filter(|call| call.answer == Answer::Accept);
        Vec::from_iter(accepted.map(|call| call.event).collect::<BTreeSet<_>>())
    }
}
