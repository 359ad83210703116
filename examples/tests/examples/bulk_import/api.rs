//! The metered API, which records its calls.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use axum::{
    Router,
    http::{StatusCode, header::RETRY_AFTER},
    response::IntoResponse as _,
    routing::post,
};
use tokio::{net::TcpListener, time::sleep};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Answer {
    /// The embedding is the text in brackets.
    Embed,
    Refuse,
    Fail,
    Hang,
    /// 429, with a `Retry-After` of this many seconds.
    Throttle(u32),
}

pub(super) struct Call {
    pub(super) text: String,
    pub(super) at: Instant,
    pub(super) answer: Answer,
}

/// Chooses the answer to a text, given the earlier calls.
pub(super) type Rule = fn(&str, &[Call]) -> Answer;

pub(super) const HEALTHY: Rule = |_, _| Answer::Embed;

pub(super) struct Api {
    pub(super) address: String,
    calls: Arc<Mutex<Vec<Call>>>,
}

impl Api {
    /// Each call takes `delay`.
    pub(super) async fn start(delay: Duration, rule: Rule) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("its address").to_string();
        let api = Self { address, calls: Arc::default() };
        let calls = Arc::clone(&api.calls);
        let embed = async move |text: String| {
            let answer = {
                let mut calls = calls.lock().expect("the calls");
                let answer = rule(&text, &calls);
                calls.push(Call { text: text.clone(), at: Instant::now(), answer });
                answer
            };
            sleep(delay).await;
            match answer {
                Answer::Embed => format!("[{text}]").into_response(),
                Answer::Refuse => StatusCode::UNPROCESSABLE_ENTITY.into_response(),
                Answer::Fail => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
                Answer::Hang => std::future::pending().await,
                Answer::Throttle(seconds) => {
                    let header = [(RETRY_AFTER, seconds.to_string())];
                    (StatusCode::TOO_MANY_REQUESTS, header).into_response()
                }
            }
        };
        let routes = Router::new().route("/embeddings", post(embed));
        tokio::spawn(axum::serve(listener, routes).into_future());
        api
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Vec<Call>> {
        self.calls.lock().expect("the calls")
    }

    /// The number of calls whose text starts with `prefix`.
    pub(super) fn count(&self, prefix: &str) -> usize {
        self.calls().iter().filter(|call| call.text.starts_with(prefix)).count()
    }
}
