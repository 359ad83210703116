//! Starting the subscriptions of a service.

use std::time::Duration;

use acemq::{Client, Consumer, Event as _, consume::Router};
use anyhow::Result;
use lapin::{
    Channel, ExchangeKind,
    options::{
        BasicConsumeOptions, BasicQosOptions, ExchangeDeclareOptions, QueueBindOptions,
        QueueDeclareOptions,
    },
    types::{AMQPValue, FieldTable},
};

use crate::{
    bench::{Bench, queue_name},
    finding::Measure,
    ledger,
    pairs::{Pair, Side, alternate_sides, timed_with_output},
    raw::Raw,
    row::Row,
    typed::{OrderPlaced, ignore},
};

const ABOUT: &str = "starting subscriptions with default settings one after the other, against lapin \
    declaring an exchange, a quorum queue, a dead-letter queue and their bindings for each, without \
    acemq's parking and delay queues; the queues exist, as at a restart";
const DEAD_LETTER_EXCHANGE: &str = "acemq.dlx";

pub(super) fn rows() -> Vec<Row> {
    let row = Row::compare("distance/subscribe", ABOUT, Measure::time_at_most(1.0), run);
    vec![row.messages(10).at_round_trip(Duration::from_millis(10))]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let names = || (0..bench.messages).map(|_| queue_name()).collect::<Vec<_>>();
    let (ours, theirs) = (names(), names());
    let reading = async |side| match side {
        Side::Acemq => {
            // A new client, which remembers no declaration.
            let mq = acemq::connect(&bench.broker).await?;
            let (took, _consumers) = timed_with_output(subscribe(mq.clone(), ours.clone())).await?;
            mq.close().await?;
            Ok(took)
        }
        Side::Reference => {
            let raw = Raw::connect(&bench.broker).await?;
            let (took, _consumers) =
                timed_with_output(by_hand(raw.clone(), theirs.clone())).await?;
            raw.close().await?;
            Ok(took)
        }
    };
    let pairs = alternate_sides(bench.rounds, reading).await;
    for queue in ours.iter().chain(&theirs) {
        ledger::delete_queues(&bench.mq, queue).await?;
    }
    bench.mq.delete_exchange(OrderPlaced::EXCHANGE).await?;
    pairs
}

async fn subscribe(mq: Client, queues: Vec<String>) -> Result<Vec<Consumer>> {
    let mut consumers = Vec::new();
    for queue in queues {
        consumers.push(mq.subscribe(&queue, Router::new().on_event(ignore)).await?);
    }
    Ok(consumers)
}

async fn by_hand(raw: Raw, queues: Vec<String>) -> Result<Vec<(Channel, lapin::Consumer)>> {
    let mut consumers = Vec::new();
    for queue in queues {
        let channel = raw.consuming().await?;
        let dlq = format!("{queue}.dlq");
        declare_exchange(&channel, DEAD_LETTER_EXCHANGE, ExchangeKind::Direct).await?;
        declare_bound(&channel, &dlq, &[], (DEAD_LETTER_EXCHANGE, &dlq)).await?;
        declare_exchange(&channel, OrderPlaced::EXCHANGE, ExchangeKind::Topic).await?;
        let arguments = [
            ("x-queue-type", "quorum"),
            ("x-dead-letter-exchange", DEAD_LETTER_EXCHANGE),
            ("x-dead-letter-routing-key", &dlq),
        ];
        declare_bound(&channel, &queue, &arguments, (OrderPlaced::EXCHANGE, OrderPlaced::TYPE))
            .await?;
        channel.basic_qos(20, BasicQosOptions::default()).await?;
        let options = BasicConsumeOptions::default();
        let consumer =
            channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
        consumers.push((channel, consumer));
    }
    Ok(consumers)
}

async fn declare_exchange(channel: &Channel, name: &str, kind: ExchangeKind) -> Result<()> {
    let durable = ExchangeDeclareOptions { durable: true, ..ExchangeDeclareOptions::default() };
    Ok(channel.exchange_declare(name.into(), kind, durable, FieldTable::default()).await?)
}

async fn declare_bound(
    channel: &Channel,
    queue: &str,
    arguments: &[(&str, &str)],
    (exchange, routing_key): (&str, &str),
) -> Result<()> {
    let mut table = FieldTable::default();
    for &(name, value) in arguments {
        table.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    let durable = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    channel.queue_declare(queue.into(), durable, table).await?;
    let (options, none) = (QueueBindOptions::default(), FieldTable::default());
    Ok(channel.queue_bind(queue.into(), exchange.into(), routing_key.into(), options, none).await?)
}
