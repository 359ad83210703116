//! The instance that a command names.

use acemq::saga::{SagaInstance, SagaInstances, store::SagaStore};
use clap::Args;

use super::view::{InstanceView, instance_status, name};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    store::Store,
};

// Identifies an instance.
#[derive(Args, Debug)]
pub(super) struct InstanceArguments {
    /// Instance as SAGA/ID, which is also the correlation id of its messages
    #[arg(value_name = "SAGA/ID")]
    pub(super) instance: String,
    /// Instance id, if the first argument is only the saga name
    id: Option<String>,
}

impl InstanceArguments {
    pub(super) async fn find(
        &self,
        sagas: &impl SagaStore,
        store: &Store<'_>,
    ) -> Result<SagaInstance> {
        let help = format!("{} lists the instances", store.command("list --all"));
        let apart = self.id.as_deref().map(|id| (self.instance.as_str(), id));
        let Some((saga, id)) = apart.or_else(|| self.instance.split_once('/')) else {
            let text = format!("invalid instance {}: expected SAGA/ID", self.instance);
            return Err(Failure::usage(text).help(help));
        };
        store.bounded_call(SagaInstances::of(saga, sagas).find(id)).await?.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("saga {saga} has no instance {id}")).help(help)
        })
    }

    /// Prints what was `done`, and the state that the instance is now in.
    pub(super) async fn report(
        &self,
        done: &str,
        sagas: &impl SagaStore,
        store: &Store<'_>,
    ) -> Result {
        let now = self.find(sagas, store).await?;
        let output = store.output();
        if output.is_json() {
            return output.object(&InstanceView::of(&now));
        }
        output.line(format!("{done}; {} is {}", name(&now), instance_status(&now)))
    }
}
