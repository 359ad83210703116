//! An outbox relay. `scripts/check-rollback` also builds this file against the previous release, so it
//! can use only that API.

use std::env;

use acemq::{Client, OutboxRelay};
use acemq_sql::PostgresOutbox;
use anyhow::Result;
use sqlx::PgPool;

/// Its small batches let two relays share a backlog.
pub(crate) fn start(mq: &Client, pool: &PgPool) -> OutboxRelay {
    OutboxRelay::builder(mq, PostgresOutbox::new(pool.clone())).batch(2).start()
}

mod on_demand {
    use super::*;

    #[tokio::test]
    #[ignore = "the rollback test runs it in the previous release"]
    async fn relays_until_it_is_killed() -> Result<()> {
        let mq = acemq::connect(env::var("ACEMQ_RELAY_BROKER")?).await?;
        let _relay = start(&mq, &PgPool::connect(&env::var("ACEMQ_RELAY_DATABASE")?).await?);
        std::future::pending().await
    }
}
