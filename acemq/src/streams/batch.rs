//! Running a transactional reader's batch through the stages of a queue's batch.
//!
//! One checkpoint covers every earlier message, so nothing may overtake a message that a batch has
//! left unsettled. The task keeps the reader's only slot until each of its messages is finished, or
//! until the reader stops or goes back to its checkpoint.

use std::{panic::AssertUnwindSafe, sync::Arc};

use futures_util::FutureExt as _;

use super::{reader::Reader, settle::Position};
use crate::{
    handler::{DeliverySource as _, InFlight, Job, Member, MemberEnd, Received},
    transport::Delivery,
};

/// Handles `deliveries`, which are in offset order.
pub(super) async fn process(reader: &Reader, deliveries: Vec<(u64, Delivery)>, generation: u64) {
    let Reader { cx, batches: Some(batches), .. } = reader else { return };
    let (positions, messages): (Vec<_>, Vec<_>) = (deliveries.into_iter())
        .map(|(offset, delivery)| {
            let received = Received::read(delivery, Arc::clone(&cx.queue), cx.client.clock());
            (Position::new(reader, offset, generation), Arc::new(received))
        })
        .unzip();
    let members: Vec<_> = (positions.iter().zip(messages))
        .map(|(position, received)| Member { job: position.job(), received })
        .collect();
    let is_finished =
        |position: &Position<'_>| reader.progress.lock().next() > Some(position.offset);
    let may_start = |position: &Position<'_>| !cx.lifecycle.is_closing() && position.is_open();
    let mut has_failed = false;
    let mut follows_failed_batch = false;
    for (index, (position, member)) in positions.iter().zip(&members).enumerate() {
        // A batch that succeeds ends before an undecodable message. The rest forms a new batch.
        let rest = &members[index..];
        if !has_failed && rest.len() > 1 && !is_finished(position) && may_start(position) {
            let run = async {
                let _in_flight = Vec::from_iter(rest.iter().map(|_| InFlight::new(cx)));
                let batch = batches.processor.process(rest).await;
                for (position, end) in positions[index..].iter().zip(batch.members) {
                    match end {
                        MemberEnd::Left => {}
                        MemberEnd::Failed => follows_failed_batch = true,
                        MemberEnd::Ended(ended) => drop(position.settle(ended)),
                    }
                }
                batch.has_succeeded
            };
            has_failed = !AssertUnwindSafe(run).catch_unwind().await.unwrap_or_else(|_| {
                tracing::error!(stream = %cx.queue, "a batch's settlement panicked");
                false
            });
        }
        if !is_finished(position) && may_start(position) {
            position
                .process(Job { follows_failed_batch, ..position.job() }, member.received.delivery())
                .await;
        }
        if !is_finished(position) {
            return;
        }
    }
}
