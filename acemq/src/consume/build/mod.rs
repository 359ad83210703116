//! From the user's options to a running consumer.
//!
//! A [`ConsumerBuilder`] only collects [`Options`], because it takes them in any order.
//! The call that gives it a handler erases the user's types, and returns a [`StartConsumer`]. That converts
//! the options once, into a [`Plan`]: the run loop's settings and those of one discipline. Every
//! contradiction is refused there, so no running code has to allow for one.

mod builder;
mod checks;
mod convert;
mod handlers;
mod needs;
mod obstacles;
mod options;
mod ordering;
mod plan;
mod presets;
mod routers;

pub use self::{
    builder::{Batches, ConsumerBuilder, Each},
    convert::StartConsumer,
};
pub(crate) use self::{obstacles::Obstacles, options::Options, plan::Plan, presets::Presets};
