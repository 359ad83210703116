//! The statements of the saga store.

use std::sync::Arc;

use super::{
    columns::columns,
    shape::{Access, Shape, integer, text, time},
    statement::{Batch, ClaimQuery},
    syntax::Syntax,
};

pub(crate) static SHAPE: Shape = Shape {
    role: "saga",
    columns: &[
        text("instance", 255),
        text("saga", 100),
        text("steps", 64),
        text("status", 12),
        text("state", 0),
        integer("version"),
        integer("claims"),
        text("locked_by", 64),
        time("due_at"),
        time("deadline_at"),
        time("created_at"),
        time("updated_at"),
    ],
    access: Access::Store { key: 1 },
};

columns! {
    InstanceColumns {
        key, saga, steps, status, state, version, claims, is_held, due_at, deadline_at, created_at,
        updated_at, read_at, token,
    }
}

columns!(DueColumns { key, due_at });
#[cfg(feature = "_postgres")]
columns!(ClaimedColumns { ..instance: InstanceColumns, was_due_at });

/// The saga statements that have a different structure on each database. `columns` is the list
/// that returns an instance.
pub trait SagaSyntax: Syntax {
    /// A condition that holds only while a step's transaction is open. The step can make it false
    /// earlier, such as by resetting its settings.
    const IN_STEP: Option<&'static str> = None;

    fn saga_ddl(&self) -> Vec<String>;

    /// Makes `insert` return the instance. If it has no lease (`is_claimable`), the insert and the
    /// read must be atomic, or a worker could claim it in between.
    fn returning_instance(&self, insert: &str, columns: &str, _is_claimable: bool) -> String {
        format!("{insert} RETURNING {columns}")
    }

    /// See [`SagaSql::lock`].
    fn lock_instance(&self, columns: &str) -> String {
        let t = self.table_by_primary_key();
        format!("SELECT {columns} FROM {t} WHERE instance = $1 FOR UPDATE")
    }

    /// See [`SagaSql::claim_due`]. `pick` selects the [`DueColumns`] of the due instances.
    fn claim_due(&self, pick: String, columns: &str) -> ClaimQuery;

    /// See [`SagaSql::take`].
    fn take_instances(&self, columns: &str) -> String;

    /// The assignments that lease an instance.
    fn set_claimed(&self, token: &str, lease: &str) -> String {
        let due_at = self.after(lease);
        format!(
            "locked_by = {token}, claims = claims + 1, version = version + 1, due_at = {due_at}"
        )
    }
}

