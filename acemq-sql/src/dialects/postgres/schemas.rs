//! Schema registry SQL for PostgreSQL.

use super::syntax::PostgresSyntax;
use crate::sql::{
    schemas::{SEQUENCE, SchemasSyntax},
    syntax::Syntax,
};

impl SchemasSyntax for PostgresSyntax<'_> {
    fn schemas_ddl(&self) -> Vec<String> {
        let t = self.table();
        let name = self.table.name();
        let sequence = self.table.with_suffix(SEQUENCE).quoted('"');
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 id INTEGER PRIMARY KEY, \
                 fingerprint VARCHAR(64) NOT NULL, \
                 format VARCHAR(32) NOT NULL, \
                 subject VARCHAR(255) NOT NULL, \
                 definition TEXT NOT NULL, \
                 registered_at TIMESTAMPTZ NOT NULL)"
            ),
            format!(
                "CREATE UNIQUE INDEX IF NOT EXISTS \"{name}_fingerprint\" ON {t} (fingerprint)"
            ),
            format!(
                "CREATE TABLE IF NOT EXISTS {sequence} (\
                 only_row INTEGER PRIMARY KEY, last_id INTEGER NOT NULL)"
            ),
            format!(
                "INSERT INTO {sequence} (only_row, last_id) VALUES (1, 0) \
                 ON CONFLICT (only_row) DO NOTHING"
            ),
        ]
    }
}
