//! A simulated bank. It has its own database, so no transaction of the service covers it.

use std::time::Duration;

use anyhow::{Result, ensure};
use sqlx::SqlitePool;

pub(crate) const TABLES: &str =
    "CREATE TABLE IF NOT EXISTS charges (key TEXT PRIMARY KEY, cents INTEGER NOT NULL)";

const RESPONSE_TIME: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct Bank(pub(crate) SqlitePool);

impl Bank {
    /// Charges a card, at most once per key.
    pub(crate) async fn charge(&self, key: &str, card: &str, cents: u32) -> Result<()> {
        ensure!(card != "expired", acemq::fatal("the card was declined"));
        let insert = sqlx::query("INSERT INTO charges VALUES ($1, $2) ON CONFLICT DO NOTHING");
        insert.bind(key).bind(cents).execute(&self.0).await?;
        tokio::time::sleep(RESPONSE_TIME).await;
        Ok(())
    }

    /// Refunds the charge with this key, or blocks it if it has yet to arrive.
    pub(crate) async fn refund(&self, key: &str) -> Result<()> {
        sqlx::query("REPLACE INTO charges VALUES ($1, 0)").bind(key).execute(&self.0).await?;
        tokio::time::sleep(RESPONSE_TIME).await;
        Ok(())
    }
}
