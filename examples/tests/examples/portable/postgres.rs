//! A portable client on sqlx for PostgreSQL. The benchmark uses it too.

use acemq::portable::{Connection, Control, Database, Value};
use sqlx::{
    AssertSqlSafe, Connection as _, Error, Executor as _, PgConnection, Row as _, TypeInfo as _,
    ValueRef as _,
    postgres::{PgArguments, PgRow},
    query::Query,
};

pub(crate) struct Postgres(PgConnection);

pub(crate) fn database(url: &str) -> Database<Postgres> {
    let url = url.to_owned();
    Database::new(async move || Postgres::connect(&url).await).text_types("VARCHAR", "TEXT")
}

impl Postgres {
    pub(crate) async fn connect(url: &str) -> Result<Self, Error> {
        let mut connection = PgConnection::connect(url).await?;
        connection.execute("SET lock_timeout = '2s'").await?;
        Ok(Self(connection))
    }
}

impl Connection for Postgres {
    type Error = Error;

    async fn execute(&mut self, sql: &str, values: &[Value]) -> Result<u64, Error> {
        Ok(bind(sql, values).execute(&mut self.0).await?.rows_affected())
    }

    async fn query(&mut self, sql: &str, values: &[Value]) -> Result<Vec<Vec<String>>, Error> {
        let rows = bind(sql, values).fetch_all(&mut self.0).await?;
        rows.iter().map(|row| (0..row.len()).map(|column| text(row, column)).collect()).collect()
    }

    async fn control(&mut self, control: Control) -> Result<(), Error> {
        let sql = match control {
            // PostgreSQL cannot turn autocommit off, so it is made read-only.
            Control::Begin => {
                "BEGIN; SET default_transaction_read_only = on; COMMIT; BEGIN READ WRITE"
            }
            Control::Commit => "COMMIT; RESET default_transaction_read_only",
            Control::Rollback => "ROLLBACK; RESET default_transaction_read_only",
        };
        self.0.execute(sql).await.map(drop)
    }

    fn is_contention(error: &Error) -> bool {
        let state = error.as_database_error().and_then(|error| error.code());
        matches!(state.as_deref(), Some("40001" | "40P01" | "55P03"))
    }
}

fn bind<'a>(sql: &str, values: &'a [Value]) -> Query<'a, sqlx::Postgres, PgArguments> {
    let mut parts = sql.split('?');
    let mut numbered = parts.next().unwrap_or_default().to_owned();
    numbered.extend(parts.zip(1..).map(|(part, number)| format!("${number}{part}")));
    values.iter().fold(sqlx::query(AssertSqlSafe(numbered)), |query, value| match value {
        Value::Text(text) => query.bind(text),
        Value::Integer(integer) => query.bind(integer),
    })
}

fn text(row: &PgRow, column: usize) -> Result<String, Error> {
    match row.try_get_raw(column)? {
        value if value.is_null() => Ok(String::new()),
        value if value.type_info().name() == "INT8" => {
            Ok(row.try_get::<i64, _>(column)?.to_string())
        }
        _ => row.try_get(column),
    }
}