/// Durations are in microseconds. An instance is returned as [`InstanceColumns`].
#[derive(Debug)]
pub(crate) struct SagaSql {
    /// `$1` key, `$2` saga, `$3` steps, `$4` state, `$5` token, `$6` lease, `$7` deadline or -1.
    /// Returns the new instance. For a known key, returns no row or one with another token.
    pub(crate) insert: Arc<str>,
    /// Like `insert`, for a lease of zero.
    pub(crate) insert_unheld: Arc<str>,
    /// Like `insert`, in the caller's transaction and at its isolation level.
    pub(crate) insert_in: Arc<str>,
    /// `$1` saga, `$2` steps, `$3` limit. Returns [`DueColumns`] for `take`, or in one statement, with
    /// `$4` token and `$5` lease, the claimed instances and when each was due.
    pub(crate) claim_due: ClaimQuery,
    /// Like `claim_due`, for instances that became due at `$6` or later.
    pub(crate) claim_due_from: ClaimQuery,
    /// `$1` saga, `$2` steps. Returns how long the earliest due instance has been due.
    pub(crate) lag: Arc<str>,
    /// `$1` keys, `$2` token, `$3` lease, `$4` steps. Leases and returns those that are due.
    pub(crate) take: Arc<str>,
    /// `$1` key, `$2` token, `$3` status, `$4` state, `$5` time until due, `$6` mode: 0 keeps the
    /// lease, 1 releases it, and 2 also finishes the instance.
    pub(crate) write: Arc<str>,
    /// Like `write`, if [`SagaSyntax::IN_STEP`] holds.
    pub(crate) write_in_step: Option<Arc<str>>,
    /// `$1` key, `$2` token, `$3` lease.
    pub(crate) renew: Arc<str>,
    /// Like `write` with the expected version as `$2`, for an instance that is not leased.
    pub(crate) change: Arc<str>,
    /// `$1` key. Returns the instance, and locks it until the caller's transaction ends.
    pub(crate) lock: Arc<str>,
    /// Like `change`, for a locked instance that may be leased.
    pub(crate) change_locked: Arc<str>,
    /// `$1` key.
    pub(crate) find: Arc<str>,
    /// `$1` saga, `$2` status, `$3` minimum time since the last update, `$4` limit.
    pub(crate) list: Arc<str>,
    /// Like `list`, for states that start with `$5`.
    pub(crate) list_with_prefix: Arc<str>,
    /// `$1` saga, `$2` status. Returns the most recently updated instance.
    pub(crate) latest: Arc<str>,
    /// `$1` saga, `$2` status, `$3` the most rows to read.
    pub(crate) count: Arc<str>,
    /// Like `count`, but reads only this saga's unfinished instances.
    pub(crate) count_unfinished: Arc<str>,
    /// `$1` status. Returns the names of the sagas that have such instances.
    pub(crate) names: Arc<str>,
    /// Like `names`, but reads no row with another status.
    pub(crate) names_by_index: Arc<str>,
    /// `$1` saga, `$2` steps, `$3` limit. Returns unfinished instances with greater fingerprints.
    pub(crate) steps_above: Arc<str>,
    /// Like `steps_above`, for fingerprints less than `$4`.
    pub(crate) steps_between: Arc<str>,
    /// `$2` minimum age.
    pub(crate) purge: Batch,
}

