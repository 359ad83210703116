//! Stream checkpoint SQL for SQLite.

use super::syntax::{NOW, SqliteSyntax};
use crate::sql::{
    checkpoints::{COLUMNS, CheckpointsSyntax, KEY, ROW},
    syntax::Syntax,
};

impl CheckpointsSyntax for SqliteSyntax<'_> {
    fn checkpoints_ddl(&self) -> Vec<String> {
        let t = self.table();
        vec![format!(
            "CREATE TABLE IF NOT EXISTS {t} (\
             stream_name VARCHAR(255) NOT NULL, \
             reader_name VARCHAR(255) NOT NULL, \
             last_offset BIGINT NOT NULL, \
             saved_at TIMESTAMP NOT NULL, \
             PRIMARY KEY (stream_name, reader_name))"
        )]
    }

    fn save_checkpoint(&self, values: &str) -> String {
        format!(
            "INSERT INTO {} {values} ON CONFLICT ({KEY}) DO UPDATE \
             SET last_offset = excluded.last_offset, saved_at = excluded.saved_at \
             WHERE last_offset < excluded.last_offset",
            self.table()
        )
    }

    fn advance_checkpoint(&self, is_fenced: bool) -> String {
        let t = self.table();
        let fence = if is_fenced { " AND last_offset >= $5" } else { "" };
        format!(
            "UPDATE {t} SET last_offset = $3, saved_at = {NOW} \
             WHERE {ROW} AND last_offset < $4{fence}"
        )
    }

    fn create_checkpoint(&self) -> String {
        let t = self.table();
        format!(
            "INSERT INTO {t} {COLUMNS} VALUES ($1, $2, -1, {NOW}) ON CONFLICT ({KEY}) DO NOTHING"
        )
    }
}
