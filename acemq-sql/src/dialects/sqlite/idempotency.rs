//! Idempotency SQL for SQLite.

use super::{syntax::SqliteSyntax, transaction};
use crate::sql::{
    idempotency::{BatchClaimSql, ClaimSql, IdempotencySyntax},
    syntax::Syntax,
};

impl IdempotencySyntax for SqliteSyntax<'_> {
    fn idempotency_ddl(&self) -> Vec<String> {
        let (t, schema, name) = (self.table(), self.table.prefix('"'), self.table.name());
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 message_id VARCHAR(255) NOT NULL PRIMARY KEY, \
                 state VARCHAR(16) NOT NULL, \
                 claimed_by VARCHAR(64), \
                 recorded_at TIMESTAMP NOT NULL, \
                 expires_at TIMESTAMP NOT NULL)"
            ),
            format!(
                "CREATE INDEX IF NOT EXISTS {schema}\"{name}_expiry\" ON \"{name}\" (expires_at)"
            ),
        ]
    }

    fn claim_batch(&self) -> BatchClaimSql {
        transaction::batch_claim_sql(self.table)
    }

    fn claim_in_transaction(&self) -> ClaimSql {
        transaction::claim_sql(self.table)
    }
}
