//! The checks before a pass reads its first message.

use std::{collections::HashMap, sync::Arc};

use tokio::time::Instant;

use super::{Mode, Pass, Republished, Viewer, check_target};
use crate::{
    connection::WaitBudget,
    error::Result,
    rate_limit::RateLimit,
    replay::{
        coverage::{Coverage, other_reader},
        keep::{Keep, Mark},
        pull::{Pull, PullOptions, WINDOW, inspect},
        safety::Access,
        state::Core,
    },
    topology::{holds_failures, names::delay_of},
};

impl<'a> Pass<'a> {
    /// Starts to read, unless there is nothing to read.
    pub(super) async fn open(
        core: &'a Core,
        deadline: Option<Instant>,
        viewer: Option<Viewer>,
    ) -> Result<Option<Self>> {
        let Core { client, settings, .. } = core;
        let mode = Mode::new(settings, viewer);
        let link = client.consuming_link().await?;
        let mut queue = inspect(&*link, &settings.from, "read").await?;
        let is_shared = queue.consumers > 0;
        let mut targets = HashMap::new();
        if let Some(into) = &settings.into {
            inspect(&*link, into, "replay to").await?;
        }
        // Two readers of a delay queue would change its order.
        if is_shared && (settings.requires_complete || delay_of(&settings.from).is_some()) {
            return Err(other_reader(&settings.from));
        }
        core.progress.send_modify(|progress| progress.total = queue.messages);
        // The checks below cost a connection, or errors in the broker's log, and these queues are polled.
        if queue.messages == 0 && holds_failures(&settings.from) {
            return Ok(None);
        }
        if let Some(into) = &settings.into {
            targets.insert(into.clone(), check_target(&*link, settings, into).await?);
        }
        let access = match (&mode, &settings.filter) {
            (Mode::Peek(_), _) => Access::Peek,
            (Mode::DryRun { .. }, None) => {
                let counted = queue.messages.min(settings.limit);
                core.progress.send_modify(|progress| progress.moved = counted);
                return Ok(None);
            }
            (Mode::DryRun { .. }, Some(_)) => Access::DryRun,
            (_, Some(_)) => Access::Filtered,
            (_, None) => Access::Unfiltered,
        };
        let source = settings.safety.check(&*link, &queue, access).await?;
        if source.is_delay_queue {
            // Messages may have fallen due during the checks.
            queue = inspect(&*link, &settings.from, "read").await?;
            core.progress.send_modify(|progress| progress.total = queue.messages);
        }
        let total = queue.messages;
        let bound = if settings.filter.is_some() { total } else { total.min(settings.limit) };
        if bound == 0 {
            return Ok(None);
        }
        let keep = Keep::choose(client, settings, source, total).await?;
        if mode.is_viewer_closed() {
            return Ok(None);
        }
        let is_one_window = keep == Keep::Together;
        let bound = if keep == Keep::Rotate || is_one_window { total } else { bound };
        let max_window = match &settings.rate_limit {
            Some(rate_limit) => RateLimit::max_prefetch(rate_limit).min(WINDOW),
            None => WINDOW,
        };
        // A rotation that holds its own copies also acknowledges originals.
        let removes = mode.removes() || keep == Keep::Rotate;
        let options = PullOptions { bound, removes, max_window, source, is_shared, is_one_window };
        let pull =
            Pull::open(client, Arc::clone(&link), Arc::clone(&settings.from), options).await?;
        Ok(Some(Self {
            core,
            deadline,
            mode,
            link,
            source,
            pull,
            keep,
            mark: Mark::new(),
            coverage: Coverage::default(),
            budget: WaitBudget::default(),
            targets,
            unconfirmed: Vec::new(),
            unsaved: Vec::new(),
            selected: 0,
            in_doubt: 0,
            republished: Republished::default(),
        }))
    }
}
