//! Simulates a bank, a ticket office and a loyalty programme. They have their own database, so no
//! transaction of the service covers them.
//!
//! To take a partner down, insert its name into `outages`. To lose the first answer to each request
//! about a booking, insert its id into `lost_answers`.

use std::time::Duration;

use anyhow::{Result, ensure};
use sqlx::{SqlitePool, query, query_scalar};

pub(crate) const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS effects (
        key TEXT PRIMARY KEY, partner TEXT NOT NULL, booking TEXT NOT NULL, detail TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS outages (partner TEXT PRIMARY KEY);
    CREATE TABLE IF NOT EXISTS lost_answers (booking TEXT PRIMARY KEY)";

const RESPONSE_TIME: Duration = Duration::from_millis(200);

/// Each call takes effect at most once per key.
#[derive(Clone)]
pub(crate) struct Partners(pub(crate) SqlitePool);

impl Partners {
    pub(crate) async fn refund(&self, key: &str, booking: &str, payment: &str) -> Result<()> {
        self.call("bank", key, booking, payment).await
    }

    /// A ticket cannot be taken back.
    pub(crate) async fn issue_ticket(&self, key: &str, booking: &str, guest: &str) -> Result<()> {
        self.reach("tickets").await?;
        // No attempt can have issued this ticket. After an unanswered one, `fatal` would halt the saga.
        ensure!(!guest.is_empty(), acemq::ruled_out("a ticket needs the guest's name"));
        self.call("tickets", key, booking, guest).await
    }

    pub(crate) async fn award_points(&self, key: &str, booking: &str, points: u32) -> Result<()> {
        self.call("loyalty", key, booking, &points.to_string()).await
    }

    async fn call(&self, partner: &str, key: &str, booking: &str, detail: &str) -> Result<()> {
        self.reach(partner).await?;
        let insert = query("INSERT INTO effects VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING");
        let insert = insert.bind(key).bind(partner).bind(booking).bind(detail);
        let is_first = insert.execute(&self.0).await?.rows_affected() == 1;
        tokio::time::sleep(RESPONSE_TIME).await;
        let loses = self.exists("SELECT 1 FROM lost_answers WHERE booking = $1", booking).await?;
        ensure!(!(is_first && loses), "{partner} did not answer");
        Ok(())
    }

    async fn reach(&self, partner: &str) -> Result<()> {
        let is_down = self.exists("SELECT 1 FROM outages WHERE partner = $1", partner).await?;
        ensure!(!is_down, "{partner} is unavailable");
        Ok(())
    }

    async fn exists(&self, select: &'static str, value: &str) -> Result<bool> {
        let row: Option<u8> = query_scalar(select).bind(value).fetch_optional(&self.0).await?;
        Ok(row.is_some())
    }
}
