//! The round trip that the rows at network distance actually get.

use std::time::Instant;

use anyhow::Result;
use lapin::options::BasicQosOptions;
use sqlx::{Connection as _, PgConnection};

use super::{Figure, Rounds, figure};
use crate::bench::Bench;

pub(super) const ABOUT: &str = "the time of RabbitMQ's `basic.qos` and of a PostgreSQL ping";

pub(super) const FIGURES: &[Figure] =
    &[figure("RabbitMQ", "ms", None), figure("PostgreSQL", "ms", None)];

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let channel = bench.raw.consuming().await?;
    let mut database = PgConnection::connect(&bench.postgres).await?;
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        let broker = millis(channel.basic_qos(1, BasicQosOptions::default())).await?;
        rounds.push(vec![broker, millis(database.ping()).await?]);
    }
    channel.close(200, "OK".into()).await?;
    database.close().await?;
    Ok(rounds)
}

async fn millis<E>(request: impl Future<Output = Result<(), E>>) -> Result<f64, E> {
    let started = Instant::now();
    request.await?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}
