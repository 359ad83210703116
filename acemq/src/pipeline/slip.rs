//! Finding the next destination in a routing slip.

use std::{fmt, time::SystemTime};

use super::plan::Plan;
use crate::{
    envelope::{Envelope, Route},
    error::HandlerError,
    handler::Received,
    itinerary::{self, Itinerary, Stop},
};

/// A routing slip. It is forwarded in the format that it arrived in.
#[derive(Debug, PartialEq)]
pub(super) enum Slip {
    /// The names of steps, which are routing keys on the pipeline's exchange.
    Declared(Route),
    /// Stops that each name their exchange and routing key.
    Itinerary(Itinerary),
}

/// A stop on a route.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct NextStop<'a> {
    pub(super) exchange: &'a str,
    pub(super) routing_key: &'a str,
    pub(super) name: &'a str,
}

impl Slip {
    /// Reads a message's slip, which overrides the steps declared in this process. A message
    /// without one follows the declared steps from `position`, the step that consumed it.
    pub(super) fn of(
        envelope: &Envelope,
        plan: &Plan,
        position: Option<usize>,
    ) -> Result<Self, HandlerError> {
        if let Some(itinerary) = Itinerary::of(envelope).map_err(HandlerError::fatal)? {
            return Ok(Self::Itinerary(itinerary));
        }
        if envelope.has_unreadable_route() {
            return Err(unreadable("its declared route or the position on it is malformed"));
        }
        if let Some(route) = &envelope.route {
            let place = route.position.saturating_add(1);
            if route.steps.get(place).is_some_and(String::is_empty) {
                return Err(unreadable("the next step of its declared route has no name"));
            }
            return Ok(Self::Declared(route.clone()));
        }
        let Some(position) = position else {
            return Err(unreadable(
                "the message carries none, and a joined step needs one to forward it",
            ));
        };
        Ok(Self::Declared(Route {
            steps: plan.steps.clone(),
            position,
            // Unlike a random id, this is stable across attempts.
            run_id: envelope.id().to_owned(),
        }))
    }

    /// Returns the destination after this step, or `None` at the end of the route.
    pub(super) fn next<'a>(&'a self, plan: &'a Plan) -> Option<NextStop<'a>> {
        match self {
            Self::Declared(route) => {
                let step = route.steps.get(route.position.checked_add(1)?)?;
                Some(NextStop { exchange: &plan.name, routing_key: step, name: step })
            }
            Self::Itinerary(itinerary) => itinerary.steps().get(1).map(NextStop::from),
        }
    }

    /// Returns all stops, including the completed ones.
    pub(super) fn stops<'a>(&'a self, plan: &'a Plan) -> Vec<NextStop<'a>> {
        match self {
            Self::Declared(route) => (route.steps.iter())
                .map(|step| NextStop { exchange: &plan.name, routing_key: step, name: step })
                .collect(),
            Self::Itinerary(slip) => {
                slip.done().iter().chain(slip.steps()).map(NextStop::from).collect()
            }
        }
    }

