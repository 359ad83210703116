//! A reader of a stream as a part of its client: how it fares, and its end.

use tokio::time::Instant;

use super::runtime::Core;
use crate::{
    connection::{ComponentKind, Condition, Part, Report},
    consume::{ConsumerState, condition, running, stranded},
    error::Result,
    transport::BoxFuture,
};

impl Part for Core {
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            // A second call waits with the first one's bound.
            let _ = self.deadline.set(deadline);
            self.closing.cancel();
            let mut left = self.stranded.subscribe();
            let left = left.wait_for(Option::is_some).await.map_or(0, |left| left.unwrap_or(0));
            self.state.send_replace(ConsumerState::Closed);
            stranded("stream consumer", &self.stream, left)?;
            self.final_save()
        })
    }

    fn report(&self) -> Option<Report> {
        let state = self.state.borrow();
        let condition = match self.stop.get() {
            // It has stopped by itself, and stays so until somebody closes it.
            Some(stop) if *state != ConsumerState::Closed => Condition::HeldUp(stop.to_string()),
            _ if self.closing.is_cancelled() => return None,
            _ => condition(&state),
        };
        Some(Report::new(ComponentKind::StreamConsumer, &self.stream, condition))
    }

    fn in_hand(&self) -> Option<String> {
        running("stream consumer", &self.stream, self.handlers.len())
    }
}
