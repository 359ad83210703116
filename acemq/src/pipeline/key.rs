//! The idempotency key of a step.

use std::sync::Arc;

use super::{slip::Slip, step::StepCore};
use crate::{
    consume::ConsumerBuilder,
    handler::{KeyScope, Message},
};

/// The key options of a step's consumer.
#[derive(Clone, Copy)]
pub(super) struct StepKey {
    /// With `key_shared_with_family`, the key lacks the queue's name, which keeps the steps apart.
    pub(super) is_bare: bool,
    /// With `idempotency_key`, it does not depend on the message id.
    pub(super) is_custom: bool,
}

impl StepKey {
    pub(super) fn of<T, C>(consumer: &ConsumerBuilder<T, C>) -> Self {
        let key = &consumer.key;
        Self { is_bare: key.scope == KeyScope::Shared, is_custom: key.make.is_some() }
    }
}

/// Adds the visit number to the key on a repeat visit, which would otherwise look like a duplicate.
pub(super) fn keyed_by_visit<T: 'static, C>(
    core: &Arc<StepCore>,
    mut consumer: ConsumerBuilder<T, C>,
) -> ConsumerBuilder<T, C> {
    let custom = consumer.key.make.take();
    consumer.options.handling.identity.needs_ids |= custom.is_none();
    let core = Arc::clone(core);
    consumer.idempotency_key(move |message| {
        let key = custom.as_ref().map_or_else(|| message.id().to_owned(), |make| make(message));
        match earlier_visits(&core, message) {
            // An empty key must stay empty, so that the message is dead-lettered.
            visits if visits == 0 || key.is_empty() => key,
            visits => format!("{key}#{}", visits + 1),
        }
    })
}

fn earlier_visits<T>(core: &StepCore, message: &Message<T>) -> usize {
    let Ok(mut slip) = Slip::of(message.envelope(), &core.plan, core.position) else { return 0 };
    // The handler reports a slip that does not lead here.
    let _ = slip.arrive(&core.plan, core.name(), &message.received());
    slip.earlier_visits()
}
