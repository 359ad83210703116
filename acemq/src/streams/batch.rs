//! Running a transactional reader's batch through the stages of a queue's batch.
//!
//! One checkpoint covers every earlier message, so nothing may overtake a message that a batch has
//! left unsettled. The task keeps the reader's only slot until each of its messages is finished, or
//! until the reader stops or goes back to its checkpoint.

use std::{panic::AssertUnwindSafe, sync::Arc};

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::{reader::Reader, settle::Position};
use crate::{
    handler::{DeliverySource as _, Ended, InFlight, Job, Member, MemberEnd, Received, Verdict},
    interceptor::Settlement,
    transport::Delivery,
};

/// What earlier batches have decided about a message.
#[derive(Default)]
enum Turn<'a> {
    #[default]
    Now,
    SnoozedUntil(Instant),
    /// The handler has named it as failed. That applies once the messages before it are finished.
    Failed(Ended<'a>),
}

impl Turn<'_> {
    fn may_batch(&self) -> bool {
        match self {
            Self::Now => true,
            Self::SnoozedUntil(due) => *due <= Instant::now(),
            Self::Failed(_) => false,
        }
    }
}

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
    let mut turns = Vec::from_iter(members.iter().map(|_| Turn::Now));
    let (mut is_split, mut follows_failed_batch) = (false, false);
    let mut index = 0;
    while let Some(position) = positions.get(index) {
        if is_finished(position) {
            index += 1;
            continue;
        }
        if let Turn::SnoozedUntil(due) = turns[index]
            && !cx.sleep(due.saturating_duration_since(Instant::now())).await
        {
            break;
        }
        if !may_start(position) {
            break;
        }
        let end = index + turns[index..].iter().take_while(|turn| turn.may_batch()).count();
        if !is_split && end - index > 1 {
            let run = async {
                let _in_flight = Vec::from_iter((index..end).map(|_| InFlight::new(cx)));
                let batch = batches.processor.process(&members[index..end]).await;
                let now = Instant::now();
                let mut has_turns = false;
                for (place, member) in (index..).zip(batch.members) {
                    follows_failed_batch |=
                        matches!(member, MemberEnd::Failed | MemberEnd::RolledBack);
                    let MemberEnd::Ended(ended) = member else { continue };
                    has_turns |= !ended.verdict.is_finished();
                    match ended.verdict {
                        Verdict::Snoozed(_, delay) => {
                            turns[place] = Turn::SnoozedUntil(now + delay)
                        }
                        Verdict::Accepted | Verdict::Duplicate => {}
                        _ => {
                            turns[place] = Turn::Failed(ended);
                            continue;
                        }
                    }
                    positions[place].settle(ended);
                }
                is_split = !batch.has_succeeded && !has_turns;
                has_turns
            };
            match AssertUnwindSafe(run).catch_unwind().await {
                Ok(true) => continue,
                // A batch that succeeds ends before an undecodable message, which then runs alone.
                Ok(false) => {}
                Err(_) => {
                    tracing::error!(stream = %cx.queue, "a batch's settlement panicked");
                    is_split = true;
                }
            }
        }
        if !is_finished(position) && may_start(position) {
            let ended = match std::mem::take(&mut turns[index]) {
                Turn::Failed(ended) => Some(ended),
                Turn::Now | Turn::SnoozedUntil(_) => None,
            };
            let job = Job { follows_failed_batch, ..position.job() };
            position.process_from(job, &members[index].received, ended).await;
        }
        if !is_finished(position) {
            break;
        }
    }
    for turn in turns {
        if let Turn::Failed(mut ended) = turn {
            ended.report(Settlement::Returned);
        }
    }
}
