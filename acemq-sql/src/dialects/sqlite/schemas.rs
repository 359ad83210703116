//! Schema registry SQL for SQLite.

use super::syntax::SqliteSyntax;
use crate::sql::{
    schemas::{SEQUENCE, SchemasSyntax},
    syntax::Syntax,
};

impl SchemasSyntax for SqliteSyntax<'_> {
    fn schemas_ddl(&self) -> Vec<String> {
        let t = self.table();
        let schema = self.table.prefix('"');
        let name = self.table.name();
        let sequence = self.table.with_suffix(SEQUENCE).quoted('"');
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 id INTEGER NOT NULL PRIMARY KEY, \
                 fingerprint VARCHAR(64) NOT NULL, \
                 format VARCHAR(32) NOT NULL, \
                 subject VARCHAR(255) NOT NULL, \
                 definition TEXT NOT NULL, \
                 registered_at TIMESTAMP NOT NULL)"
            ),
            format!(
                "CREATE UNIQUE INDEX IF NOT EXISTS {schema}\"{name}_fingerprint\" \
                 ON \"{name}\" (fingerprint)"
            ),
            format!(
                "CREATE TABLE IF NOT EXISTS {sequence} (\
                 only_row INTEGER NOT NULL PRIMARY KEY, last_id INTEGER NOT NULL)"
            ),
            format!(
                "INSERT INTO {sequence} (only_row, last_id) VALUES (1, 0) \
                 ON CONFLICT (only_row) DO NOTHING"
            ),
        ]
    }
}
