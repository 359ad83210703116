//! Idempotency SQL for PostgreSQL.

use super::{syntax::PostgresSyntax, transaction};
use crate::sql::{
    idempotency::{BatchClaimSql, ClaimSql, IdempotencySyntax},
    syntax::Syntax,
};

impl IdempotencySyntax for PostgresSyntax<'_> {
    fn idempotency_ddl(&self) -> Vec<String> {
        let (t, name) = (self.table(), self.table.name());
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 message_id VARCHAR(255) PRIMARY KEY, \
                 state VARCHAR(16) NOT NULL, \
                 claimed_by VARCHAR(64), \
                 recorded_at TIMESTAMPTZ NOT NULL, \
                 expires_at TIMESTAMPTZ NOT NULL)"
            ),
            format!("CREATE INDEX IF NOT EXISTS \"{name}_expiry\" ON {t} (expires_at)"),
        ]
    }

    fn claim_batch(&self) -> BatchClaimSql {
        transaction::batch_claim_sql(self.table, self.layout)
    }

    fn claim_in_transaction(&self) -> ClaimSql {
        transaction::claim_sql(self.table, self.layout)
    }
}
