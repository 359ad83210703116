//! Durable sagas, through the public API and with paused time.

mod external;
mod in_process;
mod memory_store;
#[cfg(feature = "encryption")]
mod messages;
mod repeated_id;
mod snooze;
mod stranded;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::saga::{MemorySagaStore, SagaInstance, SagaInstances, StepContext};

const SECOND: Duration = Duration::from_secs(1);

/// The calls that steps made to other systems.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<String>>>);

impl Calls {
    fn note(&self, action: &str, step: &StepContext) {
        self.0.lock().unwrap().push(format!("{action} #{}", step.attempt()));
    }

    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }
}

async fn trip(store: &MemorySagaStore, id: &str) -> SagaInstance {
    SagaInstances::of("trip", store).find(id).await.unwrap().unwrap()
}
