//! Outbox SQL for SQLite.

use super::syntax::SqliteSyntax;
use crate::{
    database::{Batch, Claim, OutboxOptions},
    insert::{COLUMNS, Insert},
    outbox::sql::{OutboxSyntax, Terms},
    syntax::Syntax,
    table::{Layout, Table},
};

impl OutboxSyntax for SqliteSyntax<'_> {
    // Picked first, since an update that finds nothing takes the write lock all the same.
    fn claim(&self, _: &Terms, pick: String) -> Claim {
        Claim::Picked(pick.into())
    }

    fn take(&self, terms: &Terms, rows: &str) -> String {
        let (t, lease) = (self.table(), terms.set_lease("$2", &self.after("$3")));
        format!("UPDATE {t} SET {lease} WHERE {rows} RETURNING {}", terms.record)
    }

    fn fail(&self, terms: &Terms) -> String {
        format!(
            "UPDATE {} AS o SET {} FROM json_each($1) AS f \
             WHERE o.id = f.value ->> 'id' AND {} AND {}",
            self.table(),
            terms.set_failed("f.value ->> 'reason'", &self.after("(f.value ->> 'wait')")),
            terms.held_by("f.value ->> 'token'"),
            self.unindexed(terms.unpublished)
        )
    }

    fn purge(&self, old: &str, order: &str) -> Batch {
        let (t, still_old) = (self.table(), self.unindexed(old));
        Batch::at_once(format!(
            "DELETE FROM {t} WHERE {still_old} \
             AND id IN (SELECT id FROM {t} WHERE {old} ORDER BY {order} LIMIT $1)"
        ))
    }
}

pub(super) fn insert(table: &Table, layout: &Layout) -> Insert {
    Insert::new(
        format!("INSERT INTO {} {COLUMNS} VALUES ", table.quoted('"')),
        "(?, ?, ?, ?, ?, ?, ?, ?, 0)",
        " ON CONFLICT (id) DO NOTHING",
        layout,
    )
}

pub(super) fn schema(table: &Table, options: &OutboxOptions) -> Vec<String> {
    let (t, schema, name) = (table.quoted('"'), table.prefix('"'), table.name());
    let max_attempts = options.max_attempts;
    let mut statements = vec![
        format!(
            "CREATE TABLE IF NOT EXISTS {t} (\
             id VARCHAR(64) NOT NULL PRIMARY KEY, \
             exchange_name VARCHAR(255) NOT NULL, \
             routing_key VARCHAR(255) NOT NULL, \
             body TEXT NOT NULL, \
             body_encoding VARCHAR(16) NOT NULL, \
             content_type VARCHAR(255) NOT NULL, \
             headers TEXT NOT NULL, \
             created_at TIMESTAMP NOT NULL, \
             published_at TIMESTAMP, \
             attempts INTEGER NOT NULL DEFAULT 0, \
             last_error VARCHAR(1000), \
             locked_by VARCHAR(64), \
             locked_until TIMESTAMP)"
        ),
        format!(
            "CREATE INDEX IF NOT EXISTS {schema}\"{name}_pending\" \
             ON \"{name}\" (published_at, created_at)"
        ),
        // Without the exhausted records, which would be read by every claim.
        format!(
            "CREATE INDEX IF NOT EXISTS {schema}\"{name}_due\" \
             ON \"{name}\" (published_at, created_at, id) \
             WHERE published_at IS NULL AND attempts < {max_attempts}"
        ),
    ];
    if options.indexed_by_key {
        // With published_at, which is null, in front: else the planner prefers the first index.
        statements.push(format!(
            "CREATE INDEX IF NOT EXISTS {schema}\"{name}_key\" ON \"{name}\" \
             (published_at, exchange_name, routing_key, created_at, id) \
             WHERE published_at IS NULL"
        ));
    }
    statements
}
