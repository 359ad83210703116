//! Temporary MariaDB databases.

use sqlx::{Connection as _, MySqlConnection};
use testkit::{MariaDbDatabase, mariadb_url};

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn test_database_is_isolated_and_removed_on_drop() {
    let database = MariaDbDatabase::create().await;
    let other = MariaDbDatabase::create().await;
    assert_ne!(database.url(), other.url());
    run(database.url(), "CREATE TABLE t (id int)").await.unwrap();
    run(other.url(), "CREATE TABLE t (id int)").await.unwrap();

    // A connection that is still open does not keep the database.
    let open = MySqlConnection::connect(database.url()).await.unwrap();
    let url = database.url().to_owned();
    drop(database);
    drop(open);
    assert!(MySqlConnection::connect(&url).await.is_err());
    run(&mariadb_url(), "SELECT 1").await.unwrap();
}

async fn run(url: &str, statement: &'static str) -> Result<(), sqlx::Error> {
    let mut connection = MySqlConnection::connect(url).await?;
    sqlx::raw_sql(statement).execute(&mut connection).await?;
    connection.close().await
}
