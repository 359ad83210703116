//! The handle of a subscription.

use std::{
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use tokio::task::coop;

use super::{
    broker::Broker,
    consumer::{Disposition, NextEvent, ended},
    ready::Stored,
    state::{Id, State},
};
use crate::{
    envelope::HeaderValue,
    error::Result,
    transport::{ConsumeChannel, ConsumeEnd, ConsumeEvent, Delivery, Order, Settler},
    util::BoxFuture,
};

/// The handle of one consumer. It does not keep the broker alive.
pub(super) struct MemoryChannel {
    broker: Weak<Broker>,
    id: Id,
    ended: bool,
}

impl MemoryChannel {
    pub(super) fn new(broker: &Arc<Broker>, id: Id) -> Self {
        Self { broker: Arc::downgrade(broker), id, ended: false }
    }

    fn act(&self, what: &str, act: impl FnOnce(&mut State, Id) -> Result<()>) -> Result<()> {
        let Some(broker) = self.broker.upgrade() else { return Err(ended(what)) };
        broker.act(|state| act(state, self.id))
    }
}

impl ConsumeChannel for MemoryChannel {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<ConsumeEvent> {
        if self.ended {
            return Poll::Pending;
        }
        // A consumer of a full queue would otherwise never yield.
        let budget = ready!(coop::poll_proceed(context));
        let next = match self.broker.upgrade() {
            Some(broker) => broker.act(|state| state.next_event(self.id, context.waker())),
            None => {
                Some(NextEvent::Ended(ConsumeEnd::Lost("the memory broker is gone".to_owned())))
            }
        };
        let Some(next) = next else { return Poll::Pending };
        budget.made_progress();
        Poll::Ready(match next {
            NextEvent::Delivery(tag, stored) => ConsumeEvent::Delivery(delivery(tag, &stored)),
            NextEvent::Ended(end) => {
                self.ended = true;
                ConsumeEvent::Ended(end)
            }
        })
    }

    fn settler(&self) -> Arc<dyn Settler> {
        Arc::new(MemorySettler { broker: self.broker.clone(), id: self.id })
    }

    fn cancel(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let lost = self.broker.upgrade().is_none_or(|broker| {
                broker.act(|state| {
                    state.end_consumer(self.id, ConsumeEnd::Cancelled);
                    let end = state.consumers.get(&self.id).and_then(|found| found.end.as_ref());
                    matches!(end, None | Some(ConsumeEnd::Lost(_)))
                })
            });
            if lost { Err(ended("cancel a consumer")) } else { Ok(()) }
        })
    }

    fn resume(&mut self, prefetch: u16) -> BoxFuture<'_, Result<()>> {
        self.ended = false;
        let resumed = self.act("resume consuming", |state, id| state.resume(id, prefetch));
        Box::pin(std::future::ready(resumed))
    }

    fn set_prefetch(&mut self, prefetch: u16) -> BoxFuture<'_, Result<()>> {
        let act = |state: &mut State, id| state.set_prefetch(id, prefetch);
        Box::pin(std::future::ready(self.act("change the prefetch", act)))
    }

    fn round_trip(&mut self) -> BoxFuture<'_, Result<()>> {
        // Nothing is ever in transit.
        Box::pin(async { Ok(()) })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        // Settlements are synchronous, so there is nothing to flush.
        Box::pin(async move {
            if self.settler().is_open() { Ok(()) } else { Err(ended("close a channel")) }
        })
    }

    fn close_ordered(self: Box<Self>, _: Order) -> BoxFuture<'static, Result<()>> {
        self.close()
    }
}

impl Drop for MemoryChannel {
    fn drop(&mut self) {
        if let Some(broker) = self.broker.upgrade() {
            broker.act(|state| {
                state.lose(&[self.id], "the channel is closed");
                state.consumers.remove(&self.id);
            });
        }
    }
}

impl std::fmt::Debug for MemoryChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryChannel").field("id", &self.id).finish_non_exhaustive()
    }
}

fn delivery(tag: u64, stored: &Stored) -> Delivery {
    let message = &stored.message;
    let mut properties = message.properties.clone();
    if stored.returns > 0 {
        // Only quorum queues count deliveries.
        let returns = HeaderValue::I64(stored.returns.into());
        properties.headers.insert("x-delivery-count".to_owned(), returns);
    }
    Delivery {
        tag,
        redelivered: stored.redelivered,
        exchange: message.exchange.clone(),
        routing_key: message.routing_key.clone(),
        properties: properties.into(),
        body: message.body.clone(),
        arrived: tokio::time::Instant::now(),
    }
}

#[derive(Debug)]
struct MemorySettler {
    broker: Weak<Broker>,
    id: Id,
}

impl MemorySettler {
    fn settle(&self, tag: u64, disposition: Disposition) -> bool {
        self.broker
            .upgrade()
            .is_some_and(|broker| broker.act(|state| state.settle(self.id, tag, disposition)))
    }
}

impl Settler for MemorySettler {
    fn is_open(&self) -> bool {
        self.broker
            .upgrade()
            .is_some_and(|broker| broker.act(|state| state.holds_deliveries(self.id)))
    }

    fn ack(&self, tag: u64) -> bool {
        self.settle(tag, Disposition::Accept)
    }

    fn nack(&self, tag: u64, requeue: bool) -> bool {
        self.settle(tag, if requeue { Disposition::Requeue } else { Disposition::Reject })
    }
}
