//! The cost of a metrics recorder or tracing subscriber.
//!
//! A global one cannot be uninstalled, so each reading runs on a new thread with a local listener,
//! runtime and client.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use acemq::testing::MemoryBroker;
use anyhow::{Result, anyhow, ensure};
use metrics_exporter_prometheus::PrometheusBuilder;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::{
    error::OTelSdkResult,
    trace::{BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider, SpanData, SpanExporter},
};
use tracing_subscriber::{filter::LevelFilter, layer::SubscriberExt as _};

use super::consume::{MANY_HANDLERS, consume};
use crate::{
    bench::{Bench, QueueKind::Classic, declare, send_all},
    finding::Measure,
    pairs::{Pair, Reading, alternate, timed},
    row::Row,
};

const METRICS: &str = "`send_all` and then consuming it all, on one thread, with the \
    Prometheus recorder, against the same without a listener";
const TRACES: &str = "`send_all` and then consuming it all, on one thread, with the \
    OpenTelemetry layer sampling every span and a batch exporter that only counts, against the same \
    without a listener";

/// Takes a reading at a broker's URL with that many messages.
type Measurement = fn(&str, usize) -> Result<Reading>;

pub(super) fn rows() -> Vec<Row> {
    let listeners: [(_, _, Measurement); 2] =
        [("metrics", METRICS, metrics), ("traces", TRACES, traces)];
    let rows = listeners.into_iter().flat_map(|(name, about, with_listener)| {
        let classic = async move |bench: &Bench| on_rabbitmq(bench, with_listener).await;
        let memory = async move |bench: &Bench| in_memory(bench, with_listener).await;
        let measure = Measure::FOR_INFORMATION;
        [
            Row::compare(format!("telemetry/{name}/classic"), about, measure, classic),
            Row::compare(format!("telemetry/{name}/memory"), about, measure, memory),
        ]
    });
    rows.map(|row| row.messages(3_000)).collect()
}

async fn on_rabbitmq(bench: &Bench, with_listener: Measurement) -> Result<Vec<Pair>> {
    compare(bench, &bench.broker, with_listener).await
}

async fn in_memory(bench: &Bench, with_listener: Measurement) -> Result<Vec<Pair>> {
    compare(bench, &MemoryBroker::new().url(), with_listener).await
}

async fn compare(bench: &Bench, url: &str, with_listener: Measurement) -> Result<Vec<Pair>> {
    let messages = bench.messages;
    let reading = |measure: Measurement| {
        let reading = std::thread::scope(|scope| scope.spawn(|| measure(url, messages)).join());
        // Otherwise `tracing` keeps the dropped subscriber's callsites enabled.
        tracing::callsite::rebuild_interest_cache();
        reading.map_err(|_| anyhow!("a reading panicked"))?
    };
    alternate(bench.rounds, async || reading(send_and_consume), async || reading(with_listener))
        .await
}

fn metrics(url: &str, messages: usize) -> Result<Reading> {
    let recorder = PrometheusBuilder::new().build_recorder();
    let reading = metrics::with_local_recorder(&recorder, || send_and_consume(url, messages))?;
    let all = format!("outcome=\"acked\"}} {messages}\n");
    ensure!(recorder.handle().render().contains(&all), "the recorder has missed messages");
    Ok(reading)
}

fn traces(url: &str, messages: usize) -> Result<Reading> {
    let (spans, exported) = (2 * messages, Arc::<AtomicUsize>::default());
    let batches = BatchSpanProcessor::builder(Counting(Arc::clone(&exported)))
        .with_batch_config(BatchConfigBuilder::default().with_max_queue_size(spans).build());
    let provider = SdkTracerProvider::builder().with_span_processor(batches.build()).build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("bench"));
    let subscriber = tracing_subscriber::registry().with(LevelFilter::INFO).with(layer);
    let reading =
        tracing::subscriber::with_default(subscriber, || send_and_consume(url, messages))?;
    provider.shutdown()?;
    let exported = exported.load(Ordering::Relaxed);
    ensure!(exported == spans, "{exported} spans were exported, not {spans}");
    Ok(reading)
}

fn send_and_consume(url: &str, messages: usize) -> Result<Reading> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mq = acemq::connect(url).await?;
        let queue = declare(&mq, Classic).await?;
        let sending = send_all(mq.clone(), queue.clone(), messages);
        let consuming = consume(mq.clone(), queue.clone(), messages, MANY_HANDLERS);
        let reading = timed(async {
            sending.await?;
            consuming.await
        })
        .await?;
        mq.delete_queue(&queue).await?;
        mq.close().await?;
        Ok(reading)
    })
}

#[derive(Debug)]
struct Counting(Arc<AtomicUsize>);

impl SpanExporter for Counting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.fetch_add(batch.len(), Ordering::Relaxed);
        Ok(())
    }
}
