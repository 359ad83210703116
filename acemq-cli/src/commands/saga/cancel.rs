//! `acemq saga cancel`: having a worker undo an unfinished instance.

use acemq::{SagaInstance, SagaInstances, SagaResolution, SagaStore};
use clap::{Args, builder::NonEmptyStringValueParser};

use super::{
    InstanceArguments,
    effects::{self, is_halted_at_pivot, pivot_obstacle},
    view::{instance_status, name},
};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    output::escape::quoted,
    store::{Store, unconfirmed},
};

/// Cancel an unfinished instance, so that a worker compensates its steps
///
/// The instance must be between two attempts: waiting, due or in a retry delay. While a step is
/// running, only the service can cancel it. Nothing can once its pivot has succeeded.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Cancel {
    #[command(flatten)]
    instance: InstanceArguments,
    /// Reason to store with the instance
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reason: String,
    /// For an instance that has halted at its pivot: declare that the pivot took no effect, and
    /// never will
    #[arg(long)]
    pivot_did_not_happen: bool,
    /// Confirm the cancellation, which cannot be taken back
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq saga cancel booking/trip-7 --reason 'the guest called' --yes
  acemq saga cancel booking/trip-8 --pivot-did-not-happen --reason 'no ticket exists' --yes";

impl Cancel {
    pub(super) async fn run(self, sagas: &impl SagaStore, store: &Store<'_>) -> Result {
        let instance = self.instance.find(sagas, store).await?;
        let is_allowed = match self.pivot_did_not_happen {
            true => is_halted_at_pivot(&instance),
            false => instance.is_cancellable,
        };
        if !is_allowed {
            return Err(self.refusal(&instance, store));
        }
        if !self.yes {
            for (label, value) in effects::of_cancel(&instance) {
                store.output().note(format!("{label}: {value}"));
            }
            return Err(unconfirmed(&format!("cancel {}", name(&instance))));
        }
        let instances = SagaInstances::of(&*instance.saga, sagas);
        let resolution = if self.pivot_did_not_happen {
            store.bounded_call(instances.rule_out_pivot(&instance.id, &self.reason)).await?
        } else {
            store.bounded_call(instances.cancel(&instance.id, &self.reason)).await?
        };
        if resolution != SagaResolution::Done {
            return Err(self.refusal(&self.instance.find(sagas, store).await?, store));
        }
        self.instance.report("cancelled the instance", sagas, store).await
    }

    fn refusal(&self, instance: &SagaInstance, store: &Store<'_>) -> Failure {
        const LATER: &str = "try again once a worker has finished the attempt";
        let failed = |text: String| Failure::new(Exit::Failed, text);
        let failure = match (&instance.fault, pivot_obstacle(instance), instance.current_step()) {
            (Some(fault), ..) => failed(fault.clone()),
            (_, Some(obstacle), _) if instance.is_past_pivot() => {
                failed(obstacle).help("let the instance finish, and reverse it as a new process")
            }
            (_, Some(obstacle), _) if is_halted_at_pivot(instance) => {
                failed(obstacle).help(rule_out_advice(instance, store))
            }
            (_, Some(obstacle), _) => {
                failed(obstacle).help("wait until the step succeeds, is refused or halts")
            }
            (.., Some(_)) if self.pivot_did_not_happen => {
                failed("it has not halted at a pivot".to_owned())
                    .help("leave out --pivot-did-not-happen")
            }
            (.., Some(step)) => {
                failed(format!("step {} is running or was interrupted", step.name)).help(LATER)
            }
            (.., None) => failed(format!("it is already {}", instance_status(instance))),
        };
        failure.during(format!("cancel {}", name(instance)))
    }
}

pub(super) fn cancel_advice(instance: &SagaInstance, store: &Store<'_>) -> String {
    let cancel = store.command(&format!("cancel {} --reason TEXT", quoted(&name(instance))));
    format!("to have a worker undo it: {cancel}")
}

pub(super) fn rule_out_advice(instance: &SagaInstance, store: &Store<'_>) -> String {
    let cancel = format!("cancel {} --pivot-did-not-happen --reason TEXT", quoted(&name(instance)));
    format!("if you have verified that the pivot took no effect: {}", store.command(&cancel))
}
