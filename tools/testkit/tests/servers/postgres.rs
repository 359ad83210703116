//! Temporary PostgreSQL databases and private servers.

use std::time::Duration;

use sqlx::{Connection as _, PgConnection};
use testkit::{OwnPostgres, PostgresDatabase, eventually, postgres_url};
use tokio::time::timeout;

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn test_database_is_isolated_and_removed_on_drop() {
    let database = PostgresDatabase::create().await;
    let other = PostgresDatabase::create().await;
    assert_ne!(database.url(), other.url());
    run(database.url(), "CREATE TABLE t (id int)").await.unwrap();
    run(other.url(), "CREATE TABLE t (id int)").await.unwrap();

    // A connection that is still open does not keep the database.
    let open = PgConnection::connect(database.url()).await.unwrap();
    let url = database.url().to_owned();
    drop(database);
    drop(open);
    assert!(PgConnection::connect(&url).await.is_err());
    let server = postgres_url();
    run(&server, "SELECT 1").await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn cluster_keeps_data_through_stop_kill_and_restart() {
    let mut server = OwnPostgres::start().await;
    run(&server.url(), "CREATE TABLE t (id int)").await.unwrap();
    run(&server.url(), "INSERT INTO t VALUES (1)").await.unwrap();
    server.stop().await;
    assert!(PgConnection::connect(&server.url()).await.is_err());
    server.restart().await;
    run(&server.url(), "INSERT INTO t VALUES (2)").await.unwrap();

    server.pause();
    let url = server.url();
    let moment = Duration::from_millis(300);
    assert!(timeout(moment, PgConnection::connect(&url)).await.is_err());
    server.resume();

    let mut open = PgConnection::connect(&url).await.unwrap();
    server.kill();
    // Sessions are separate processes, which take a moment to notice that the server is gone.
    eventually("the open session ends", Duration::from_secs(30), async || {
        sqlx::raw_sql("SELECT 1").execute(&mut open).await.is_err()
    })
    .await;
    server.restart().await;
    let mut connection = PgConnection::connect(&server.url()).await.unwrap();
    let sum: i64 =
        sqlx::query_scalar("SELECT sum(id) FROM t").fetch_one(&mut connection).await.unwrap();
    assert_eq!(sum, 3);
}

async fn run(url: &str, statement: &'static str) -> Result<(), sqlx::Error> {
    let mut connection = PgConnection::connect(url).await?;
    sqlx::raw_sql(statement).execute(&mut connection).await?;
    connection.close().await
}
