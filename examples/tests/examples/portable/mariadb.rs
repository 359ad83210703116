//! A portable client on sqlx for MariaDB, in a session that truncates without an error.

use acemq::portable::{Connection, Control, Database, Value};
use sqlx::{
    AssertSqlSafe, Connection as _, Error, Executor as _, MySql, MySqlConnection, Row as _,
    mysql::{MySqlArguments, MySqlDatabaseError, MySqlRow},
    query::Query,
};

pub(crate) struct MariaDb(MySqlConnection);

pub(crate) fn database(url: &str) -> Database<MariaDb> {
    let url = url.to_owned();
    let connect = async move || {
        let mut connection = MySqlConnection::connect(&url).await?;
        connection.execute("SET innodb_lock_wait_timeout = 2, sql_mode = ''").await?;
        connection.execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
        Ok::<_, Error>(MariaDb(connection))
    };
    Database::new(connect).text_types("VARCHAR", "LONGTEXT").limit_clause(|n| format!("LIMIT {n}"))
}

impl Connection for MariaDb {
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
            Control::Begin => "SET autocommit = 0",
            Control::Commit => "COMMIT; SET autocommit = 1",
            Control::Rollback => "ROLLBACK; SET autocommit = 1",
        };
        self.0.execute(sql).await.map(drop)
    }

    fn is_contention(error: &Error) -> bool {
        let error = error.as_database_error().and_then(|error| error.try_downcast_ref());
        matches!(error.map(MySqlDatabaseError::number), Some(1205 | 1213))
    }
}

fn bind<'a>(sql: &str, values: &'a [Value]) -> Query<'a, MySql, MySqlArguments> {
    values.iter().fold(sqlx::query(AssertSqlSafe(sql)), |query, value| match value {
        Value::Text(text) => query.bind(text),
        Value::Integer(integer) => query.bind(integer),
    })
}

fn text(row: &MySqlRow, column: usize) -> Result<String, Error> {
    let text = row.try_get(column).map(Option::unwrap_or_default);
    text.or_else(|_| Ok(row.try_get::<i64, _>(column)?.to_string()))
}
