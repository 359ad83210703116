//! Finding the next destination in a routing slip.

use std::{fmt, time::SystemTime};

use super::plan::Plan;
use crate::{
    envelope::{Envelope, Route},
    error::HandlerError,
    itinerary::{self, Itinerary, Stop},
};

/// A routing slip. It is forwarded in the format that it arrived in.
#[derive(Debug, PartialEq)]
pub(super) enum Slip {
    /// The names of steps, which are routing keys on the pipeline's exchange.
    Declared(Route),
    /// Stops that each name their exchange and routing key.
    Carried(Itinerary),
}

/// A message's next destination.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Next<'a> {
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
            return Ok(Self::Carried(itinerary));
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
    pub(super) fn next<'a>(&'a self, plan: &'a Plan) -> Option<Next<'a>> {
        match self {
            Self::Declared(route) => {
                let step = route.steps.get(route.position.checked_add(1)?)?;
                Some(Next { exchange: &plan.name, routing_key: step, name: step })
            }
            Self::Carried(itinerary) => {
                let stop = itinerary.steps().get(1)?;
                let (exchange, routing_key) = (stop.exchange(), stop.routing_key());
                Some(Next { exchange, routing_key, name: stop.name() })
            }
        }
    }

    /// The number of steps before this one.
    pub(super) fn position(&self) -> usize {
        match self {
            Self::Declared(route) => route.position,
            Self::Carried(itinerary) => itinerary.done().len(),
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
            Self::Carried(itinerary) => {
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
            Self::Carried(itinerary) => {
                let header = itinerary.advance(now).to_header();
                envelope.headers.insert(Itinerary::HEADER.to_owned(), header.into());
            }
        }
    }
}

impl fmt::Display for Next<'_> {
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

fn unreadable(why: &str) -> HandlerError {
    HandlerError::fatal(itinerary::unreadable(why))
}
