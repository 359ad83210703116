//! The leader lock on MySQL and MariaDB: a named lock of the session.

use std::{sync::Arc, time::Duration};

use acemq::RelayLock;
use sqlx::{MySql, MySqlPool};
use tokio::sync::Mutex;

use super::{MySqlDialect, syntax::READ_ONLY, text::literal};
use crate::{
    database::Relaying,
    dialects::leader_lock::{LockColumns, LockSql, SESSION_TIMEOUT_SECS, acquire},
    sql::{statement::Statement, table::Table},
};

impl Relaying<MySql> for MySqlDialect {
    async fn lead(
        pool: &MySqlPool,
        table: &Table,
        _: &Arc<Mutex<()>>,
        wait: Duration,
    ) -> sqlx::Result<Option<RelayLock>> {
        // Lock names are server-wide, and at most 64 characters long.
        let schema = table.schema().map_or_else(|| "DATABASE()".to_owned(), literal);
        let name = format!("CONCAT({schema}, '.', {})", literal(table.name()));
        // MySQL 9 has no SHA1.
        let get_lock = format!(
            "GET_LOCK(CONCAT('acemq-relay-', \
             /*M! SHA1({name}) */ /*!80000 LEFT(SHA2({name}, 256), 40) */), 0)"
        );
        let select =
            |is_held| format!("SELECT {}", LockColumns { is_held, is_read_only: READ_ONLY });
        let take =
            format!("SET SESSION wait_timeout = {SESSION_TIMEOUT_SECS}; {}", select(&get_lock));
        let sql = LockSql {
            take: Statement::new(&take.into()),
            heartbeat: Statement::new(&select("1").into()),
            release: Statement::new(&"DO RELEASE_ALL_LOCKS()".into()),
        };
        acquire::<MySql>(pool, sql, wait).await
    }
}
