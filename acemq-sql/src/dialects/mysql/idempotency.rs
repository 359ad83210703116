//! Idempotency SQL for MySQL and MariaDB.

use super::{
    syntax::{MySqlSyntax, OPTIONS},
    transaction,
};
use crate::sql::{
    idempotency::{BatchClaimSql, ClaimSql, IdempotencySyntax},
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
}
