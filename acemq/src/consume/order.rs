//! Ordering keys and the failure policy of ordered consumers.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use super::Destination;
use super::handle::panic_text;
use crate::{envelope::HeaderValue, retry::RetryPolicy, transport::Delivery};

/// The failure policy of an ordered consumer: retry in place, skip or stop.
///
/// Ordered consumers cannot use a [`RetryPolicy`](crate::RetryPolicy), whose retries go to the tail
/// of the queue. For streams, see
/// [`StreamConsumerBuilder::on_failure`](crate::StreamConsumerBuilder::on_failure).
///
/// ```
/// use std::time::Duration;
/// use acemq::OnFailure;
///
/// let stops_at_once = OnFailure::stop(); // the default
/// let three_attempts = OnFailure::retry_in_place(3, Duration::from_secs(1)); // and then stops
/// let and_then_skips = OnFailure::retry_in_place(3, Duration::from_secs(1)).then_skip();
/// # let _ = (stops_at_once, three_attempts, and_then_skips);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass this to a consumer's `on_failure`"]
pub struct OnFailure {
    pub(crate) attempts: u32,
    pub(crate) delay: Duration,
    pub(crate) then: Then,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    Skip,
    Stop,
}

impl OnFailure {
    /// Halts the key or partition after one failed attempt, until it is resumed.
    pub const fn stop() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, then: Then::Stop }
    }

    /// Dead-letters the message after one failed attempt and continues with the next.
    pub const fn skip() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, then: Then::Skip }
    }

    /// Makes up to `attempts` attempts in total, `delay` apart, then halts. Meanwhile the message
    /// blocks its key and occupies one concurrency slot.
    pub const fn retry_in_place(attempts: u32, delay: Duration) -> Self {
        Self { attempts, delay, then: Then::Stop }
    }

    /// Skips the message after the last attempt, instead of stopping.
    pub const fn then_skip(mut self) -> Self {
        self.then = Then::Skip;
        self
    }
}

impl Default for OnFailure {
    /// [`OnFailure::stop`].
    fn default() -> Self {
        Self::stop()
    }
}

/// An ordering key that halted after a failure. Returned by
/// [`Consumer::halted`](super::Consumer::halted).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HaltedKey {
    /// The key.
    pub key: String,
    /// The id of the failed message.
    pub message_id: String,
    /// The number of attempts made.
    pub attempts: u32,
    /// The error of the last attempt.
    pub reason: String,
    /// The number of messages held for the key, including the failed one.
    pub held: usize,
}

/// How one consumer keeps order.
#[derive(Clone, Debug)]
pub(super) struct Order {
    pub(super) by: OrderedBy,
    pub(super) on_failure: OnFailure,
}

/// What is wrong with settings that cannot go together.
pub(super) fn fault(
    ordered_by: Option<&OrderedBy>,
    on_failure: Option<OnFailure>,
    policy: &RetryPolicy,
) -> Option<&'static str> {
    match (ordered_by, on_failure) {
        (None, Some(_)) => Some(
            "`on_failure` requires ordering; add an option such as `ordered_by_header`, or use a \
             retry policy",
        ),
        (Some(_), _) if policy.max_attempts() > 1 => Some(
            "an ordered consumer cannot have a retry policy, because retries would reorder \
             messages; use `on_failure` instead",
        ),
        (Some(_), Some(OnFailure { attempts: 0, .. })) => {
            Some("`retry_in_place` needs at least 1 attempt")
        }
        _ => None,
    }
}

/// What tells a message's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OrderedBy {
    Header(String),
    /// What the handler's half of the consumer makes of the payload.
    Payload,
    RoutingKey,
    /// All messages belong together, and a failure stops the whole consumer.
    Queue {
        /// Whether the queue is known to have one active consumer at a time.
        single_active: bool,
    },
}

impl OrderedBy {
    /// The message's turn, where the payload need not be read for it.
    pub(super) fn turn(&self, delivery: &Delivery) -> Turn {
        match self {
            Self::Header(name) => by_header(name, delivery.properties.headers.get(name)),
            Self::RoutingKey => {
                let original = Destination::of_copy(delivery);
                Turn::Of(original.map_or(&*delivery.routing_key, |it| it.routing_key).into())
            }
            // One lane, whose key is no allocation.
            Self::Queue { .. } => Turn::Of(Arc::default()),
            Self::Payload => Turn::Any,
        }
    }
}

fn by_header(name: &str, value: Option<&HeaderValue>) -> Turn {
    let fault = match value {
        Some(HeaderValue::Text(key)) => return Turn::Of(key.as_str().into()),
        Some(value) => match value.as_i64() {
            Some(number) => return Turn::Of(number.to_string().into()),
            None => "is neither text nor an integer",
        },
        None => "is missing",
    };
    Turn::Never(format!("it cannot be put in order: its header `{name}` {fault}"))
}

/// Where among the others a message has its turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// Any time.
    Any,
    /// After those of the same key that came before it.
    Of(Arc<str>),
    /// It has no key, for this reason.
    Never(String),
}

/// What makes a key of a payload.
pub(super) type MakeOrderKey<T> = Box<dyn Fn(&T) -> String + Send + Sync>;

/// The turn of a message with that payload.
pub(super) fn by_payload<T>(make: &MakeOrderKey<T>, payload: &T) -> Turn {
    match catch_unwind(AssertUnwindSafe(|| make(payload))) {
        Ok(key) => Turn::Of(key.into()),
        Err(panic) => Turn::Never(format!(
            "it cannot be put in order: making its key panicked: {}",
            panic_text(&*panic)
        )),
    }
}
