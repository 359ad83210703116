//! Schema registry SQL for MySQL and MariaDB.

use super::syntax::{MySqlSyntax, OPTIONS, cast};
use crate::sql::{
    schemas::{SEQUENCE, SchemasSyntax},
    syntax::Syntax,
};

impl SchemasSyntax for MySqlSyntax<'_> {
    fn schemas_ddl(&self) -> Vec<String> {
        let t = self.table();
        let name = self.table.name();
        let sequence = self.table.with_suffix(SEQUENCE).quoted('`');
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 id INTEGER NOT NULL PRIMARY KEY, \
                 fingerprint VARCHAR(64) NOT NULL, \
                 format VARCHAR(32) NOT NULL, \
                 subject VARCHAR(255) NOT NULL, \
                 definition LONGTEXT NOT NULL, \
                 registered_at DATETIME(6) NOT NULL, \
                 UNIQUE INDEX `{name}_fingerprint` (fingerprint)) {OPTIONS}"
            ),
            format!(
                "CREATE TABLE IF NOT EXISTS {sequence} (\
                 only_row INTEGER NOT NULL PRIMARY KEY, last_id INTEGER NOT NULL) {OPTIONS}"
            ),
            format!(
                "INSERT INTO {sequence} (only_row, last_id) VALUES (1, 0) \
                 ON DUPLICATE KEY UPDATE only_row = only_row"
            ),
        ]
    }

    // Another library's table may have a case-insensitive collation.
    fn same_subject(&self, one: &str, other: &str) -> String {
        format!("{one} = {other} AND {} = {}", cast(one), cast(other))
    }

    fn exact_subject(&self, subject: &str) -> String {
        cast(subject)
    }
}
