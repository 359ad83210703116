//! `acemq console`, over HTTP and in a browser.

mod access;
mod acting;
mod avro;
mod broadcast;
mod browser;
mod causes;
mod editing;
mod failures;
mod finding;
mod forms;
mod freshness;
mod http;
mod management;
mod named;
mod ordered;
mod outcomes;
mod proxy;
mod quorum;
pub(crate) mod reading;
mod retries;
mod running;
mod saga_advice;
mod saga_cancel;
mod saga_counts;
mod saga_halt;
mod saga_history;
mod scene;
mod services;
mod slow;
mod stranded;
mod trace;
mod unanswered;
mod webdriver;

use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
