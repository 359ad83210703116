//! Whether a queue and its consumers make progress, from the broker's recent statistics.

use std::time::Duration;

use serde::Deserialize;

use super::{Management, json};
use crate::error::Result;

/// The broker's default sampling interval, in seconds.
const INTERVAL: &str = "5";

#[derive(Deserialize)]
struct History {
    #[serde(default)]
    messages_unacknowledged_details: Series,
    #[serde(default)]
    messages_details: Series,
    #[serde(default)]
    messages_ready_details: Series,
    /// Missing if the broker collects no rates, or has counted nothing for the queue.
    message_stats: Option<Totals>,
    consumer_details: Option<Vec<ConsumerDetails>>,
}

#[derive(Deserialize)]
struct ConsumerDetails {
    #[serde(default)]
    active: bool,
    /// Empty if the broker knows of no such channel.
    #[serde(default)]
    channel_details: serde_json::Value,
    #[serde(default, deserialize_with = "json::number")]
    prefetch_count: Option<u64>,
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

#[derive(Deserialize)]
struct Sample {
    #[serde(default)]
    timestamp: u64,
    sample: f64,
}

impl Series {
    fn is_never_zero(&self) -> bool {
        self.samples.len() > 1 && self.samples.iter().all(|count| count.sample > 0.0)
    }

    fn is_constant(&self) -> bool {
        self.samples.windows(2).all(|pair| pair[0].sample == pair[1].sample)
    }

    fn at(&self, timestamp: u64) -> Option<f64> {
        self.samples.iter().find(|it| it.timestamp == timestamp).map(|it| it.sample)
    }
}

impl ConsumerDetails {
    fn has_channel(&self) -> bool {
        self.channel_details.get("name").is_some()
    }

    /// AMQP 1.0 has neither channels nor a prefetch, and the broker does not count its
    /// acknowledgements. A dead consumer without a prefetch looks the same, but only until the
    /// broker's statistics drop it.
    fn receives_over_amqp_1_0(&self) -> bool {
        self.active && !self.has_channel() && self.prefetch_count == Some(0)
    }

    fn receives(&self) -> bool {
        (self.active && self.has_channel()) || self.receives_over_amqp_1_0()
    }
}

impl Management {
    /// Whether the queue had unacknowledged messages during the whole `period`, and no message was
    /// acknowledged. `false` without statistics. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn is_stalled(&self, queue: &str, period: Duration) -> Result<bool> {
        let Some(history) = self.history(queue, period).await? else { return Ok(false) };
        let consumers = history.consumer_details.unwrap_or_default();
        Ok(history.messages_unacknowledged_details.is_never_zero()
            && !consumers.iter().any(ConsumerDetails::receives_over_amqp_1_0)
            && history.message_stats.is_some_and(|totals| totals.ack_details.is_constant()))
    }

    /// Whether the queue had messages during the whole `period`, none was acknowledged, and no active
    /// consumer is connected. `false` without statistics. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn lacks_live_consumer(&self, queue: &str, period: Duration) -> Result<bool> {
        let Some(history) = self.history(queue, period).await? else { return Ok(false) };
        let Some(consumers) = history.consumer_details else { return Ok(false) };
        Ok(history.messages_details.is_never_zero()
            && history.message_stats.is_none_or(|totals| totals.ack_details.is_constant())
            && !consumers.iter().any(ConsumerDetails::receives))
    }

    /// Whether a quorum queue held dead letters during the whole `period`, and their number never fell.
    /// `false` without statistics. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn keeps_dead_letters(&self, queue: &str, period: Duration) -> Result<bool> {
        let Some(history) = self.history(queue, period).await? else { return Ok(false) };
        // They count towards the total, but are neither ready nor unacknowledged.
        let held = history.messages_details.samples.iter().map(|&Sample { timestamp, sample }| {
            let ready = history.messages_ready_details.at(timestamp)?;
            let unacknowledged = history.messages_unacknowledged_details.at(timestamp)?;
            Some(Sample { timestamp, sample: sample - ready - unacknowledged })
        });
        let mut held = Series { samples: held.flatten().collect() };
        held.samples.sort_by_key(|it| it.timestamp);
        Ok(held.is_never_zero() && held.samples.is_sorted_by_key(|it| it.sample))
    }

    async fn history(&self, queue: &str, period: Duration) -> Result<Option<History>> {
        let operation = format!("read the history of queue {queue:?}");
        let age = &*period.as_secs().to_string();
        let query = [
            ("lengths_age", age),
            ("lengths_incr", INTERVAL),
            ("msg_rates_age", age),
            ("msg_rates_incr", INTERVAL),
        ];
        self.http.find(&operation, &["queues", &self.vhost, queue], &query).await
    }
}
