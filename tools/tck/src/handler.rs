//! The kit's scripted handler, and the record of its calls.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use acemq::{HandlerError, Message};
use serde::Serialize;
use serde_json::{Value, json};

use crate::op::Behaviour;

/// The calls of all handlers that share a `handle`.
#[derive(Clone, Default)]
pub(crate) struct Tally(Arc<Mutex<Calls>>);

#[derive(Default, Serialize)]
struct Calls {
    counts: BTreeMap<String, u64>,
    redelivered: BTreeMap<String, u64>,
    order: Vec<String>,
}

type Handling<R> = Pin<Box<dyn Future<Output = Result<R, HandlerError>> + Send>>;

impl Tally {
    pub(crate) fn report(&self) -> Value {
        json!(*self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// A handler that records the call, sleeps, and then fails or returns `output` of the body.
    pub(crate) fn handler<R: 'static>(
        &self,
        behaviour: Behaviour,
        output: fn(Value) -> R,
    ) -> impl Fn(Message<Value>) -> Handling<R> + Clone + use<R> {
        let (tally, failures) = (self.clone(), Arc::new(Mutex::new(behaviour.fail_first)));
        move |message| {
            let id = id_of(message.payload());
            tally.record(&id, message.redelivered());
            let fails = match failures.lock().unwrap_or_else(PoisonError::into_inner).get_mut(&id) {
                Some(left @ 1..) => {
                    *left -= 1;
                    true
                }
                _ => false,
            };
            Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(behaviour.sleep_ms)).await;
                if fails {
                    return Err(HandlerError::from(format!("the case fails {id}")));
                }
                Ok(output(message.into_payload()))
            })
        }
    }

    fn record(&self, id: &str, redelivered: bool) {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *calls.counts.entry(id.to_owned()).or_default() += 1;
        if redelivered {
            *calls.redelivered.entry(id.to_owned()).or_default() += 1;
        }
        calls.order.push(id.to_owned());
    }
}

pub(crate) fn id_of(body: &Value) -> String {
    body["id"].as_str().map_or_else(|| body["id"].to_string(), str::to_owned)
}
