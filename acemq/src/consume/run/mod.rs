//! The run loop, which is the same for every consumer.
//!
//! A running consumer has three parts around its [`Shared`] state:
//!
//! - The *supervisor* is its one task. It subscribes, applies pauses and changes of the prefetch,
//!   subscribes again after a loss, and drains at the end.
//! - The *dispatcher* queues the deliveries, and releases one for each ordering key at a time.
//! - The *workers* take them through the stages of [`crate::handler`], alone or in batches.
//!
//! After each attempt, the consumer's [`Discipline`] makes a [`Decision`], which [`settle`] carries out. These
//! parts never ask which discipline it is. The list below is all that a discipline may use.

mod batch;
mod batch_size;
mod component;
mod control;
mod decision;
mod dispatch;
mod failure_streak;
mod halt;
mod history;
mod members;
mod overlap;
mod rate;
mod reader;
mod settings;
mod settle;
mod shared;
mod skip;
mod subscription;
mod supervisor;
mod token;
mod worker;

pub use self::halt::HaltedKey;
pub(super) use self::{
    component::shutdown,
    control::{Control, DesiredState},
    decision::{DeadLetter, Decision},
    dispatch::{Admission, Task},
    failure_streak::FailureStreak,
    halt::Halt,
    reader::ReaderBuffer,
    settings::{Feed, Settings, consumer_error},
    shared::{Discipline, Diversion, Intake, Opening, Shared, Unsettled, Watcher},
    subscription::{Lost, Subscribed},
    token::AckToken,
};
