//! Idempotency SQL for MySQL and MariaDB.

use super::{
    syntax::{MySqlSyntax, OPTIONS, READ_COMMITTED},
    transaction,
};
use crate::sql::{
    idempotency::{
        BatchClaimSql, ClaimSql, IdempotencySyntax,
        rate_limit::{self, RateLimitSql},
    },
    syntax::Syntax,
};

impl IdempotencySyntax for MySqlSyntax<'_> {
    fn idempotency_ddl(&self) -> Vec<String> {
        let t = self.table();
        let name = self.table.name();
        vec![format!(
            "CREATE TABLE IF NOT EXISTS {t} (\
             message_id VARCHAR(255) NOT NULL PRIMARY KEY, \
             state VARCHAR(16) NOT NULL, \
             claimed_by VARCHAR(64), \
             recorded_at DATETIME(6) NOT NULL, \
             expires_at DATETIME(6) NOT NULL, \
             INDEX `{name}_expiry` (expires_at)) {OPTIONS}"
        )]
    }

    // sqlx counts matched rows, not changed ones, so only the token identifies a new row.
    fn returning_if_claimed(&self) -> String {
        format!("; SELECT 1 FROM {} WHERE message_id = $1 AND claimed_by = $2", self.table())
    }

    // The handler may have selected another database with `USE`.
    fn table_after_handler(&self) -> String {
        let database = if self.table.schema().is_some() { "" } else { "`$2`." };
        format!("{database}{}", self.table_by_primary_key())
    }

    fn or_confirm(&self) -> &'static str {
        "ON DUPLICATE KEY UPDATE state = VALUES(state), claimed_by = VALUES(claimed_by), \
         recorded_at = VALUES(recorded_at), expires_at = VALUES(expires_at)"
    }

    fn claim_batch(&self) -> BatchClaimSql {
        transaction::batch_claim_sql(self.table, self.layout, false)
    }

    fn claim_in_transaction(&self) -> ClaimSql {
        transaction::claim_sql(self.table, self.layout)
    }

    // A statement reads the clock before it waits for a lock, so a first one only locks the row. After an
    // error, the session is closed, which rolls back.
    fn rate_limit(&self) -> RateLimitSql {
        let t = self.table_by_primary_key();
        let now = self.now();
        let lock = format!(
            "{READ_COMMITTED}START TRANSACTION; {} {}",
            rate_limit::insert(&self.table(), now, now),
            self.or_ignore("message_id", "message_id")
        );
        let start = format!("GREATEST(expires_at, {now})");
        RateLimitSql {
            reserve: format!(
                "{lock}; UPDATE {t} SET recorded_at = {start}, \
                 expires_at = {start} + INTERVAL $2 MICROSECOND \
                 WHERE message_id = $1 AND expires_at <= {}; \
                 SELECT -{} FROM {t} WHERE message_id = $1 AND ROW_COUNT() = 1; COMMIT",
                self.after("$3"),
                self.age("recorded_at")
            )
            .into(),
            delay: format!(
                "{lock}; UPDATE {t} SET expires_at = GREATEST(expires_at, {}) WHERE message_id = $1; \
                 COMMIT",
                self.after("$2")
            )
            .into(),
        }
    }
}
