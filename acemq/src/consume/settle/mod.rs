//! The ways to settle a failed delivery that more than one discipline uses.
//!
//! | | copying | ordered | rejecting |
//! |---|---|---|---|
//! | [hold](Holding) it in the consumer until its next attempt | | yes | yes |
//! | replace it with a copy, by a [`Copier`] | yes | its dead letters | |
//! | reject it, so that the broker dead-letters it | | with `reject_failures` | yes |

mod copier;
mod holding;

pub(super) use self::{
    copier::{Copier, requeue_as},
    holding::{Held, Holding},
};
