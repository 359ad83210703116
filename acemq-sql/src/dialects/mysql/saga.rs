//! Saga SQL for MySQL and MariaDB.

use super::syntax::{MySqlSyntax, NOW, OPTIONS, READ_COMMITTED};
use crate::sql::{saga::SagaSyntax, statement::ClaimQuery, syntax::Syntax};

impl SagaSyntax for MySqlSyntax<'_> {
    fn saga_ddl(&self) -> Vec<String> {
        let t = self.table();
        let name = self.table.name();
        vec![format!(
            "CREATE TABLE IF NOT EXISTS {t} (\
             instance VARCHAR(255) NOT NULL PRIMARY KEY, \
             saga VARCHAR(100) NOT NULL, \
             steps VARCHAR(64) NOT NULL, \
             status VARCHAR(16) NOT NULL, \
             state LONGTEXT NOT NULL, \
             version BIGINT NOT NULL, \
             claims BIGINT NOT NULL, \
             locked_by VARCHAR(64), \
             due_at DATETIME(6), \
             deadline_at DATETIME(6), \
             created_at DATETIME(6) NOT NULL, \
             updated_at DATETIME(6) NOT NULL, \
             INDEX `{name}_due` (saga, steps, due_at), \
             INDEX `{name}_status` (status, updated_at)) {OPTIONS}"
        )]
    }

    fn returning_instance(&self, insert: &str, columns: &str, is_claimable: bool) -> String {
        if self.layout.is_mariadb {
            return format!("{insert} RETURNING {columns}");
        }
        // MySQL has no RETURNING.
        let t = self.table();
        let insert = format!("{insert}; SELECT {columns} FROM {t} WHERE instance = $1 FOR UPDATE");
        if is_claimable { format!("START TRANSACTION; {insert}; COMMIT") } else { insert }
    }

    fn claim_due(&self, pick: String, _: &str) -> ClaimQuery {
        ClaimQuery::Picked(format!("{READ_COMMITTED}{pick} FOR UPDATE SKIP LOCKED").into())
    }

    fn take_instances(&self, columns: &str) -> String {
        let t = self.table_by_primary_key();
        let claimed = self.set_claimed("$2", "$3");
        format!(
            "{READ_COMMITTED}UPDATE {t} SET {claimed} \
             WHERE instance IN ($1) AND steps = $4 AND due_at <= {NOW}; \
             SELECT {columns} FROM {t} WHERE instance IN ($1) AND locked_by = $2"
        )
    }
}
