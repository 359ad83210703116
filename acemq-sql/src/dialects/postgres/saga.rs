//! Saga SQL for PostgreSQL.

use super::{
    syntax::{PostgresSyntax, VACUUM_OPTIONS},
    transaction::limits,
};
use crate::sql::{
    saga::{ClaimedColumns, SagaSyntax},
    statement::ClaimQuery,
    syntax::Syntax,
};

impl SagaSyntax for PostgresSyntax<'_> {
    const IN_STEP: Option<&'static str> = Some(limits::IN_STEP);

    fn saga_ddl(&self) -> Vec<String> {
        let t = self.table();
        let name = self.table.name();
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 instance VARCHAR(255) PRIMARY KEY, \
                 saga VARCHAR(100) NOT NULL, \
                 steps VARCHAR(64) NOT NULL, \
                 status VARCHAR(16) NOT NULL, \
                 state TEXT NOT NULL, \
                 version BIGINT NOT NULL, \
                 claims BIGINT NOT NULL, \
                 locked_by VARCHAR(64), \
                 due_at TIMESTAMPTZ, \
                 deadline_at TIMESTAMPTZ, \
                 created_at TIMESTAMPTZ NOT NULL, \
                 updated_at TIMESTAMPTZ NOT NULL) WITH ({VACUUM_OPTIONS})"
            ),
            format!(
                "CREATE INDEX IF NOT EXISTS \"{name}_due\" ON {t} (saga, steps, due_at) \
                 WHERE due_at IS NOT NULL"
            ),
            format!("CREATE INDEX IF NOT EXISTS \"{name}_status\" ON {t} (status, updated_at)"),
        ]
    }

    fn claim_due(&self, pick: String, columns: &str) -> ClaimQuery {
        let t = self.table();
        let claimed = self.set_claimed("$4", "$5");
        let columns = ClaimedColumns { instance: columns, was_due_at: "was_due_at" };
        let claim = format!(
            "WITH due (picked, was_due_at) AS MATERIALIZED ({pick} FOR UPDATE SKIP LOCKED) \
             UPDATE {t} AS s SET {claimed} FROM due WHERE s.instance = due.picked \
             RETURNING {columns}"
        );
        ClaimQuery::AtOnce(claim.into())
    }

    fn take_instances(&self, columns: &str) -> String {
        let t = self.table();
        let now = self.now();
        let claimed = self.set_claimed("$2", "$3");
        format!(
            "UPDATE {t} SET {claimed} WHERE instance = ANY($1) AND steps = $4 \
             AND due_at <= {now} RETURNING {columns}"
        )
    }
}
