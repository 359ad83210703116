//! A worker's wait for the rate limit.

use std::time::Duration;

use super::shared::Shared;
use crate::{
    handler::Outage,
    rate_limit::{RateLimit, WaitOutcome},
};

impl Shared {
    /// Waits until `messages` may start, through any outage of the limit's store. Returns `false` without
    /// a start once the dispatcher is empty or stopped.
    pub(super) async fn wait_for_start(&self, limit: &RateLimit, messages: u32) -> bool {
        let has_work = || self.dispatcher.ready_len() > 0;
        let admitted = async {
            let mut outage = None;
            loop {
                // A long wait for the start would keep an outage reported after its end.
                let max_wait = if outage.is_some() { Duration::ZERO } else { Duration::MAX };
                match limit.admit(messages, max_wait, has_work).await {
                    Ok(WaitOutcome::Started) => return true,
                    Ok(WaitOutcome::Unwanted) => return false,
                    Ok(WaitOutcome::Late(_)) => outage = None,
                    Err(error) => {
                        outage.get_or_insert_with(|| Outage::new(&self.cx)).pause(&error).await;
                    }
                }
            }
        };
        let abandoned = async {
            self.cx.interrupted().await;
            // An interruption empties the dispatcher, but a failed batch may have refilled it since.
            if has_work() {
                self.cx.lifecycle.closing.cancelled().await;
                self.dispatcher.stop();
            }
        };
        tokio::select! {
            biased;
            has_start = admitted => has_start,
            () = abandoned => false,
        }
    }
}
