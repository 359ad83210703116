//! Checks for PostgreSQL tables without the vacuum options that new outbox and saga tables get.

use sqlx::{PgPool, Row as _};

use super::finding::{Finding, Status};

const OPTIONS: [(&str, &str); 2] =
    [("autovacuum_vacuum_scale_factor", "0.01"), ("vacuum_index_cleanup", "on")];

/// In a smaller table, the default threshold leaves too few dead rows for a warning.
const LARGE: i64 = 100_000;

/// A partitioned table has no options, so its partitions are returned instead.
const RELATIONS: &str = "SELECT oid::regclass::text, reltuples::bigint, \
    ARRAY(SELECT option_name FROM pg_options_to_table(reloptions)) \
    FROM pg_class WHERE relkind = 'r' AND oid IN (SELECT to_regclass($1) \
    UNION SELECT relid FROM pg_partition_tree(to_regclass($1))) ORDER BY 1";

pub(super) async fn check(pool: &PgPool, tables: &[&str]) -> Vec<Finding> {
    without_options(pool, tables).await.unwrap_or_else(|error| {
        vec![Status::Unknown.of("vacuum", format!("cannot read the catalog: {error}"))]
    })
}

async fn without_options(pool: &PgPool, tables: &[&str]) -> sqlx::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    // An unnamed statement in a transaction also works through a pooler.
    let mut transaction = pool.begin().await?;
    for table in tables {
        let quoted = format!("\"{}\"", table.replace('.', "\".\""));
        let relations = sqlx::query(RELATIONS).bind(quoted).persistent(false);
        for row in relations.fetch_all(&mut *transaction).await? {
            let present: Vec<String> = row.try_get(2)?;
            findings.extend(finding(row.try_get(0)?, row.try_get(1)?, &present));
        }
    }
    transaction.commit().await?;
    Ok(findings)
}

/// An option that is `present` with another value is taken as deliberate.
fn finding(table: &str, rows: i64, present: &[String]) -> Option<Finding> {
    let missing = OPTIONS.iter().filter(|(name, _)| !present.iter().any(|option| option == name));
    let missing = Vec::from_iter(missing.map(|(name, value)| format!("{name} = {value}")));
    if missing.is_empty() {
        return None;
    }
    let (status, effect) = match rows {
        ..LARGE => (Status::Ok, "but is still small"),
        _ => (Status::Warning, "so dead rows slow its claims"),
    };
    let text = format!("{table} lacks acemq's vacuum options, {effect}");
    let advice = format!("as its owner, run ALTER TABLE {table} SET ({})", missing.join(", "));
    Some(status.of("vacuum", text).about(table).advise(advice))
}
