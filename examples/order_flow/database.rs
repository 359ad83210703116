//! The shop's tables. [`Database`] holds the differences between SQL dialects.

use std::{str::FromStr, time::Duration};

use acemq_sql::SqlDatabase;
use anyhow::Result;
use sqlx::{
    AssertSqlSafe, Pool, Row, Sqlite, SqliteConnection,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous},
};

use crate::orders::Order;

const TABLES: [&str; 5] = [
    "CREATE TABLE IF NOT EXISTS shop (one INTEGER PRIMARY KEY, opened BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS shop_orders (id VARCHAR(64) PRIMARY KEY, customer TEXT NOT NULL, \
     placed_on TEXT NOT NULL, currency TEXT NOT NULL, cents BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS shop_payments (order_id VARCHAR(64) PRIMARY KEY, \
     cents BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS shop_accounts (customer VARCHAR(200) NOT NULL, \
     currency VARCHAR(3) NOT NULL, charged BIGINT NOT NULL, PRIMARY KEY (customer, currency))",
    "CREATE TABLE IF NOT EXISTS shop_failures (order_id VARCHAR(64) PRIMARY KEY, \
     parked BIGINT NOT NULL, reason TEXT NOT NULL)",
];

/// How long to wait for a connection.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// A database that the shop runs on.
pub trait Database: SqlDatabase {
    /// How many orders are placed, and how many charged, at once.
    const CONCURRENCY: usize;

    /// Table options that make text compare byte for byte.
    const TABLE: &str = "";

    /// The upsert clause that adds to an existing account's total.
    const ADD: &str = " ON CONFLICT (customer, currency) \
                       DO UPDATE SET charged = shop_accounts.charged + excluded.charged";

    /// The type that sums are cast to.
    const INTEGER: &str = "BIGINT";

    /// Runs a statement.
    fn run(
        connection: &mut Self::Connection,
        sql: String,
        values: &[Value<'_>],
    ) -> impl Future<Output = sqlx::Result<()>> + Send;

    /// Runs an insert. Returns `false`, and changes nothing, if the row exists.
    fn insert(
        connection: &mut Self::Connection,
        sql: &str,
        values: &[Value<'_>],
    ) -> impl Future<Output = sqlx::Result<bool>> + Send;

    /// Fetches one row of integers.
    fn numbers<const N: usize>(
        connection: &mut Self::Connection,
        sql: String,
    ) -> impl Future<Output = sqlx::Result<[i64; N]>> + Send;
}

/// A bind parameter.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    Text(&'a str),
    Number(i64),
}

/// Binds values to a statement. A macro, because each driver has its own query type.
macro_rules! query {
    ($sql:expr, $values:expr) => {
        $values.iter().fold(sqlx::query(AssertSqlSafe($sql)), |query, value| match *value {
            Value::Text(text) => query.bind(text),
            Value::Number(number) => query.bind(number),
        })
    };
}

// Declared after `query!`, which they use.
#[cfg(feature = "servers")]
pub mod mysql;
#[cfg(feature = "postgres")]
pub mod postgres;

impl Database for Sqlite {
    const CONCURRENCY: usize = 4;