impl SagaSql {
    pub(crate) fn build<S: SagaSyntax>(syntax: &S) -> Self {
        let t = syntax.table();
        let now = syntax.now();
        let written = syntax.written();
        let isolation = S::ISOLATION;
        let columns = instance_columns(syntax);
        let [mode, delay, deadline] = ["$6", "$5", "$7"].map(|parameter| syntax.integer(parameter));
        let insert = format!(
            "INSERT INTO {t} (instance, saga, steps, status, state, version, claims, locked_by, \
             due_at, deadline_at, created_at, updated_at) \
             VALUES ($1, $2, $3, 'RUNNING', $4, 1, 0, $5, {}, \
             CASE WHEN {deadline} >= 0 THEN {} END, {written}, {written}) {}",
            syntax.after("$6"),
            syntax.after(&deadline),
            syntax.or_ignore("instance", "instance")
        );
        let insert = |is_claimable| syntax.returning_instance(&insert, &columns, is_claimable);
        let due = format!("FROM {t} WHERE saga = $1 AND steps = $2 AND due_at <= {now}");
        let claim_due = |bound: &str| {
            let picked =
                DueColumns { key: &syntax.text("instance"), due_at: &syntax.time("due_at") };
            syntax.claim_due(
                format!("SELECT {picked} {due}{bound} ORDER BY due_at LIMIT $3"),
                &columns,
            )
        };
        // By primary key, MySQL locks one row and no gap at any isolation level.
        let update = format!("UPDATE {} SET", syntax.table_by_primary_key());
        let save = format!(
            "{update} status = $3, state = $4, version = version + 1, claims = 0, \
             updated_at = {written}, locked_by = CASE WHEN {mode} = 0 THEN locked_by END, \
             due_at = CASE WHEN {mode} < 2 THEN {} END",
            syntax.after(&delay)
        );
        let fenced = "WHERE instance = $1 AND locked_by = $2";
        // The alias keeps `ORDER BY` from resolving to a result column of the same name.
        let select = format!("SELECT {columns} FROM {t} AS s WHERE");
        let finished = format!(
            "status IN ('COMPLETED', 'COMPENSATED') AND {}",
            syntax.is_until("updated_at", &syntax.before("$2"))
        );
        // The order keeps the planner on the index, however many rows it expects to match.
        let steps_in = |range: &str| {
            format!(
                "{}{select} saga = $1 AND {range} AND due_at IS NOT NULL \
                 ORDER BY s.steps, s.due_at LIMIT $3",
                S::SCAN
            )
        };
        let names = format!("SELECT DISTINCT {} FROM {t} WHERE status = $1", syntax.text("saga"));
        Self {
            insert: format!("{isolation}{}", insert(false)).into(),
            insert_unheld: format!("{isolation}{}", insert(true)).into(),
            insert_in: insert(false).into(),
            claim_due: claim_due(""),
            claim_due_from: claim_due(" AND due_at >= $6"),
            lag: format!(
                "{}SELECT {} {due} ORDER BY due_at LIMIT 1",
                S::SCAN,
                syntax.age("due_at")
            )
            .into(),
            take: syntax.take_instances(&columns).into(),
            write: format!("{save} {fenced}").into(),
            write_in_step: S::IN_STEP
                .map(|in_step| format!("{save} {fenced} AND {in_step}").into()),
            renew: format!("{update} due_at = {} {fenced}", syntax.after("$3")).into(),
            change: format!(
                "{save} WHERE instance = $1 AND version = $2 \
                 AND (locked_by IS NULL OR due_at IS NULL OR due_at <= {now})"
            )
            .into(),
            lock: syntax.lock_instance(&columns).into(),
            change_locked: format!("{save} WHERE instance = $1 AND version = $2").into(),
            find: format!("{select} instance = $1").into(),
            list: format!(
                "{}{select} saga = $1 AND status = $2 AND updated_at <= {} \
                 ORDER BY s.updated_at, s.instance LIMIT $4",
                S::SCAN,
                syntax.before("$3")
            )
            .into(),
            // `substr` reads only the start of a large state, which `LIKE` does not.
            list_with_prefix: format!(
                "{}{select} saga = $1 AND status = $2 AND updated_at <= {} \
                 AND substr(state, 1, length($5)) = $5 ORDER BY s.updated_at LIMIT $4",
                S::SCAN,
                syntax.before("$3")
            )
            .into(),
            latest: format!(
                "{select} saga = $1 AND status = $2 ORDER BY s.updated_at DESC LIMIT 1"
            )
            .into(),
            // The index has no saga column, so only a limit on all sagas bounds the scan.
            count: format!(
                "{}SELECT count(*) FROM (SELECT saga FROM {t} WHERE status = $2 \
                 ORDER BY updated_at LIMIT $3) AS head WHERE saga = $1",
                S::SCAN
            )
            .into(),
            count_unfinished: format!(
                "{}SELECT count(*) FROM (SELECT status FROM {t} WHERE saga = $1 \
                 AND due_at IS NOT NULL ORDER BY steps, due_at LIMIT $3) AS head WHERE status = $2",
                S::SCAN
            )
            .into(),
            names_by_index: format!("{}{names}", S::SCAN).into(),
            names: names.into(),
            steps_above: steps_in("steps > $2").into(),
            steps_between: steps_in("steps > $2 AND steps < $4").into(),
            purge: syntax.delete_batch("instance", &finished, ""),
        }
    }
}

/// The [`InstanceColumns`].
pub(crate) fn instance_columns(syntax: &impl Syntax) -> String {
    let now = syntax.written();
    let columns = InstanceColumns {
        key: &syntax.text("instance"),
        saga: &syntax.text("saga"),
        steps: &syntax.text("steps"),
        status: &syntax.text("status"),
        state: &syntax.text("state"),
        version: &syntax.integer("version"),
        claims: &syntax.integer("claims"),
        is_held: &syntax.flag(&format!("locked_by IS NOT NULL AND due_at > {now}")),
        due_at: &syntax.time("due_at"),
        deadline_at: &syntax.time("deadline_at"),
        created_at: &syntax.time("created_at"),
        updated_at: &syntax.time("updated_at"),
        read_at: &syntax.time(now),
        token: &syntax.text("locked_by"),
    };
    columns.to_string()
}