    /// Makes `step`, which received the message, the slip's current stop.
    ///
    /// Usually it already is. Otherwise an operator has moved the message here from the queue of a
    /// step that was removed or renamed. That step is then taken off the slip, and its name returned.
    ///
    /// Fails if the message would skip a stop that still exists.
    pub(super) fn arrive(
        &mut self,
        plan: &Plan,
        step: &str,
        received: &Received,
    ) -> Result<Option<String>, HandlerError> {
        let is_this_step = |stop: &NextStop<'_>| match stop.exchange {
            "" => stop.routing_key == &*received.queue,
            exchange => exchange == plan.name && stop.routing_key == step,
        };
        let stops = self.stops(plan);
        let remaining = stops.get(self.position()..).unwrap_or_default();
        let Some(current) = remaining.first() else { return Ok(None) };
        if is_this_step(current) {
            return Ok(None);
        }
        if matches!(self, Self::Itinerary(_)) {
            // A moved message keeps the destination that it was published to. If that is not the
            // current stop, nobody moved it: its sender left this step out of the itinerary.
            if current.exchange != &*received.exchange
                || current.routing_key != &*received.routing_key
            {
                return Err(would_skip(current, step));
            }
            // The stop is another exchange, to which the user has bound this step's queue.
            if current.exchange != plan.name {
                return Ok(None);
            }
        }
        let (skipped, replaced) = match remaining.iter().position(is_this_step) {
            // This step comes later on the slip, and the stops before it were removed.
            Some(index) => (index, index + 1),
            // This step is not on the slip, and takes the place of the current stop.
            None => (1, 1),
        };
        let still_exists = |stop: &&NextStop<'_>| {
            stop.exchange != plan.name || plan.declares_step(stop.routing_key)
        };
        if let Some(stop) = remaining.iter().take(skipped).find(still_exists) {
            return Err(would_skip(stop, step));
        }
        let removed_step = current.routing_key.to_owned();
        self.replace_stops(replaced, plan, step);
        Ok(Some(removed_step))
    }

    /// Replaces `count` stops, beginning with the current one, with the pipeline's `step`.
    fn replace_stops(&mut self, count: usize, plan: &Plan, step: &str) {
        match self {
            Self::Declared(route) => {
                route.steps.splice(route.position..route.position + count, [step.to_owned()]);
            }
            Self::Itinerary(itinerary) => itinerary.replace_next(count, &plan.name, step),
        }
    }

    /// The number of steps before this one.
    pub(super) fn position(&self) -> usize {
        match self {
            Self::Declared(route) => route.position,
            Self::Itinerary(itinerary) => itinerary.done().len(),
        }
    }

    /// Counts the earlier occurrences of this step on the route.
    pub(super) fn earlier_visits(&self) -> usize {
        match self {
            Self::Declared(route) => {
                let before = route.steps.get(..route.position).unwrap_or_default();
                let here = route.steps.get(route.position);
                before.iter().filter(|step| Some(*step) == here).count()
            }
            Self::Itinerary(itinerary) => {
                let here =
                    |stop: &&Stop| itinerary.next().is_some_and(|at| at.is_same_destination(stop));
                itinerary.done().iter().filter(here).count()
            }
        }
    }

    /// Advances the slip past this step and writes it to the outgoing envelope.
    pub(super) fn advance(self, envelope: &mut Envelope, now: SystemTime) {
        match self {
            Self::Declared(mut route) => {
                route.position = route.position.saturating_add(1);
                envelope.route = Some(route);
            }
            Self::Itinerary(itinerary) => {
                let header = itinerary.advance(now).to_header();
                envelope.headers.insert(Itinerary::HEADER.to_owned(), header.into());
            }
        }
    }
}

impl<'a> From<&'a Stop> for NextStop<'a> {
    fn from(stop: &'a Stop) -> Self {
        Self { exchange: stop.exchange(), routing_key: stop.routing_key(), name: stop.name() }
    }
}

impl fmt::Display for NextStop<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.name, self.exchange) {
            ("", "") => write!(f, "the queue \"{}\"", self.routing_key),
            ("", exchange) => {
                write!(f, "the key \"{}\" of the exchange \"{exchange}\"", self.routing_key)
            }
            (name, _) => write!(f, "the step \"{name}\""),
        }
    }
}

/// Puts a new run at the start of `steps`, and returns its id.
pub(super) fn start_route(envelope: &mut Envelope, steps: Vec<String>) -> String {
    let run_id = uuid::Uuid::new_v4().to_string();
    envelope.route = Some(Route { steps, position: 0, run_id: run_id.clone() });
    run_id
}

/// Gives a message that leaves for another exchange its routing key as type, by which a
/// subscription selects the handler. A type that the sender chose is kept.
pub(super) fn retype(
    envelope: &mut Envelope,
    pipeline: &str,
    steps: &[String],
    next: NextStop<'_>,
) {
    let message_type = envelope.message_type();
    let is_default = message_type == pipeline || steps.iter().any(|step| step == message_type);
    if is_default && ![pipeline, ""].contains(&next.exchange) && !next.routing_key.is_empty() {
        envelope.message_type = next.routing_key.into();
    }
}

fn would_skip(stop: &NextStop<'_>, step: &str) -> HandlerError {
    unreadable(&format!(
        "handling the message at \"{step}\" would skip {stop}; send it to the slip's current stop"
    ))
}

fn unreadable(why: &str) -> HandlerError {
    HandlerError::fatal(itinerary::unreadable(why))
}
