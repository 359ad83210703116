//! `acemq topology apply`.

use std::fs;

use anyhow::{Result, ensure};
use lapin::{
    Connection, ConnectionProperties,
    options::QueueDeclareOptions,
    types::{AMQPValue, FieldTable},
};
use tempfile::{NamedTempFile, tempfile};

use super::time_to_exit;
use crate::{
    bench::{Bench, queue_name},
    finding::Measure,
    pairs::{Pair, Side, alternate_sides, timed},
    program,
    row::Row,
};

const ABOUT: &str = "`acemq topology apply` of new classic queues, one for each message, against \
    lapin, which declares them in turn; only the CLI first checks that none conflicts";

pub(super) fn rows() -> Vec<Row> {
    vec![Row::compare("program/topology", ABOUT, Measure::time_at_most(1.6), run).messages(1_000)]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    alternate_sides(bench.rounds, async |side| {
        let queues = Vec::from_iter((0..bench.messages).map(|_| queue_name()));
        let took = match side {
            Side::Acemq => {
                let file = NamedTempFile::with_suffix(".toml")?;
                let entry =
                    |name: &String| format!("[[queues]]\nname = '{name}'\ntype = 'classic'\n");
                fs::write(file.path(), queues.iter().map(entry).collect::<String>())?;
                let mut command = program::acemq(bench)?;
                command.args(["topology", "apply"]).arg(file.path());
                time_to_exit(command, tempfile()?).await?
            }
            Side::Reference => timed(with_lapin(bench.broker.clone(), queues.clone())).await?,
        };
        for queue in &queues {
            ensure!(bench.mq.inspect_queue(queue).await?.is_some(), "queue {queue} is missing");
            bench.mq.delete_queue(queue).await?;
        }
        Ok(took)
    })
    .await
}

async fn with_lapin(url: String, queues: Vec<String>) -> Result<()> {
    let connection = Connection::connect(&url, ConnectionProperties::default()).await?;
    let channel = connection.create_channel().await?;
    for queue in queues {
        let options = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("classic".as_bytes().into()));
        channel.queue_declare(queue.into(), options, arguments).await?;
    }
    Ok(connection.close(200, "OK".into()).await?)
}
