//! Which effects an order must have. For its saga, that depends on which events came in time.

use super::evidence::Evidence;
use crate::shop::{
    Effect,
    order_kind::{Ending, OrderKind},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Required,
    /// It raced with a cancellation or a fault.
    Possible,
    Forbidden,
}

/// Whether the bank has refused the order, and no capture can have taken effect.
pub(super) fn is_refused(order: &str, evidence: &Evidence) -> bool {
    match Ending::of(order) {
        Ending::RuledOut => true,
        Ending::Refused => !is_left_in_doubt(order, evidence),
        _ => OrderKind::of(order) == OrderKind::Declined,
    }
}

/// Whether the pivot has failed for good, after an attempt whose outcome the saga cannot know.
pub(super) fn is_left_in_doubt(order: &str, evidence: &Evidence) -> bool {
    Ending::of(order) != Ending::RuledOut && evidence.was_retry_refused(order)
}

/// Whether a committed order has this effect at the end of a correct run.
pub(super) fn expected(order: &str, effect: Effect, evidence: &Evidence) -> Expected {
    let kind = OrderKind::of(order);
    let ending = Ending::of(order);
    let has = |effect| evidence.has(order, effect);
    let is_billed = kind != OrderKind::Unbillable;
    let is_declined = kind == OrderKind::Declined;
    let is_cancelled = evidence.came_in_time(order, Effect::Cancelled);
    let is_refused = is_refused(order, evidence);
    let is_undone = is_refused || is_cancelled;
    let is_authorized = is_billed && !is_declined;
    let is_approved = is_authorized && kind != OrderKind::Unbookable && kind.is_approved();
    let is_reviewed = evidence.came_in_time(order, Effect::Reviewed);
    let is_capture_refused =
        matches!(ending, Ending::RuledOut | Ending::Refused | Ending::LockedOut);
    let is_past_pivot = is_approved && !is_cancelled && !is_capture_refused;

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
        // A fault can interrupt the only attempt that the bank accepts.
        Effect::Captured if ending == Ending::LockedOut => Expected::Possible,
        Effect::Captured => exactly_if(is_past_pivot),
        Effect::CaptureRefused => exactly_if(is_capture_refused),
        Effect::Invoiced => exactly_if(is_past_pivot && ending != Ending::NoInvoice),

        Effect::MarkedRefused => exactly_if(is_refused),
        Effect::MarkedCancelled => exactly_if(is_cancelled),
        Effect::Released => exactly_if(is_undone && has(Effect::Reserved)),
        Effect::Voided => exactly_if(is_undone && has(Effect::Authorized)),
        // A booking that may have started is in doubt, and is undone even if it had no effect.
        Effect::Unbooked if is_cancelled && has(Effect::Reserved) && !has(Effect::Booked) => {
            Expected::Possible
        }
        Effect::Unbooked => exactly_if(is_undone && has(Effect::Booked)),
    }
}
