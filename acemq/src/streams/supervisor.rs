//! A stream consumer's task: it starts handlers in offset order, resubscribes and drains.

use std::{
    collections::VecDeque,
    future::{pending, poll_fn},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, sleep_until, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    batch,
    checkpoint::CheckpointLoss,
    progress::Delivered,
    reader::Reader,
    settle::Position,
    status::StreamStop,
    subscribe::{Arrival, Subscribed},
};
use crate::{
    connection::ResubscribeBackoff,
    error::Error,
    handler::{ConsumerState, count, stream_offset},
    transport::{ConsumeEnd, ConsumeEvent, Delivery},
};

/// Why a channel was abandoned.
enum Lost {
    Channel(ConsumeEnd),
    Recreated,
    /// The cause of a gap could not be looked up.
    Unchecked(Error),
    /// The stored checkpoint is behind the reader's commits.
    Checkpoint(CheckpointLoss),
}

pub(super) struct Supervisor {
    reader: Arc<Reader>,
    slots: Arc<Semaphore>,
}

impl Supervisor {
    pub(super) fn new(reader: Arc<Reader>) -> Self {
        let slots = Arc::new(Semaphore::new(reader.concurrency.min(Semaphore::MAX_PERMITS)));
        Self { reader, slots }
    }

    pub(super) async fn run(self, first: Subscribed) {
        let reader = &*self.reader;
        let cx = &self.reader.cx;
        let saver = Arc::clone(&self.reader);
        let saving = AbortOnDropHandle::new(tokio::spawn(async move {
            if let Some(checkpoints) = &saver.checkpoints {
                checkpoints.keep_saving(|| saver.checkpoint()).await;
            }
        }));
        let mut backoff = ResubscribeBackoff::new(&cx.client);
        let mut open = Some(first);
        while let Some(subscribed) = &mut open {
            let Err(lost) = self.pump(subscribed).await else { break };
            drop(open.take());
            match lost {
                Lost::Channel(end) => self.lost(end.to_string()),
                Lost::Recreated => {
                    self.lost("the stream was recreated".to_owned());
                    reader.restart();
                }
                Lost::Unchecked(error) => {
                    self.lost(error.to_string());
                    cx.lifecycle.unless_closing(backoff.pause()).await;
                }
                Lost::Checkpoint(loss) => _ = cx.lifecycle.unless_closing(self.go_back(loss)).await,
            }
            open = cx.lifecycle.unless_closing(Subscribed::recover(reader)).await;
        }
        cx.drain().await;
        if let Some(checkpoints) = &reader.checkpoints {
            checkpoints
                .save_last(saving, || reader.checkpoint(), cx.lifecycle.cleanup_deadline())
                .await;
        }
        if let Some(open) = open {
            // A stream requeues nothing, so a lost ack has no effect.
            let _ = timeout_at(cx.lifecycle.cleanup_deadline(), open.channel.close()).await;
        }
    }

    fn lost(&self, reason: String) {
        let cx = &self.reader.cx;
        self.reader.progress.lock().lose();
        count(&cx.counters.losses);
        tracing::warn!(stream = %cx.queue, %reason, "stream consumer lost its channel");
        cx.state.send_replace(ConsumerState::Recovering { attempt: 1, reason });
    }

    /// Waits for the running handler, and then moves the reader to its stored checkpoint.
    async fn go_back(&self, loss: CheckpointLoss) {
        // A transactional reader has one slot.
        let _idle = self.slots.acquire().await;
        let reason = "the stream checkpoint has gone back".to_owned();
        self.reader.cx.state.send_replace(ConsumerState::Recovering { attempt: 1, reason });
        self.reader.go_back(loss);
    }

