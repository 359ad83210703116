//! `acemq outbox discard`.

use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, Postgres};
use tempfile::tempfile;

use super::time_to_exit;
use crate::{
    bench::Bench,
    finding::Measure,
    outbox::{self, Outbox},
    pairs::{Pair, Reading, Side, alternate_sides, timed},
    program,
    row::Row,
};

const ABOUT: &str = "`acemq outbox discard --all-stuck`, which lists the records and deletes 1,000 \
    at a time, against connecting and one `DELETE`";

pub(super) fn rows() -> Vec<Row> {
    vec![Row::compare("program/discard", ABOUT, Measure::time_at_most(15.0), run).messages(20_000)]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    alternate_sides(bench.rounds, async |side| {
        outbox::in_postgres(bench, async |outbox| reading(bench, outbox, side).await).await
    })
    .await
}

async fn reading(bench: &Bench, outbox: &Outbox<Postgres>, side: Side) -> Result<Reading> {
    let table = &outbox.table;
    outbox.fill(&bench.mq, "orders", bench.messages).await?;
    let exhaust = format!("UPDATE {table} SET attempts = 99");
    sqlx::query(AssertSqlSafe(exhaust)).execute(&outbox.pool).await?;
    let took = match side {
        Side::Acemq => {
            let mut command = program::acemq(bench)?;
            command.args(["outbox", "discard", "--all-stuck", "--yes", "--table"]).arg(table);
            time_to_exit(command, tempfile()?).await?
        }
        Side::Reference => timed(with_sqlx(bench.postgres.clone(), table.clone())).await?,
    };
    let count = format!("SELECT count(*) FROM {table}");
    let left: i64 = sqlx::query_scalar(AssertSqlSafe(count)).fetch_one(&outbox.pool).await?;
    ensure!(left == 0, "{left} records are left");
    Ok(took)
}

async fn with_sqlx(url: String, table: String) -> Result<()> {
    let mut connection = PgConnection::connect(&url).await?;
    let delete = format!("DELETE FROM {table} WHERE published_at IS NULL AND attempts >= 10");
    sqlx::query(AssertSqlSafe(delete)).execute(&mut connection).await?;
    Ok(connection.close().await?)
}
