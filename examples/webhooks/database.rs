//! Opens the database and creates the tables. In production, migrations create them.

use sqlx::PgPool;

const TABLES: &str = "
    CREATE TABLE endpoints (
        id TEXT PRIMARY KEY CHECK (id ~ '^[A-Za-z0-9_-]{1,64}$'), -- part of a timer's name
        url TEXT NOT NULL,
        max_in_flight INT NOT NULL CHECK (max_in_flight BETWEEN 1 AND 16),
        ordered BOOLEAN NOT NULL CHECK (NOT ordered OR max_in_flight = 1),
        enabled BOOLEAN NOT NULL DEFAULT true,
        paused_until TIMESTAMPTZ,
        succeeded_at TIMESTAMPTZ NOT NULL DEFAULT '-infinity');

    CREATE TABLE deliveries (
        id BIGSERIAL PRIMARY KEY,
        endpoint TEXT NOT NULL REFERENCES endpoints,
        body TEXT NOT NULL,
        status TEXT NOT NULL DEFAULT 'waiting', -- or calling, delivered, failed
        due_at TIMESTAMPTZ NOT NULL DEFAULT now(), -- while calling: the end of the lease
        calls INT NOT NULL DEFAULT 0,
        failures INT NOT NULL DEFAULT 0,
        first_failed_at TIMESTAMPTZ,
        error TEXT);

    CREATE INDEX ON deliveries (endpoint, status);
    CREATE INDEX ON deliveries (endpoint, id) WHERE status IN ('waiting', 'calling');
    CREATE INDEX ON deliveries (endpoint, due_at, id) WHERE status IN ('waiting', 'calling')";

pub(crate) async fn open(url: &str) -> sqlx::Result<PgPool> {
    let pool = PgPool::connect(url).await?;
    let mut tx = pool.begin().await?;
    // Replicas that start together take turns.
    sqlx::query("SELECT pg_advisory_xact_lock(1)").execute(&mut *tx).await?;
    let exists = sqlx::query_scalar::<_, bool>("SELECT to_regclass('deliveries') IS NOT NULL");
    if !exists.fetch_one(&mut *tx).await? {
        sqlx::raw_sql(TABLES).execute(&mut *tx).await?;
    }
    tx.commit().await?;
    Ok(pool)
}