    async fn run(
        connection: &mut SqliteConnection,
        sql: String,
        values: &[Value<'_>],
    ) -> sqlx::Result<()> {
        query!(sql, values).execute(connection).await.map(drop)
    }

    async fn insert(
        connection: &mut SqliteConnection,
        sql: &str,
        values: &[Value<'_>],
    ) -> sqlx::Result<bool> {
        let sql = format!("{sql} ON CONFLICT DO NOTHING");
        Ok(query!(sql, values).execute(connection).await?.rows_affected() > 0)
    }

    async fn numbers<const N: usize>(
        connection: &mut SqliteConnection,
        sql: String,
    ) -> sqlx::Result<[i64; N]> {
        let row = query!(sql, []).fetch_one(connection).await?;
        Ok(std::array::from_fn(|column| row.get(column)))
    }
}

/// Opens one connection, since SQLite has a single writer. A temporary database skips fsync.
pub async fn open_sqlite(url: &str, temporary: bool) -> sqlx::Result<Pool<Sqlite>> {
    let safety = if temporary { SqliteSynchronous::Off } else { SqliteSynchronous::Full };
    let options = SqliteConnectOptions::from_str(url)?
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(safety);
    SqlitePoolOptions::new()
        .max_connections(1)
        .acquire_timeout(ACQUIRE_TIMEOUT)
        .connect_with(options)
        .await
}

/// Creates missing tables. Returns the shop's creation time in Unix microseconds, which identifies
/// this database across runs.
pub async fn open_shop<DB: Database>(pool: &Pool<DB>) -> Result<i64> {
    let mut connection = pool.acquire().await?;
    for table in TABLES {
        DB::run(&mut connection, format!("{table}{}", DB::TABLE), &[]).await?;
    }
    let now = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_micros())?;
    let sql = "INSERT INTO shop (one, opened) VALUES (1, $1)";
    DB::insert(&mut connection, sql, &[Value::Number(now)]).await?;
    let [opened] = DB::numbers(&mut connection, "SELECT opened FROM shop".to_owned()).await?;
    Ok(opened)
}

/// Saves an order. Returns `false` if it exists.
pub async fn insert_order<DB: Database>(
    connection: &mut DB::Connection,
    order: &Order,
) -> sqlx::Result<bool> {
    let sql = "INSERT INTO shop_orders (id, customer, placed_on, currency, cents) \
               VALUES ($1, $2, $3, $4, $5)";
    let values = [
        Value::Text(&order.id),
        Value::Text(&order.customer),
        Value::Text(&order.date),
        Value::Text(&order.currency),
        Value::Number(order.cents()),
    ];
    DB::insert(connection, sql, &values).await
}

/// Saves a payment. Returns `false` if it exists.
pub async fn insert_payment<DB: Database>(
    connection: &mut DB::Connection,
    order: &Order,
) -> sqlx::Result<bool> {
    let sql = "INSERT INTO shop_payments (order_id, cents) VALUES ($1, $2)";
    let values = [Value::Text(&order.id), Value::Number(order.cents())];
    DB::insert(connection, sql, &values).await
}

/// Adds the order's sum to what its customer has been charged.
pub async fn charge_account<DB: Database>(
    connection: &mut DB::Connection,
    order: &Order,
) -> sqlx::Result<()> {
    let sql = "INSERT INTO shop_accounts (customer, currency, charged) VALUES ($1, $2, $3)";
    let values =
        [Value::Text(&order.customer), Value::Text(&order.currency), Value::Number(order.cents())];
    DB::run(connection, format!("{sql}{}", DB::ADD), &values).await
}

/// Records that an order could not be charged.
pub async fn insert_failure<DB: Database>(
    connection: &mut DB::Connection,
    order_id: &str,
    parked: bool,
    reason: &str,
) -> sqlx::Result<()> {
    let sql = "INSERT INTO shop_failures (order_id, parked, reason) VALUES ($1, $2, $3)";
    let values = [Value::Text(order_id), Value::Number(parked.into()), Value::Text(reason)];
    DB::insert(connection, sql, &values).await.map(drop)
}

/// Totals over all runs on this database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Totals {
    pub orders: u64,
    pub payments: u64,
    pub dead_lettered: u64,
    pub parked: u64,
    /// The total price of the charged orders.
    pub due_cents: u64,
    /// The total charged to their customers.
    pub charged_cents: u64,
}

impl Totals {
    pub async fn read<DB: Database>(pool: &Pool<DB>) -> Result<Self> {
        let sql = format!(
            "SELECT (SELECT count(*) FROM shop_orders), \
             (SELECT count(*) FROM shop_payments), \
             (SELECT count(*) FROM shop_failures WHERE parked = 0), \
             (SELECT count(*) FROM shop_failures WHERE parked = 1), \
             (SELECT CAST(coalesce(sum(o.cents), 0) AS {integer}) \
             FROM shop_orders o JOIN shop_payments p ON p.order_id = o.id), \
             (SELECT CAST(coalesce(sum(charged), 0) AS {integer}) FROM shop_accounts)",
            integer = DB::INTEGER
        );
        let mut connection = pool.acquire().await?;
        let [orders, payments, dead_lettered, parked, due_cents, charged_cents] =
            DB::numbers(&mut connection, sql).await?.map(i64::unsigned_abs);
        Ok(Self { orders, payments, dead_lettered, parked, due_cents, charged_cents })
    }

    /// Orders that are not yet charged, dead-lettered or parked.
    pub fn unsettled(&self) -> u64 {
        self.orders.saturating_sub(self.payments + self.dead_lettered + self.parked)
    }
}
