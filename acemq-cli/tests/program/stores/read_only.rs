//! `doctor` tells a server that takes no writes from a user who is only meant to read.

use sqlx::{Connection as _, Executor as _, MySqlConnection};
use testkit::{OwnMySql, OwnPostgres};

use super::findings_at;
use crate::database::Database;

fn statuses(url: &str) -> Vec<serde_json::Value> {
    findings_at(url, "writes", "").iter().map(|finding| finding["status"].clone()).collect()
}

#[tokio::test]
#[ignore = "needs PostgreSQL, MariaDB and MySQL"]
async fn writable_database_is_not_reported() {
    for database in Database::all().await {
        database.migrate("outbox").await;
        assert!(statuses(&database.url).is_empty());
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn read_only_database_is_a_problem_but_read_only_user_is_not() {
    for (object, status) in [("DATABASE", "problem"), ("ROLE CURRENT_USER IN DATABASE", "unknown")]
    {
        let database = Database::postgres().await;
        let alter = format!("ALTER {object} %I SET default_transaction_read_only = on");
        let sql = format!("DO $$ BEGIN EXECUTE format('{alter}', current_database()); END $$");
        database.run(&sql).await;
        assert_eq!(statuses(&database.url), [status]);
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "needs PostgreSQL"]
    async fn postgres_standby_is_a_problem() {
        let primary = OwnPostgres::start().await;
        let standby = primary.standby().await;
        assert_eq!(statuses(&standby.url()), ["problem"]);
    }

    #[tokio::test]
    #[ignore = "needs MySQL"]
    async fn read_only_mysql_is_a_problem() {
        let server = OwnMySql::start();
        let mut root = MySqlConnection::connect(&server.root_url()).await.unwrap();
        root.execute("SET GLOBAL read_only = ON").await.unwrap();
        assert_eq!(statuses(&server.url()), ["problem"]);
    }
}
