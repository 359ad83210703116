//! Saga SQL for SQLite.

use super::syntax::{NOW, SqliteSyntax};
use crate::sql::{saga::SagaSyntax, statement::ClaimQuery, syntax::Syntax};

impl SagaSyntax for SqliteSyntax<'_> {
    fn saga_ddl(&self) -> Vec<String> {
        let t = self.table();
        let schema = self.table.prefix('"');
        let name = self.table.name();
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 instance VARCHAR(255) NOT NULL PRIMARY KEY, \
                 saga VARCHAR(100) NOT NULL, \
                 steps VARCHAR(64) NOT NULL, \
                 status VARCHAR(16) NOT NULL, \
                 state TEXT NOT NULL, \
                 version INTEGER NOT NULL, \
                 claims INTEGER NOT NULL, \
                 locked_by VARCHAR(64), \
                 due_at TIMESTAMP, \
                 deadline_at TIMESTAMP, \
                 created_at TIMESTAMP NOT NULL, \
                 updated_at TIMESTAMP NOT NULL)"
            ),
            format!(
                "CREATE INDEX IF NOT EXISTS {schema}\"{name}_due\" ON \"{name}\" \
                 (saga, steps, due_at) WHERE due_at IS NOT NULL"
            ),
            format!(
                "CREATE INDEX IF NOT EXISTS {schema}\"{name}_status\" \
                 ON \"{name}\" (status, updated_at)"
            ),
        ]
    }

    // Only a write takes the lock. After a read, it could fail on a stale snapshot.
    fn lock_instance(&self, columns: &str) -> String {
        let t = self.table();
        format!("UPDATE {t} SET version = version WHERE instance = $1 RETURNING {columns}")
    }

    // Reads first, because even an update that matches nothing takes the write lock.
    fn claim_due(&self, pick: String, _: &str) -> ClaimQuery {
        ClaimQuery::Picked(pick.into())
    }

    // The unary `+` keeps the planner on the primary key.
    fn take_instances(&self, columns: &str) -> String {
        let t = self.table();
        let claimed = self.set_claimed("$2", "$3");
        format!(
            "UPDATE {t} SET {claimed} WHERE {} AND +steps = $4 AND +due_at <= {NOW} \
             RETURNING {columns}",
            self.in_list("instance")
        )
    }
}
