//! Which effects an order must have. For its saga, that depends on which events came in time.

use super::evidence::Evidence;
use crate::shop::{Effect, order_kind::OrderKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Required,
    /// It raced with a cancellation.
    Possible,
    Forbidden,
}

/// Whether a committed order has this effect at the end of a correct run.
pub(super) fn expected(order: &str, effect: Effect, evidence: &Evidence) -> Expected {
    let kind = OrderKind::of(order);
    let has = |effect| evidence.has(order, effect);
    let is_billed = kind != OrderKind::Unbillable;
    let is_declined = kind == OrderKind::Declined;
    let is_cancelled = evidence.came_in_time(order, Effect::Cancelled);
    let is_undone = is_declined || is_cancelled;
    let is_authorized = is_billed && !is_declined;
    let is_approved = is_authorized && kind != OrderKind::Unbookable && kind.is_approved();
    let is_reviewed = evidence.came_in_time(order, Effect::Reviewed);

    let exactly_if = |is_due| if is_due { Expected::Required } else { Expected::Forbidden };
    let step_if = |is_due| match exactly_if(is_due) {
        Expected::Required if is_cancelled => Expected::Possible,
        expected => expected,
    };
    match effect {
        Effect::Charged | Effect::Posted => exactly_if(is_billed),
        Effect::Picked | Effect::Packed | Effect::Shipped => {
            exactly_if(kind != OrderKind::Unpickable)
        }
        Effect::Inspected => exactly_if(kind != OrderKind::Lethal),
        Effect::Scheduled | Effect::Reminded | Effect::Dispatched => Expected::Required,

        Effect::Approved => exactly_if(is_billed && kind.is_approved()),
        Effect::Reviewed => exactly_if(is_billed && kind.is_reviewed()),
        Effect::Cancelled => exactly_if(kind.is_cancelled()),

        Effect::Reserved | Effect::Booked => step_if(is_billed),
        Effect::Authorized => step_if(is_authorized && kind != OrderKind::Unbookable),
        Effect::ApprovalSeen => step_if(is_approved),
        Effect::ReviewSeen => step_if(is_approved && is_reviewed),
        Effect::ReviewWaived => step_if(is_approved && !is_reviewed),
        Effect::Captured => exactly_if(is_approved && !is_cancelled),

        Effect::Released => exactly_if(is_undone && has(Effect::Reserved)),
        Effect::Voided => exactly_if(is_cancelled && has(Effect::Authorized)),
        // A booking that may have started is in doubt, and is undone even if it had no effect.
        Effect::Unbooked if is_cancelled && has(Effect::Reserved) && !has(Effect::Booked) => {
            Expected::Possible
        }
        Effect::Unbooked => exactly_if(is_undone && has(Effect::Booked)),
    }
}
