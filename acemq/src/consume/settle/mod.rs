//! The ways to settle a failed delivery that more than one discipline uses.
//!
//! | | copying | ordered | rejecting |
//! |---|---|---|---|
//! | [`hold`] it in the consumer until its next attempt | | yes | yes |
//! | replace it with a copy, by a [`Copier`] | yes | its dead letters | |
//! | reject it, so that the broker dead-letters it | | with `reject_failures` | yes |

mod copier;
mod in_place;

pub(super) use self::{
    copier::{Copier, DeadLetter, requeue_as},
    in_place::{end, held_condition, hold},
};
