//! Idempotency SQL for PostgreSQL.

use super::{
    syntax::{PostgresSyntax, compared, read, written},
    transaction::with_lock_timeout,
};
use crate::sql::{
    idempotency::{
        BatchClaimSql, ClaimSql, ConfirmedColumns, IdempotencySyntax, KeyColumns,
        rate_limit::{self, RateLimitSql},
        tags::TAG,
    },
    statement::PartialSql,
    syntax::Syntax,
};

impl IdempotencySyntax for PostgresSyntax<'_> {
    fn idempotency_ddl(&self) -> Vec<String> {
        let t = self.table();
        let name = self.table.name();
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 message_id VARCHAR(255) PRIMARY KEY, \
                 state VARCHAR(16) NOT NULL, \
                 claimed_by VARCHAR(64), \
                 recorded_at TIMESTAMPTZ NOT NULL, \
                 expires_at TIMESTAMPTZ NOT NULL)"
            ),
            format!("CREATE INDEX IF NOT EXISTS \"{name}_expiry\" ON {t} (expires_at)"),
        ]
    }

    fn claim_batch(&self) -> BatchClaimSql {
        let t = self.table();
        let now = written(self.layout.times);
        let seen = compared(self.layout.times);
        let into =
            format!("INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at)");
        BatchClaimSql {
            insert: PartialSql::new(TAG, move |tag| {
                let insert = format!(
                    "{into} SELECT message_id, $5::text, \
                     CASE WHEN $5::text = 'CLAIMED' THEN $4::text ELSE {tag} END, {now}, \
                     {now} + $3 * INTERVAL '1 microsecond' FROM lock_wait, unnest($1) AS message_id \
                     ON CONFLICT (message_id) DO NOTHING RETURNING message_id"
                );
                // Without a row, `lock_timeout` is not restored. The transaction then ends unused.
                with_lock_timeout(&insert, "unnest(array_agg(message_id))", "")
            }),
            confirmed: format!(
                "SELECT {} FROM {t} \
                 WHERE message_id = ANY($1) AND state = 'CONFIRMED' AND expires_at > {seen}",
                ConfirmedColumns { key: "message_id", tag: "claimed_by" }
            )
            .into(),
        }
    }

    fn claim_in_transaction(&self) -> ClaimSql {
        let t = self.table();
        let now = written(self.layout.times);
        let seen = compared(self.layout.times);
        let columns = "(message_id, state, claimed_by, recorded_at, expires_at)";
        let confirmed = |retention: &str, tag: &str| {
            let expiry = format!("{now} + {retention} * INTERVAL '1 microsecond'");
            format!("$1, 'CONFIRMED', NULLIF({tag}, ''), {now}, {expiry}")
        };
        let insert = format!(
            "INSERT INTO {t} {columns} SELECT {} FROM lock_wait \
             ON CONFLICT (message_id) DO NOTHING RETURNING 1",
            confirmed("$3", "$4")
        );
        let select = format!(
            "SELECT i.state, (i.expires_at <= {seen})::int::bigint AS expired, i.claimed_by \
             FROM lock_wait, {t} AS i WHERE i.message_id = $1 FOR UPDATE OF i"
        );
        let key =
            KeyColumns { state: "max(state)", is_expired: "max(expired)", tag: "max(claimed_by)" };
        ClaimSql {
            insert: with_lock_timeout(&insert, "count(*)", "").into(),
            // Without `HAVING`, the aggregate would return a row for a missing key.
            select: with_lock_timeout(&select, &key.to_string(), "HAVING count(*) > 0").into(),
            confirm: format!(
                "INSERT INTO {t} {columns} VALUES ({}) ON CONFLICT (message_id) DO UPDATE \
                 SET state = EXCLUDED.state, claimed_by = EXCLUDED.claimed_by, \
                 recorded_at = EXCLUDED.recorded_at, expires_at = EXCLUDED.expires_at",
                confirmed("$2", "$3")
            )
            .into(),
            batch: self.claim_batch(),
        }
    }

    fn next_start(&self) -> String {
        let t = self.table();
        format!("CASE WHEN {} THEN {t}.recorded_at ELSE {t}.expires_at END", is_rounded(&t))
    }

    // The clock is read after the row's lock is granted, so a start is never in the past.
    //
    // A change of the indexed `expires_at` rules out a heap-only update, so each reservation would visit
    // every version of the row that an open snapshot keeps. It is therefore rounded up to a second, and
    // `recorded_at` has the exact time. acemq 0.3 waits for the rounded one, so after its write the
    // rounding resumes only with the next minute.
    fn rate_limit(&self) -> RateLimitSql {
        let t = self.table();
        let now = self.written();
        let insert = rate_limit::insert(&t, now, &self.after("$2"));
        let upsert = format!("{}{insert} ON CONFLICT (message_id) DO UPDATE", self.prelude());
        let next_start = self.next_start();
        let interval = "$2 * INTERVAL '1 microsecond'";
        let times = format!(
            "SELECT exact, CASE WHEN {} \
             OR date_trunc('minute', exact) <> date_trunc('minute', {t}.expires_at) \
             THEN date_trunc('second', exact) + INTERVAL '1 second' END AS rounded \
             FROM (SELECT GREATEST({next_start}, {now}) + {interval} AS exact) AS reserved",
            is_rounded(&t)
        );
        RateLimitSql {
            reserve: format!(
                "{upsert} SET (recorded_at, expires_at, claimed_by) = \
                 (SELECT exact, COALESCE(rounded, exact), ({})::text FROM ({times}) AS times) \
                 WHERE {next_start} <= {} \
                 RETURNING (extract(epoch FROM recorded_at - {now}) * 1000000)::bigint - $2",
                read("rounded"),
                self.after("$3")
            )
            .into(),
            delay: format!(
                "{upsert} SET expires_at = GREATEST({next_start}, {}), claimed_by = NULL",
                self.after("$2")
            )
            .into(),
        }
    }
}

/// Whether a limit's `expires_at` is the rounded time that `claimed_by` names. Any other write ends that.
fn is_rounded(table: &str) -> String {
    format!("{table}.claimed_by = ({})::text", read(&format!("{table}.expires_at")))
}
