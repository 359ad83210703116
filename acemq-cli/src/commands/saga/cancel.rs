//! `acemq saga cancel`: having a worker undo an unfinished instance.

use acemq::{SagaInstance, SagaInstances, SagaResolution, SagaStore};
use clap::{Args, builder::NonEmptyStringValueParser};

use super::{
    InstanceArguments,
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
/// running, only the service can cancel it.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Cancel {
    #[command(flatten)]
    instance: InstanceArguments,
    /// Reason to store with the instance
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reason: String,
    /// Confirm the cancellation, which cannot be taken back
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq saga cancel booking/trip-7 --reason 'the guest called' --yes";

impl Cancel {
    pub(super) async fn run(self, sagas: &impl SagaStore, store: &Store<'_>) -> Result {
        let instance = self.instance.find(sagas, store).await?;
        if !instance.is_cancellable {
            return Err(refusal(&instance));
        }
        if !self.yes {
            return Err(unconfirmed(&format!("cancel {}", name(&instance))));
        }
        let instances = SagaInstances::of(&*instance.saga, sagas);
        let resolution = store.bounded_call(instances.cancel(&instance.id, &self.reason)).await?;
        if resolution != SagaResolution::Done {
            return Err(refusal(&self.instance.find(sagas, store).await?));
        }
        self.instance.report("cancelled the instance", sagas, store).await
    }
}

pub(super) fn cancel_advice(instance: &SagaInstance, store: &Store<'_>) -> String {
    let cancel = store.command(&format!("cancel {} --reason TEXT", quoted(&name(instance))));
    format!("to have a worker undo it: {cancel}")
}

fn refusal(instance: &SagaInstance) -> Failure {
    let failure = match (&instance.fault, instance.current_step()) {
        (Some(fault), _) => Failure::new(Exit::Failed, fault),
        (None, Some(step)) => {
            Failure::new(Exit::Failed, format!("step {} is running or was interrupted", step.name))
                .help("try again once a worker has finished the attempt")
        }
        (None, None) => {
            Failure::new(Exit::Failed, format!("it is already {}", instance_status(instance)))
        }
    };
    failure.during(format!("cancel {}", name(instance)))
}
