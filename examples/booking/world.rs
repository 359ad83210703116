//! A simulated airline, hotel and bank. For simplicity they share one database.

use std::{str::FromStr, time::Duration};

use acemq_sql::SqliteTx;
use anyhow::{Context as _, Result, bail};
use sqlx::{
    Sqlite, SqlitePool, Transaction,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};

#[derive(Clone)]
pub(crate) struct World {
    pool: SqlitePool,
    linger: Option<String>,
    stubborn_hotel: bool,
}

impl World {
    pub(crate) async fn open(
        database: &str,
        linger: Option<String>,
        stubborn_hotel: bool,
    ) -> Result<Self> {
        let options = SqliteConnectOptions::from_str(database)
            .context("--database is sqlite://FILE")?
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal)
            .busy_timeout(Duration::from_secs(30));
        let pool = SqlitePool::connect_with(options).await.context("open the database")?;
        for table in [
            "CREATE TABLE IF NOT EXISTS trips (number INTEGER PRIMARY KEY)",
            "CREATE TABLE IF NOT EXISTS bookings (key TEXT PRIMARY KEY, state TEXT NOT NULL)",
            "CREATE TABLE IF NOT EXISTS payments (key TEXT NOT NULL)",
        ] {
            sqlx::query(table).execute(&pool).await?;
        }
        Ok(Self { pool, linger, stubborn_hotel })
    }

    pub(crate) fn pool(&self) -> &SqlitePool {
        &self.pool
    }

    /// Books a flight or a hotel, at most once per key.
    pub(crate) async fn book(&self, what: &str, key: &str) -> Result<()> {
        self.point(what).await;
        sqlx::query("INSERT INTO bookings VALUES ($1, 'booked') ON CONFLICT (key) DO NOTHING")
            .bind(key)
            .execute(&self.pool)
            .await?;
        self.point(&format!("{what} is booked")).await;
        Ok(())
    }

    /// Cancels the booking with this key, if any.
    pub(crate) async fn cancel(&self, what: &str, key: &str) -> Result<()> {
        self.point(&format!("cancel {what}")).await;
        if self.stubborn_hotel && what == "hotel" {
            bail!(acemq::fatal("the hotel cancels nothing"));
        }
        sqlx::query("UPDATE bookings SET state = 'cancelled' WHERE key = $1")
            .bind(key)
            .execute(&self.pool)
            .await?;
        self.point(&format!("{what} is cancelled")).await;
        Ok(())
    }

    pub(crate) async fn pay(&self, transaction: &mut SqliteTx, key: &str) -> sqlx::Result<()> {
        self.point("payment").await;
        sqlx::query("INSERT INTO payments VALUES ($1)")
            .bind(key)
            .execute(&mut **transaction)
            .await?;
        self.point("payment is made").await;
        Ok(())
    }

    /// Whether a trip's flight, hotel and payment are recorded. Fails if it was paid twice.
    pub(crate) async fn records(&self, trip: &str) -> Result<[bool; 3]> {
        let mut found = [false; 3];
        for (place, sql) in [
            (0, "SELECT count(*) FROM bookings WHERE key = $1 AND state = 'booked'"),
            (1, "SELECT count(*) FROM bookings WHERE key = $1 AND state = 'booked'"),
            (2, "SELECT count(*) FROM payments WHERE key = $1"),
        ] {
            let step = ["flight", "hotel", "payment"][place];
            let count: i64 = sqlx::query_scalar(sql)
                .bind(format!("booking/{trip}/{step}"))
                .fetch_one(&self.pool)
                .await?;
            anyhow::ensure!(count <= 1, "trip {trip} was paid {count} times");
            found[place] = count == 1;
        }
        Ok(found)
    }

    /// Waits forever if this is the requested pause point.
    async fn point(&self, point: &str) {
        if self.linger.as_deref() == Some(point) {
            println!("at {point}");
            std::future::pending().await
        }
    }
}

/// The application's write that commits with the start of the saga.
pub(crate) async fn insert_trip(
    transaction: &mut Transaction<'_, Sqlite>,
    number: u32,
) -> sqlx::Result<()> {
    sqlx::query("INSERT INTO trips VALUES ($1) ON CONFLICT (number) DO NOTHING")
        .bind(number)
        .execute(&mut **transaction)
        .await
        .map(drop)
}
