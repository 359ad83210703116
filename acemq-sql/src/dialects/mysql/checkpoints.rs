//! Stream checkpoint SQL for MySQL and MariaDB.

use super::{
    syntax::{MySqlSyntax, NOW, OPTIONS, READ_COMMITTED},
    transaction::with_lock_timeout,
};
use crate::sql::{
    checkpoints::{COLUMNS, CheckpointsSyntax, KEY, ROW},
    syntax::Syntax,
};

impl CheckpointsSyntax for MySqlSyntax<'_> {
    fn checkpoints_ddl(&self) -> Vec<String> {
        let t = self.table();
        vec![format!(
            "CREATE TABLE IF NOT EXISTS {t} (\
             stream_name VARCHAR(255) NOT NULL, \
             reader_name VARCHAR(255) NOT NULL, \
             last_offset BIGINT NOT NULL, \
             saved_at DATETIME(6) NOT NULL, \
             PRIMARY KEY (stream_name, reader_name)) {OPTIONS}"
        )]
    }

    // Assignments run from left to right, so `saved_at` still sees the old offset.
    fn save_checkpoint(&self, values: &str) -> String {
        format!(
            "{READ_COMMITTED}INSERT INTO {} {values} ON DUPLICATE KEY UPDATE \
             saved_at = IF(last_offset < VALUES(last_offset), VALUES(saved_at), saved_at), \
             last_offset = GREATEST(last_offset, VALUES(last_offset))",
            self.table()
        )
    }

    // sqlx counts matched rows, not changed ones, so the condition must exclude later offsets.
    fn advance_checkpoint(&self, is_fenced: bool) -> String {
        let t = self.table();
        let fence = if is_fenced { " AND last_offset >= $6" } else { "" };
        let update = format!(
            "UPDATE {t} SET last_offset = $3, saved_at = {NOW} \
             WHERE {ROW} AND last_offset < $5{fence}"
        );
        with_lock_timeout(self.layout.is_mariadb, "$4", &update)
    }

    fn create_checkpoint(&self) -> String {
        let t = self.table();
        let or_ignore = self.or_ignore(KEY, "last_offset");
        let insert = format!("INSERT INTO {t} {COLUMNS} VALUES ($1, $2, $3, {NOW}) {or_ignore}");
        with_lock_timeout(self.layout.is_mariadb, "$4", &insert)
    }
}
