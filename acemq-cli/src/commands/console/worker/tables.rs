//! The actions on outbox records and saga instances.

use acemq::outbox::OutboxStore as _;

use super::{Changed, Ended, Worker};
use crate::{
    commands::console::{
        actions::{Action, State},
        calls::bounded_change,
        stores::Resolution,
    },
    exit::Exit,
    failure::Failure,
    output::counted,
};

impl Worker<'_> {
    pub(super) async fn resolve(&self, action: &Action, resolution: &Resolution) -> Ended {
        if !self.app.stores()?.resolve(resolution).await? {
            let Resolution { saga, id, .. } = resolution;
            let text = format!("instance {saga}/{id} has changed since the preview");
            return Err(Failure::new(Exit::Failed, text)
                .help("nothing was changed; look at the instance again")
                .into());
        }
        action.set_done(1);
        Ok(State::Done)
    }

    pub(super) async fn resume_all(
        &self,
        action: &Action,
        resolutions: &[Resolution],
        changed: &Changed,
    ) -> Ended {
        let mut resumed = 0;
        for resolution in resolutions {
            if action.stop.is_cancelled() {
                return Ok(State::Stopped);
            }
            if self.app.stores()?.resolve(resolution).await? {
                resumed += 1;
                changed.add(&resolution.id);
                action.set_done(resumed);
            }
        }
        match resolutions.len() as u64 - resumed {
            0 => Ok(State::Done),
            rest => Err(Failure::new(
                Exit::Failed,
                format!("skipped {}: changed since the preview", counted(rest, "instance")),
            )
            .help("a reply, an event or another operator may have ended the halt")
            .into()),
        }
    }

    pub(super) async fn retry(
        &self,
        action: &Action,
        table: &str,
        ids: &[String],
        changed: &Changed,
    ) -> Ended {
        let outbox = self.app.stores()?.outbox(table)?;
        let mut retried = 0;
        for id in ids {
            if action.stop.is_cancelled() {
                return Ok(State::Stopped);
            }
            if bounded_change(outbox.retry(id)).await? {
                retried += 1;
                changed.add(id);
                action.set_done(retried);
            }
        }
        match ids.len() as u64 - retried {
            0 => Ok(State::Done),
            rest => Err(Failure::new(
                Exit::NotFound,
                format!("skipped {}: no longer stuck", counted(rest, "record")),
            )
            .help("another operator may have retried or discarded them")
            .into()),
        }
    }
}
