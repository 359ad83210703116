//! `acemq trace` as the outbox and the inbox grow.

use std::process::Stdio;

use acemq_sql::SqlIdempotency;
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Postgres};

use super::{Figure, Rounds, figure};
use crate::{
    bench::Bench,
    outbox::{self, Outbox},
    program,
};

pub(super) const ABOUT: &str = "the time that `acemq trace` reports for its search of an outbox and \
    an inbox on PostgreSQL, without its start and without a broker, over the time with a hundredth \
    of the rows, in pairs; by id, and by text in a window that holds the same rows in both";

pub(super) const FIGURES: &[Figure] = &[
    figure("growth by id", "times", Some(2.0)),
    figure("growth by text", "times", Some(2.0)),
    figure("time by id", "ms", None),
    figure("time by text", "ms", None),
];

/// Row `n` was published and handled `n` seconds before this time.
const END: &str = "2026-01-01T00:00:00Z";
/// All order numbers have the same length, so none contains another.
const FIRST_ORDER: usize = 10_000_000;
const SEARCHES_PER_ROUND: usize = 4;

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let few = bench.messages.div_ceil(100);
    outbox::in_postgres(bench, async |small| {
        outbox::in_postgres(bench, async |large| {
            let measured = async {
                fill(small, few).await?;
                fill(large, bench.messages).await?;
                compare(bench, [small, large], few).await
            };
            let measured = measured.await;
            let drop = format!("DROP TABLE IF EXISTS {}, {}", inbox(small), inbox(large));
            sqlx::query(AssertSqlSafe(drop)).execute(&small.pool).await?;
            measured
        })
        .await
    })
    .await
}

fn inbox(outbox: &Outbox<Postgres>) -> String {
    format!("{}_in", outbox.table)
}

/// Inserts the oldest first, as a service does. The ids ascend, which builds the indexes faster.
async fn fill(outbox: &Outbox<Postgres>, rows: usize) -> Result<()> {
    let (table, inbox) = (&outbox.table, inbox(outbox));
    SqlIdempotency::new(outbox.pool.clone()).table(&inbox)?.create_table_if_absent().await?;
    let series = format!(
        "(SELECT 'm-' || (2 * {FIRST_ORDER} - n) AS id, {FIRST_ORDER} + n AS number, \
         TIMESTAMPTZ '{END}' - n * INTERVAL '1 second' AS at \
         FROM generate_series({rows}, 1, -1) AS n) AS series"
    );
    for sql in [
        format!(
            "INSERT INTO {table} (id, exchange_name, routing_key, body, body_encoding, \
             content_type, headers, created_at, published_at) SELECT id, '', 'orders', \
             '{{\"order\":\"no' || number || '\"}}', 'utf-8', 'application/json', \
             '{{\"x-acemq-type\":\"placed\"}}', at, at FROM {series}"
        ),
        format!(
            "INSERT INTO {inbox} SELECT 'orders/' || id, 'CONFIRMED', 'type:placed', at, \
             at + INTERVAL '1 day' FROM {series}"
        ),
        format!("ANALYZE {table}, {inbox}"),
    ] {
        sqlx::raw_sql(AssertSqlSafe(sql)).execute(&outbox.pool).await?;
    }
    Ok(())
}

async fn compare(bench: &Bench, outboxes: [&Outbox<Postgres>; 2], few: usize) -> Result<Rounds> {
    let since = format!(
        "SELECT to_char((TIMESTAMPTZ '{END}' - INTERVAL '{few} seconds') AT TIME ZONE 'UTC', \
         'YYYY-MM-DD\"T\"HH24:MI:SS\"Z\"')"
    );
    let since: String =
        sqlx::query_scalar(AssertSqlSafe(since)).fetch_one(&outboxes[0].pool).await?;
    let mut rounds = Vec::new();
    // The first round is a warm-up.
    for round in 0..=bench.rounds {
        let (mut by_id, mut by_text) = ([0.0; 2], [0.0; 2]);
        for search in round * SEARCHES_PER_ROUND..(round + 1) * SEARCHES_PER_ROUND {
            let row = 1 + search * 7_919 % few;
            let (id, text) =
                (format!("m-{}", 2 * FIRST_ORDER - row), format!("no{}", FIRST_ORDER + row));
            for side in [search % 2, 1 - search % 2] {
                by_id[side] += trace(bench, outboxes[side], &id, &[&id]).await?;
                by_text[side] +=
                    trace(bench, outboxes[side], &id, &[&text, "--since", &since]).await?;
            }
        }
        let [id_millis, text_millis] =
            [by_id, by_text].map(|it| it[1] * 1e3 / SEARCHES_PER_ROUND as f64);
        rounds.push(vec![by_id[1] / by_id[0], by_text[1] / by_text[0], id_millis, text_millis]);
    }
    Ok(rounds.split_off(1))
}

/// Checks that exactly the message `id` is found, and as handled. Returns the seconds.
async fn trace(
    bench: &Bench,
    outbox: &Outbox<Postgres>,
    id: &str,
    arguments: &[&str],
) -> Result<f64> {
    let mut command = program::acemq(bench)?;
    command.env_remove("ACEMQ_URL").arg("trace").args(arguments).arg("--no-management");
    command.args(["--outbox-table", &outbox.table, "--inbox-table", &inbox(outbox)]);
    let output = command.stderr(Stdio::null()).output().await?;
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let lines = lines.collect::<Result<Vec<Value>, _>>()?;
    let is_found =
        lines.len() == 2 && lines[0]["id"] == id && lines[0]["steps"][1]["state"] == "handled";
    ensure!(is_found, "{id} was not traced: {lines:?}");
    let gaps = &lines[1]["not_searched"];
    // The one gap is the broker, which it was not given.
    ensure!(
        gaps.as_array().is_some_and(|gaps| gaps.len() == 1),
        "a table was not searched: {gaps}"
    );
    lines[1]["seconds"].as_f64().context("the summary has no time")
}
