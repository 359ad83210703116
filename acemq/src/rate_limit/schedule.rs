//! Where a limit keeps its next start: in this process, or in a store.

use std::time::Duration;

use crate::{
    error::Result,
    idempotency::{ErasedRateLimitStore, NextStart, RateLimitStore},
    runtime::store_call::bounded_as,
    util::{sha256_hex, sync::Mutex},
};

/// The longest name that a store has to hold, in bytes.
const MAX_NAME: usize = 200;

/// Its methods are those of [`RateLimitStore`], with a timeout.
pub(super) enum Schedule {
    Local(Mutex<NextStart>),
    Shared { store: Box<dyn ErasedRateLimitStore>, name: String },
}

impl Schedule {
    pub(super) fn shared(store: impl RateLimitStore, name: String) -> Self {
        // PostgreSQL's text type cannot hold U+0000.
        let is_storable = name.len() <= MAX_NAME && !name.contains('\0');
        let name = if is_storable { name } else { sha256_hex(name.as_bytes()) };
        Self::Shared { store: Box::new(store), name }
    }

    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Local(_) => None,
            Self::Shared { name, .. } => Some(name),
        }
    }

    pub(super) async fn reserve_start(
        &self,
        interval: Duration,
        within: Duration,
    ) -> Result<Option<Duration>> {
        match self {
            Self::Local(next) => Ok(next.lock().reserve(interval, within)),
            Self::Shared { store, name } => {
                let reserve = || store.reserve_start(name, interval, within);
                bounded_as("reserve a start of a rate limit", reserve).await
            }
        }
    }

    pub(super) async fn delay_start(&self, delay: Duration) -> Result<()> {
        match self {
            Self::Local(next) => {
                next.lock().delay(delay);
                Ok(())
            }
            Self::Shared { store, name } => {
                bounded_as("pause a rate limit", || store.delay_start(name, delay)).await
            }
        }
    }

    pub(super) async fn next_start_in(&self) -> Result<Duration> {
        match self {
            Self::Local(next) => Ok(next.lock().remaining()),
            Self::Shared { store, name } => {
                bounded_as("read a rate limit", || store.next_start_in(name)).await
            }
        }
    }
}
