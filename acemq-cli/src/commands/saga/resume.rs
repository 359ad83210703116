//! `acemq saga resume`: continuing halted instances, and making a wait check again.

use acemq::{SagaFilter, SagaInstance, SagaInstances, SagaResolution, SagaStore};
use clap::Args;

use super::{
    InstanceArguments,
    diagnosis::diagnose,
    effects::RESEND_WARNING,
    view::{instance_status, name},
};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    output::{counted, escape::quoted},
    store::{Change, Store, unconfirmed},
};

/// Resume a halted instance, or make a waiting one check its condition again
///
/// A worker runs the halted step with fresh attempts. If that is a message step that got no reply,
/// its command is sent again under a new id, which needs --yes.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Resume {
    #[command(flatten)]
    instance: InstanceArguments,
    /// Resume every instance that has halted at this step; give only the saga's name
    #[arg(long, value_name = "NAME", conflicts_with = "id", allow_hyphen_values = true)]
    step: Option<String>,
    /// Confirm that commands without a reply are sent again
    #[arg(long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq saga resume booking/trip-7
  acemq saga resume booking --step points";

impl Resume {
    pub(super) async fn run(self, sagas: &impl SagaStore, store: &Store<'_>) -> Result {
        match &self.step {
            Some(step) => self.all_at(step, sagas, store).await,
            None => self.one(sagas, store).await,
        }
    }

    async fn one(&self, sagas: &impl SagaStore, store: &Store<'_>) -> Result {
        let instance = self.instance.find(sagas, store).await?;
        let diagnosis = diagnose(&instance);
        if !diagnosis.can_resume {
            return Err(refusal(&instance, store));
        }
        if diagnosis.would_resend() && !self.yes {
            return Err(unconfirmed_resend(&name(&instance), store));
        }
        let instances = SagaInstances::of(&*instance.saga, sagas);
        if store.bounded_call(instances.resume(&instance.id)).await? != SagaResolution::Done {
            return Err(refusal(&self.instance.find(sagas, store).await?, store));
        }
        let verb = if instance.is_halted { "run" } else { "check" };
        let step = instance.current_step().map_or("", |step| &step.name);
        self.instance.report(&format!("a worker will {verb} step {step} again"), sagas, store).await
    }

    async fn all_at(&self, step: &str, sagas: &impl SagaStore, store: &Store<'_>) -> Result {
        let saga = &self.instance.instance;
        if saga.contains('/') {
            return Err(Failure::usage(format!("--step takes a saga's name, not instance {saga}"))
                .help("leave out --step to resume one instance"));
        }
        let instances = SagaInstances::of(saga, sagas);
        let halted = store.bounded_call(halted_at(&instances, step)).await?;
        if halted.is_empty() {
            let text = format!("no instance of {saga} has halted at step {step}");
            let help = format!("{} lists the halted instances", store.command("list --halted"));
            return Err(Failure::new(Exit::NotFound, text).help(help));
        }
        let resent = halted.iter().filter(|it| diagnose(it).would_resend()).count() as u64;
        if resent > 0 && !self.yes {
            return Err(unconfirmed_resend(&counted(resent, "instance"), store));
        }
        let resume = async |report: &(dyn Fn(u64) + Sync)| {
            let mut resumed = 0;
            for instance in &halted {
                // Any other outcome means that its halt has ended meanwhile.
                resumed += u64::from(instances.resume(&instance.id).await? == SagaResolution::Done);
                report(resumed);
            }
            Ok(resumed)
        };
        let change = Change { done: "resumed", noun: "instance" };
        store.in_batches(change, halted.len() as u64, resume).await.map(drop)
    }
}

/// Every instance that has halted at the step.
pub(crate) async fn halted_at(
    instances: &SagaInstances<'_, impl SagaStore>,
    step: &str,
) -> acemq::Result<Vec<SagaInstance>> {
    let mut halted = instances.list(&SagaFilter::new().halted().limit(usize::MAX)).await?;
    halted.retain(|instance| instance.current_step().is_some_and(|current| current.name == step));
    Ok(halted)
}

fn unconfirmed_resend(senders: &str, store: &Store<'_>) -> Failure {
    store.output().warn(RESEND_WARNING);
    unconfirmed(&format!("send the command of {senders} again under a new id"))
}

fn refusal(instance: &SagaInstance, store: &Store<'_>) -> Failure {
    let text = match &instance.fault {
        Some(fault) => fault.clone(),
        None if instance.is_held => "a worker is running it".to_owned(),
        None if instance.waits_until.is_some() => "it still waits for a reply".to_owned(),
        None => format!("it is {}, not halted or waiting", instance_status(instance)),
    };
    let show = store.command(&format!("show {}", quoted(&name(instance))));
    Failure::new(Exit::Failed, text)
        .during(format!("resume {}", name(instance)))
        .help(format!("{show} shows its current state"))
}
