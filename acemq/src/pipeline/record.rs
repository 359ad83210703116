//! Starting a run from an outbox.

use super::{
    name,
    slip::{retype, start_route},
};
use crate::{
    error::{Error, ErrorKind},
    itinerary::Itinerary,
    publish::MakeRecord,
};

const ACTION: &str = "route an outbox record";

/// Routes for a record that starts a [pipeline](crate::pipeline) run.
impl MakeRecord<'_> {
    /// Like [`SendRun::through`](super::SendRun::through). The record's exchange must be the
    /// pipeline's, and the first step replaces its routing key.
    pub fn through<S: Into<String>>(self, steps: impl IntoIterator<Item = S>) -> Self {
        let steps = Vec::from_iter(steps.into_iter().map(Into::into));
        self.readdress(|envelope, pipeline, _| {
            steps.iter().try_for_each(|step| name::check(ACTION, step))?;
            let first = steps.first().ok_or_else(empty_route)?.clone();
            envelope.headers.remove(Itinerary::HEADER);
            start_route(envelope, steps);
            Ok((pipeline.to_owned(), first))
        })
    }

    /// Like [`SendRun::along`](super::SendRun::along). The first stop replaces the record's
    /// exchange and routing key.
    pub fn along(self, itinerary: Itinerary) -> Self {
        self.readdress(|envelope, pipeline, step| {
            let first = itinerary.next().ok_or_else(empty_route)?;
            envelope.route = None;
            envelope.headers.insert(Itinerary::HEADER.to_owned(), itinerary.to_header().into());
            retype(envelope, pipeline, &[step.to_owned()], first.into());
            Ok((first.exchange().to_owned(), first.routing_key().to_owned()))
        })
    }
}

fn empty_route() -> Error {
    Error::new(ErrorKind::Config, format!("cannot {ACTION}: the route is empty; add a step"))
}
