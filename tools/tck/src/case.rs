//! Runs the operations of one case on acemq's public API.

use std::{
    any::Any,
    collections::{HashMap, hash_map::Entry},
    time::Duration,
};

use acemq::{
    Client, HeaderValue, Headers, Json, OutboxRelay, Queue, RetryPolicy,
    claim_check::{ClaimCheck, FileClaimCheckStore},
    codec::{AnyFormat, Decode, Encode},
    idempotency::MemoryIdempotencyStore,
    outbox::MemoryOutboxStore,
    pipeline::Pipeline,
    request::Requester,
    scheduler::Scheduler,
    streams::StreamOffset,
    topology::Stream,
};
use serde_json::{Map, Value, json};

use crate::{
    failure::Failure,
    handler::{Tally, id_of},
    op::{Behaviour, Consume, Offset, Op, Outgoing},
};

type Result<T = Value> = std::result::Result<T, Failure>;

/// Applies an envelope to a message or an outbox record, whose builders share no trait.
macro_rules! with_envelope {
    ($builder:expr, $envelope:expr) => {{
        let (mut builder, envelope) = ($builder, $envelope);
        if let Some(id) = envelope.id {
            builder = builder.id(id);
        }
        if let Some(message_type) = envelope.r#type {
            builder = builder.message_type(message_type);
        }
        if let Some(version) = envelope.version {
            builder = builder.version(version);
        }
        if let Some(id) = envelope.correlation_id {
            builder = builder.correlation_id(id);
        }
        if let Some(id) = envelope.causation_id {
            builder = builder.causation_id(id);
        }
        builder.headers(headers(envelope.headers))
    }};
}

pub(crate) struct Case {
    mq: Client,
    /// Handles that stop their work when dropped.
    running: Vec<Box<dyn Any>>,
    tallies: HashMap<String, Tally>,
    requesters: HashMap<(String, String), Requester>,
    scheduler: Option<Scheduler>,
    outbox: Option<MemoryOutboxStore>,
    claim_check: Option<ClaimCheck<Json, FileClaimCheckStore>>,
}

impl Case {
    pub(crate) async fn begin(url: &str, name: &str, confirms: bool) -> acemq::Result<Self> {
        let connect = acemq::connect(url).client_name(name);
        Ok(Self {
            mq: if confirms { connect } else { connect.without_confirms() }.await?,
            running: Vec::new(),
            tallies: HashMap::new(),
            requesters: HashMap::new(),
            scheduler: None,
            outbox: None,
            claim_check: None,
        })
    }

    /// Drains the running handlers before their handles are dropped.
    pub(crate) async fn end(self) -> acemq::Result<()> {
        self.mq.close().await
    }

    pub(crate) async fn run(&mut self, op: Op) -> Result {
        match op {
            Op::Publish(message) => match self.claim_check.clone() {
                Some(codec) => return self.publish(message, codec).await,
                None => return self.publish(message, Json).await,
            },
            Op::Outbox(message) => return self.outbox(message).await,
            Op::Request { timeout_ms, message } => return self.request(message, timeout_ms).await,
            Op::Replay { from, queue, ids } => return self.replay(from, queue, ids).await,
            Op::Handled { handle } => return Ok(self.tally(handle).report()),
            Op::Schedule { delay_ms, message } => self.schedule(message, delay_ms).await?,
            Op::Consume(consume) => match self.claim_check.clone() {
                Some(codec) => self.consume(consume, codec).await?,
                None => self.consume(consume, AnyFormat).await?,
            },
            Op::DeclareStream { queue, max_age_ms } => {
                let stream = Stream::new(queue).max_age(Duration::from_millis(max_age_ms));
                self.mq.declare_queue(&stream.into()).await?;
            }
            Op::ReadStream { queue, handle, offset, behaviour } => {
                let handler = self.tally(handle).handler(behaviour, drop);
                let reader = self.mq.stream_consumer(queue).from(match offset {
                    Offset::First => StreamOffset::First,
                    Offset::Next => StreamOffset::Next,
                });
                self.running.push(Box::new(reader.start(handler).await?));
            }
            Op::Pipeline { name, steps, handle, behaviour } => {
                self.pipeline(name, &steps, handle, behaviour).await?;
            }
            Op::ClaimCheck { directory, threshold_bytes } => {
                let store = FileClaimCheckStore::new(directory);
                store.create_if_absent().await?;
                let codec = ClaimCheck::new(Json, store);
                self.claim_check = Some(codec.threshold(threshold_bytes));
            }
        }
        Ok(json!({}))
    }

    fn tally(&mut self, handle: String) -> Tally {
        self.tallies.entry(handle).or_default().clone()
    }

