//! `doctor` tells a server that takes no writes from a user who is only meant to read.

use sqlx::{AssertSqlSafe, Connection as _, Executor as _, MySqlConnection};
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
        for variable in ["read_only", "transaction_read_only"] {
            assert_variable_is_a_problem(&server, &mut root, variable).await;
        }

        root.execute("CREATE SCHEMA acemq_test_old; ALTER SCHEMA acemq_test_old READ ONLY = 1")
            .await
            .unwrap();
        assert!(statuses(&server.url()).is_empty());
        let named = "--outbox-table acemq_test_old.acemq_outbox";
        assert_problem(&server, named, "READ ONLY for schema acemq_test_old");
        root.execute("ALTER SCHEMA acemq_test READ ONLY = 1").await.unwrap();
        assert_problem(&server, "", "READ ONLY for schema acemq_test");
    }

    #[tokio::test]
    #[ignore = "needs MariaDB"]
    async fn read_only_mariadb_is_a_problem() {
        let server = OwnMySql::start_mariadb();
        let mut root = MySqlConnection::connect(&server.root_url()).await.unwrap();
        assert_variable_is_a_problem(&server, &mut root, "read_only").await;
        root.execute("SET GLOBAL tx_read_only = ON").await.unwrap();
        assert_eq!(statuses(&server.url()), ["problem"]);
    }

    async fn assert_variable_is_a_problem(
        server: &OwnMySql,
        root: &mut MySqlConnection,
        name: &str,
    ) {
        root.execute(AssertSqlSafe(format!("SET GLOBAL {name} = ON"))).await.expect("read-only");
        assert_problem(server, "", name);
        root.execute(AssertSqlSafe(format!("SET GLOBAL {name} = OFF"))).await.expect("writable");
    }

    #[track_caller]
    fn assert_problem(server: &OwnMySql, flags: &str, setting: &str) {
        let found = findings_at(&server.url(), "writes", flags);
        assert_eq!(found.len(), 1, "{setting}: {found:?}");
        let finding = &found[0];
        assert_eq!(finding["status"], "problem");
        assert!(finding.to_string().contains(&format!("turn off {setting}\"")), "{finding}");
    }
}
