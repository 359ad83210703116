//! Running a message that may crash the process without other suspects. See [`super::crashes`].

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    control::Watcher, crashes::Screening, dispatch::Task, order::OrderKey, shared::Shared,
    subscription::Subscribed,
};
use crate::{error::Result, transport::Delivery};

/// Intake resumes after this long even if the suspect is still running, because it may hang.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// A cancelled subscription does not report the loss of its channel, so that is polled.
const CHANNEL_POLL: Duration = Duration::from_millis(100);

/// Cancels the subscription, and moves all suspects but one to the tail of the queue. Returns
/// whether there were several.
pub(super) async fn isolate(
    shared: &Arc<Shared>,
    subscribed: &mut Subscribed,
    first: (Screening, Delivery),
) -> Result<bool> {
    let Shared { cx, crashes, dispatcher, .. } = &**shared;
    let bound = cx.client.options().connect_timeout;
    let mut arrived = vec![first];
    let screen =
        |mut delivery| arrived.push((crashes.screen(&mut delivery, cx.client.clock()), delivery));
    subscribed.cancel(Instant::now() + bound, screen).await?;

    let settler = subscribed.channel.settler();
    let mut permit = cx.client.suspect_lock().try_lock();
    let (mut ready, mut moved) = (Vec::new(), Vec::new());
    for (screening, delivery) in arrived {
        let mut task = Task::new(delivery, Arc::clone(&settler), OrderKey::Unordered);
        match screening {
            Screening::Clear => {}
            Screening::DeadLetter(reason) => task.key = OrderKey::Invalid(reason),
            Screening::Suspect if permit.is_some() => task.suspect = permit.take(),
            Screening::Suspect | Screening::Record => {
                moved.push(task);
                continue;
            }
        }
        ready.push(task);
    }
    drop(permit);
    let has_moved = !moved.is_empty();
    shared.requeue_copies(moved).await;
    // The broker must have those acks before the suspect can end the process.
    let ping = async { cx.client.consuming_link().await?.ping().await };
    if !matches!(timeout(bound, ping).await, Ok(Ok(()))) {
        tracing::debug!(queue = %cx.queue, "no response from the broker before running a suspect");
    }
    for task in ready {
        shared.spawn(dispatcher.add(task));
    }
    Ok(has_moved)
}

/// Keeps intake stopped while any consumer of the client runs a suspect.
pub(super) async fn wait_for_suspect(
    shared: &Shared,
    subscribed: &mut Subscribed,
    changes: &mut Watcher<'_>,
) {
    let Shared { cx, control, .. } = shared;
    let suspended = async {
        while let desired = changes.current()
            && !desired.is_suspended()
        {
            control.applied(&desired);
            changes.changed().await;
        }
    };
    // This consumer has to get the suspect back, because another one would count a crash.
    let settler = subscribed.channel.settler();
    let lost = async {
        while settler.is_open() {
            sleep(CHANNEL_POLL).await;
        }
    };
    tokio::select! {
        _ = timeout(LONGEST_PAUSE, cx.client.suspect_lock().unlocked()) => {}
        _ = cx.lifecycle.unless_closing(suspended) => {}
        () = lost => {}
    }
}
