//! Stream checkpoint SQL for PostgreSQL.

use super::{syntax::PostgresSyntax, transaction::with_lock_timeout};
use crate::sql::{
    checkpoints::{COLUMNS, CheckpointsSyntax, KEY},
    syntax::Syntax,
};

impl CheckpointsSyntax for PostgresSyntax<'_> {
    fn checkpoints_ddl(&self) -> Vec<String> {
        let t = self.table();
        vec![format!(
            "CREATE TABLE IF NOT EXISTS {t} (\
             stream_name VARCHAR(255) NOT NULL, \
             reader_name VARCHAR(255) NOT NULL, \
             last_offset BIGINT NOT NULL, \
             saved_at TIMESTAMPTZ NOT NULL, \
             PRIMARY KEY (stream_name, reader_name))"
        )]
    }

    fn save_checkpoint(&self, values: &str) -> String {
        format!(
            "INSERT INTO {} AS c {values} ON CONFLICT ({KEY}) DO UPDATE \
             SET last_offset = EXCLUDED.last_offset, saved_at = EXCLUDED.saved_at \
             WHERE c.last_offset < EXCLUDED.last_offset",
            self.table()
        )
    }

    fn advance_checkpoint(&self, is_fenced: bool) -> String {
        let t = self.table();
        let fence = if is_fenced { " AND c.last_offset >= $6::bigint" } else { "" };
        let now = self.written();
        let update = format!(
            "UPDATE {t} AS c SET last_offset = $4::bigint, saved_at = {now} FROM lock_wait \
             WHERE c.stream_name = $1 AND c.reader_name = $3 AND c.last_offset < $5::bigint{fence} \
             RETURNING 1"
        );
        with_lock_timeout(&update, "count(*)", "")
    }

    fn create_checkpoint(&self) -> String {
        let t = self.table();
        let now = self.written();
        let insert = format!(
            "INSERT INTO {t} {COLUMNS} SELECT $1, $3, -1, {now} FROM lock_wait \
             ON CONFLICT ({KEY}) DO NOTHING RETURNING 1"
        );
        with_lock_timeout(&insert, "count(*)", "")
    }
}
