//! Opens the database and creates the tables. In production, migrations create them.

use sqlx::PgPool;

const TABLES: &str = "
    CREATE TABLE imports (
        id BIGSERIAL PRIMARY KEY,
        tenant TEXT NOT NULL,
        document TEXT NOT NULL,
        status TEXT NOT NULL DEFAULT 'running', -- or finished, cancelled, superseded
        upload TEXT, -- until it is split
        chunks INT);

    CREATE UNIQUE INDEX ON imports (tenant, document) WHERE status = 'running';

    CREATE TABLE chunks (
        id BIGSERIAL PRIMARY KEY,
        import BIGINT NOT NULL REFERENCES imports,
        number INT NOT NULL,
        tenant TEXT NOT NULL,
        text TEXT NOT NULL,
        status TEXT NOT NULL DEFAULT 'waiting', -- or sent, stored, failed
        due_at TIMESTAMPTZ NOT NULL DEFAULT now(), -- while sent: when its place expires
        ticket INT NOT NULL DEFAULT 0, -- counts its messages
        failures INT NOT NULL DEFAULT 0,
        error TEXT,
        embedding TEXT);

    CREATE INDEX ON chunks (import);
    CREATE INDEX ON chunks (tenant, due_at, id) WHERE status = 'waiting';
    CREATE INDEX ON chunks (tenant) WHERE status = 'sent';
    CREATE INDEX ON chunks (import, number) WHERE status IN ('waiting', 'sent');

    CREATE TABLE reports (import BIGINT NOT NULL, status TEXT NOT NULL, failed INT[] NOT NULL)";

pub(crate) async fn open(url: &str) -> sqlx::Result<PgPool> {
    let pool = PgPool::connect(url).await?;
    let mut tx = pool.begin().await?;
    // Replicas that start together take turns.
    sqlx::query("SELECT pg_advisory_xact_lock(1)").execute(&mut *tx).await?;
    let exists = sqlx::query_scalar::<_, bool>("SELECT to_regclass('imports') IS NOT NULL");
    if !exists.fetch_one(&mut *tx).await? {
        sqlx::raw_sql(TABLES).execute(&mut *tx).await?;
    }
    tx.commit().await?;
    Ok(pool)
}