    /// Starts handlers until shutdown begins or the channel has to be abandoned.
    async fn pump(&self, subscribed: &mut Subscribed) -> Result<(), Lost> {
        let reader = &*self.reader;
        let cx = &self.reader.cx;
        let mut waiting = VecDeque::new();
        let interval = cx.client.options().connect_timeout;
        let mut next_check = pin!(sleep_until(subscribed.recreation.checked + interval));
        // A stream requeues nothing, so a paused consumer stays subscribed and keeps its prefetch.
        let mut paused = cx.client.watch_paused();
        paused.mark_changed();
        let mut is_paused = false;
        let mut checkpoint_loss = pin!(async {
            let Some(fence) = reader.fence() else { return pending().await };
            fence.until_loss().await
        });
        // The slot of a batch that is filling, and the end of its wait.
        let mut filling = None;
        let mut fill_wait = pin!(sleep(Duration::ZERO));
        let batch_size = reader.batches.as_ref().map_or(1, |batches| batches.size.into());
        let all_slots = u32::try_from(reader.concurrency).unwrap_or(u32::MAX);
        // The channel is read while all handlers are busy, so that its end is noticed at once.
        loop {
            let can_start = !waiting.is_empty() && !is_paused;
            let is_full = waiting.len() >= batch_size;
            // The stream no longer has the messages before a gap, so those that have arrived come first.
            let reached_gap = subscribed.gap.filter(|_| waiting.is_empty());
            tokio::select! {
                biased;
                () = cx.lifecycle.closing.cancelled() => return Ok(()),
                loss = &mut checkpoint_loss => return Err(Lost::Checkpoint(loss)),
                Ok(()) = paused.changed() => {
                    is_paused = *paused.borrow_and_update();
                    let state = if is_paused { ConsumerState::Paused } else { ConsumerState::Receiving };
                    cx.state.send_replace(state);
                }
                slot = Arc::clone(&self.slots).acquire_owned(), if can_start && filling.is_none() => {
                    // A handler may have halted the reader and freed this slot since the first branch
                    // was polled. The next commit would move the checkpoint past its message.
                    if cx.lifecycle.is_closing() {
                        return Ok(());
                    }
                    if let Some(batches) = &reader.batches {
                        fill_wait.set(sleep(batches.wait));
                        filling = slot.ok();
                    } else if let (Ok(slot), Some((offset, delivery))) = (slot, waiting.pop_front()) {
                        self.start(offset, delivery, slot);
                    }
                }
                () = async { if !is_full { fill_wait.as_mut().await } }, if can_start && filling.is_some() => {
                    if let Some(slot) = filling.take() {
                        self.start_batch(waiting.drain(..batch_size.min(waiting.len())).collect(), slot);
                    }
                }
                _idle = self.slots.acquire_many(all_slots), if reached_gap.is_some() => {
                    if let Some(stop) = reached_gap.map(StreamStop::Gap) {
                        tracing::error!(stream = %cx.queue, "stopping the consumer: {stop}");
                        reader.halt(stop);
                    }
                    return Ok(());
                }
                event = poll_fn(|context| subscribed.channel.poll_next(context)) => match event {
                    ConsumeEvent::Delivery(delivery) => {
                        waiting.extend(self.receive(subscribed, delivery).await?);
                    }
                    ConsumeEvent::Ended(end) => return Err(Lost::Channel(end)),
                },
                () = &mut next_check, if subscribed.recreation.is_possible() => {
                    if subscribed.recreation.check_silence(reader).await {
                        return Err(Lost::Recreated);
                    }
                    next_check.as_mut().reset(subscribed.recreation.checked + interval);
                }
            }
        }
    }

    /// Returns the delivery with its offset if a handler has to run for it.
    async fn receive(
        &self,
        subscribed: &mut Subscribed,
        delivery: Delivery,
    ) -> Result<Option<(u64, Delivery)>, Lost> {
        let reader = &*self.reader;
        let Some(offset) = stream_offset(&delivery.properties.headers) else {
            tracing::error!(stream = %reader.cx.queue, "a delivery has no stream offset");
            subscribed.settler.ack(delivery.tag);
            return Ok(None);
        };
        let id = delivery.properties.message_id.as_deref();
        let delivered = match subscribed.arrived(reader, offset, id).await {
            Arrival::Wanted => {
                let receipt = (Arc::clone(&subscribed.settler), delivery.tag);
                reader.progress.lock().deliver(offset, receipt, id)
            }
            Arrival::BeforeStart => Delivered::Finished,
            Arrival::AfterGap => return Ok(None),
            Arrival::Unchecked(error) => return Err(Lost::Unchecked(error)),
            Arrival::Recreated => return Err(Lost::Recreated),
        };
        let headers = delivery.properties.headers.others();
        match delivered {
            Delivered::New
                if reader.filter.as_ref().is_none_or(|filter| filter.matches(headers)) =>
            {
                return Ok(Some((offset, delivery)));
            }
            Delivered::New => {
                count(&reader.counters.filtered);
                let generation = {
                    let mut progress = reader.progress.lock();
                    progress.mark_filtered(offset);
                    progress.generation()
                };
                reader.finish(offset, generation, false);
            }
            Delivered::Finished => _ = subscribed.settler.ack(delivery.tag),
            Delivered::Running => {}
        }
        Ok(None)
    }

    fn start(&self, offset: u64, delivery: Delivery, slot: OwnedSemaphorePermit) {
        let reader = Arc::clone(&self.reader);
        let generation = {
            let mut progress = reader.progress.lock();
            progress.begin(offset);
            progress.generation()
        };
        self.reader.cx.tasks.spawn(async move {
            Position::new(&reader, offset, generation).process(delivery).await;
            drop(slot);
        });
    }

    fn start_batch(&self, deliveries: Vec<(u64, Delivery)>, slot: OwnedSemaphorePermit) {
        let reader = Arc::clone(&self.reader);
        let generation = {
            let mut progress = reader.progress.lock();
            for (offset, _) in &deliveries {
                progress.begin(*offset);
            }
            progress.generation()
        };
        self.reader.cx.tasks.spawn(async move {
            batch::process(&reader, deliveries, generation).await;
            drop(slot);
        });
    }
}