    async fn publish(&self, message: Outgoing, codec: impl Encode<Value>) -> Result {
        let mut publisher = self.mq.publisher(message.exchange, message.routing_key).codec(codec);
        if message.mandatory == Some(false) {
            publisher = publisher.allow_unroutable();
        }
        let receipt = with_envelope!(publisher.send(&message.body), message.envelope).await?;
        Ok(json!({ "messageId": receipt.message_id() }))
    }

    async fn outbox(&mut self, message: Outgoing) -> Result {
        let publisher = self.mq.publisher(message.exchange, message.routing_key);
        let record = with_envelope!(publisher.record(&message.body), message.envelope).await?;
        let store = self.outbox.get_or_insert_with(|| {
            let store = MemoryOutboxStore::new();
            self.running.push(Box::new(OutboxRelay::builder(&self.mq, store.clone()).start()));
            store
        });
        store.add(&record);
        Ok(json!({ "id": record.id() }))
    }

    async fn schedule(&mut self, message: Outgoing, delay_ms: u64) -> Result<()> {
        let scheduler = match &mut self.scheduler {
            Some(scheduler) => scheduler,
            none => none.insert(self.mq.scheduler().await?),
        };
        let delay = Duration::from_millis(delay_ms);
        scheduler.after(delay, message.exchange, message.routing_key, &message.body).await?;
        Ok(())
    }

    async fn request(&mut self, message: Outgoing, timeout_ms: u64) -> Result {
        let Outgoing { exchange, routing_key, body, .. } = message;
        let requester = match self.requesters.entry((exchange.clone(), routing_key.clone())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(self.mq.requester().await?),
        };
        let requests = requester.to::<Value, Value>(exchange, routing_key);
        let reply = requests.request(&body).timeout(Duration::from_millis(timeout_ms)).await;
        Ok(json!({ "reply": reply.map_err(Failure::of_request)? }))
    }

    async fn replay(&self, from: String, queue: String, ids: Vec<String>) -> Result {
        let replay = self.mq.replay(queue).out_of(from).filter(move |message| {
            serde_json::from_slice(message.body()).is_ok_and(|body| ids.contains(&id_of(&body)))
        });
        let outcome =
            replay.await.map_err(Failure::other)?.into_result().map_err(Failure::other)?;
        Ok(json!({ "replayed": outcome.moved }))
    }

    async fn consume(&mut self, consume: Consume, codec: impl Decode<Value>) -> Result<()> {
        let Consume { queue, handle, prefetch, size, retry, behaviour, idempotent } = consume;
        self.mq.declare_queue(&Queue::new(&*queue).dead_letters()).await?;
        let mut consumer = self.mq.consumer(queue).codec(codec).prefetch(prefetch);
        if let Some(retry) = retry {
            let delay = Duration::from_millis(retry.delay_ms);
            // RETRY-003 needs a delay queue that rejects its first message, which a quorum queue accepts.
            let policy = RetryPolicy::fixed(retry.max_attempts, delay).wait_in_classic_queues();
            consumer = consumer.retry(policy);
        }
        if idempotent {
            consumer = consumer.idempotent(MemoryIdempotencyStore::new());
        }
        let start = consumer.start(self.tally(handle).handler(behaviour, drop));
        self.running.push(match size {
            Some(size) => Box::new(start.group(size).await?),
            None => Box::new(start.await?),
        });
        Ok(())
    }

    async fn pipeline(
        &mut self,
        name: String,
        steps: &[String],
        handle: String,
        mut behaviour: HashMap<String, Behaviour>,
    ) -> Result<()> {
        let tally = self.tally(handle);
        let mut of = |step: &String| behaviour.remove(step).unwrap_or_default();
        // The kit expects a failed step to be dead-lettered at once.
        let once = RetryPolicy::none;
        let entry = Pipeline::<Value>::builder(&self.mq, name).shared_with_family();
        let start = match steps {
            [] => return Err(Failure::unsupported("a pipeline needs a step")),
            [only] => entry.last(only, tally.handler(of(only), drop)).retry(once()).start(),
            [first, middle @ .., last] => {
                let mut builder = entry.step(first, tally.handler(of(first), Some)).retry(once());
                for step in middle {
                    builder = builder.step(step, tally.handler(of(step), Some)).retry(once());
                }
                builder.last(last, tally.handler(of(last), drop)).retry(once()).start()
            }
        };
        self.running.push(Box::new(start.await?));
        Ok(())
    }
}

fn headers(object: Map<String, Value>) -> Headers {
    object.into_iter().map(|(name, value)| (name, header_value(value))).collect()
}

fn header_value(value: Value) -> HeaderValue {
    match value {
        Value::Null => HeaderValue::Null,
        Value::Bool(value) => value.into(),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => integer.into(),
            None => number.as_f64().map_or(HeaderValue::Null, Into::into),
        },
        Value::String(text) => text.into(),
        Value::Array(items) => HeaderValue::List(items.into_iter().map(header_value).collect()),
        Value::Object(object) => HeaderValue::Table(headers(object)),
    }
}
