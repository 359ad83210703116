//! Whether a queue's consumers make progress, from the broker's recent statistics.

use std::time::Duration;

use serde::Deserialize;

use super::Management;
use crate::error::Result;

/// The broker's default sampling interval, in seconds.
const INTERVAL: &str = "5";

#[derive(Deserialize)]
struct History {
    #[serde(default)]
    messages_unacknowledged_details: Series,
    /// Missing if the broker collects no rates.
    message_stats: Option<Totals>,
}

#[derive(Deserialize)]
struct Totals {
    #[serde(default)]
    ack_details: Series,
}

#[derive(Default, Deserialize)]
struct Series {
    #[serde(default)]
    samples: Vec<Sample>,
}

#[derive(PartialEq, Deserialize)]
struct Sample {
    sample: f64,
}

impl Management {
    /// Whether the queue had unacknowledged messages during the whole `period`, and no message was
    /// acknowledged. `false` without statistics. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn is_stalled(&self, queue: &str, period: Duration) -> Result<bool> {
        let (operation, age) = (format!("read the history of queue {queue:?}"), period.as_secs());
        let age = &*age.to_string();
        let query = [
            ("lengths_age", age),
            ("lengths_incr", INTERVAL),
            ("msg_rates_age", age),
            ("msg_rates_incr", INTERVAL),
        ];
        let history = self.http.find(&operation, &["queues", &self.vhost, queue], &query).await?;
        let Some(History { messages_unacknowledged_details: held, message_stats: Some(totals) }) =
            history
        else {
            return Ok(false);
        };
        Ok(held.samples.len() > 1
            && held.samples.iter().all(|held| held.sample > 0.0)
            && totals.ack_details.samples.windows(2).all(|pair| pair[0] == pair[1]))
    }
}
