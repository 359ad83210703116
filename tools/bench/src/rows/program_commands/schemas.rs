//! `acemq schemas list`.

use acemq_sql::SqlSchemaRegistry;
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};
use tempfile::NamedTempFile;

use super::time_to_exit;
use crate::{
    bench::{Bench, table_name},
    finding::Measure,
    pairs::{Pair, Side, alternate_sides, timed},
    program,
    row::Row,
};

const ABOUT: &str = "`acemq schemas list` of ten subjects, with a schema for each message, against \
    connecting and one query that numbers the versions";

pub(super) fn rows() -> Vec<Row> {
    vec![Row::compare("program/schemas", ABOUT, Measure::time_at_most(10.0), run).messages(10_000)]
}

async fn run(bench: &Bench) -> Result<Vec<Pair>> {
    let (pool, table, schemas) = (bench.postgres_pool().await?, table_name(), bench.messages);
    SqlSchemaRegistry::new(pool.clone()).table(&table)?.create_table_if_absent().await?;
    let fill = format!(
        "INSERT INTO {table} (id, fingerprint, format, subject, definition, registered_at) \
         SELECT n, lpad(n::text, 64, '0'), 'json-schema', 's' || n % 10, n::text, now() \
         FROM generate_series(1, {schemas}) AS n"
    );
    sqlx::query(AssertSqlSafe(fill)).execute(&pool).await?;
    let pairs = alternate_sides(bench.rounds, async |side| {
        if side == Side::Reference {
            return timed(with_sqlx(bench.postgres.clone(), table.clone(), schemas)).await;
        }
        let file = NamedTempFile::new()?;
        let mut command = program::acemq(bench)?;
        command.args(["schemas", "list", "--table"]).arg(&table);
        let took = time_to_exit(command, file.reopen()?).await?;
        let lines = std::fs::read_to_string(file.path())?.lines().count();
        ensure!(lines == schemas, "{lines} of {schemas} schemas were listed");
        Ok(took)
    })
    .await;
    sqlx::query(AssertSqlSafe(format!("DROP TABLE {table}, {table}_seq"))).execute(&pool).await?;
    pool.close().await;
    pairs
}

async fn with_sqlx(url: String, table: String, schemas: usize) -> Result<()> {
    let mut connection = PgConnection::connect(&url).await?;
    let list = format!(
        "SELECT id, subject, format, definition, \
         row_number() OVER (PARTITION BY subject ORDER BY registered_at, id) \
         FROM {table} ORDER BY registered_at, id"
    );
    let rows = sqlx::query(AssertSqlSafe(list)).fetch_all(&mut connection).await?;
    ensure!(rows.len() == schemas, "{} of {schemas} schemas were read", rows.len());
    Ok(connection.close().await?)
}
