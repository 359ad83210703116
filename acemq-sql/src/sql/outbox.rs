//! The statements of relays and operators, for every table variant and database.

mod clock;
pub(crate) mod insert;
pub(crate) mod rows;
mod sample;
pub(crate) mod terms;
pub(crate) mod timers;
pub(crate) mod variant;

use std::sync::Arc;

use acemq::RelayOrder;
use uuid::Uuid;

use self::{
    insert::Insert,
    rows::{CandidateColumns, CountColumns, KeyedColumns, PickColumns, StuckColumns},
    terms::{Terms, created_at},
    timers::TimerSql,
    variant::{Leasing, Published, Variant},
};
use super::{
    layout::{ColumnKind, Layout},
    statement::{Batch, ClaimQuery},
    syntax::Syntax,
};

/// The header that holds a record's ordering key.
pub(crate) const ORDERING_KEY: &str = "x-acemq-ordering-key";

/// The outbox options that affect its SQL.
#[derive(Clone, Debug)]
pub struct OutboxOptions {
    pub(crate) max_attempts: u32,
    /// Whether the DDL includes an index on exchange and routing key.
    pub(crate) indexed_by_key: bool,
    /// Whether an insert notifies relays in other processes.
    pub(crate) notify: bool,
}

impl Default for OutboxOptions {
    fn default() -> Self {
        Self { max_attempts: 10, indexed_by_key: false, notify: false }
    }
}

/// The outbox statements that have a different structure on each database.
pub trait OutboxSyntax: Syntax {
    fn outbox_ddl(&self, options: &OutboxOptions) -> Vec<String>;

    fn insert(&self, options: &OutboxOptions) -> Insert;

    /// The condition by which an index finds the records with attempts left.
    fn due(&self, terms: &Terms, _max_attempts: u32) -> String {
        terms.waiting.clone()
    }

    /// See [`OutboxSql::claim`]. `pick` selects the id and size of the oldest free records.
    ///
    /// The read takes no locks. On MySQL, a locking read has no snapshot, and on SQLite even an
    /// update that matches nothing takes the write lock.
    fn claim(&self, _: &Terms, pick: String) -> ClaimQuery {
        ClaimQuery::Picked(pick.into())
    }

    /// A row's ordering key, or null. It never fails, whatever the headers hold.
    fn ordering_key(&self) -> String;

    /// Leases and returns the records that match `rows`. Skips those that are locked.
    fn take(&self, terms: &Terms, rows: &str) -> String;

    /// See [`OutboxSql::fail`].
    fn fail(&self, terms: &Terms) -> String;

    /// Deletes a batch of the rows that match `old`, in the order of a column.
    fn purge(&self, old: &str, order: &str) -> Batch;
}

/// The outbox's statements. Durations are in microseconds. A statement is `None` if the table lacks
/// the columns for it.
#[derive(Debug)]
pub(crate) struct OutboxSql {
    pub(crate) variant: &'static Variant,
    /// Whether `created_at` holds milliseconds since the epoch.
    pub(crate) has_millis: bool,
    has_uuids: bool,
    pub(crate) has_row_security: bool,
    /// The zone of the table's local times, if it had to be assumed.
    assumed_zone: Option<String>,
    /// The fractional digits of `created_at`, if declared.
    precision: Option<u64>,
    /// Claims records in relaxed order. `$1` limit. Returns ids and sizes for `take`, or in one
    /// statement, with `$2` token, `$3` lease and `$4` byte limit, the claimed records.
    pub(crate) claim: ClaimQuery,
    /// `$1` ids, `$2` token, `$3` lease. Leases and returns the free rows, unordered.
    pub(crate) take: Arc<str>,
    /// `$1` limit. Returns the unpublished rows, oldest first.
    pub(crate) by_age: Arc<str>,
    /// Like `by_age`, ordered by key first.
    pub(crate) by_key: Arc<str>,
    /// Like `by_key`, starting after exchange `$2` and routing key `$3`.
    pub(crate) after_key: Arc<str>,
    /// `$2` token, `$3` limit. Returns the unpublished rows that are not leased under the token,
    /// oldest first.
    pub(crate) with_headers: Arc<str>,
    /// Like `with_headers`, without the rows of the ordering keys `$1`.
    pub(crate) without_keys: Arc<str>,
    /// `$1` ids.
    pub(crate) publish: Arc<str>,
    /// Bound by [`Dialect::failures`](crate::database::Dialect::failures).
    pub(crate) fail: Arc<str>,
    /// `$1` ids, `$2` token.
    pub(crate) give_back: Option<Arc<str>>,
    /// `$1` ids, `$2` token, `$3` lease.
    pub(crate) renew: Option<Arc<str>>,
    pub(crate) pending: Arc<str>,

    pub(crate) counts: Arc<str>,
    /// `$1` the most rows per scan.
    pub(crate) sample: Arc<str>,
    /// `$1` limit.
    pub(crate) stuck: Arc<str>,
    /// `$1` ids.
    pub(crate) entries: Arc<str>,
    /// Returns the ids of all exhausted rows.
    pub(crate) exhausted: Arc<str>,
    /// `$1` ids.
    pub(crate) retry: Arc<str>,
    /// `$1` id. Deletes the row unless it is published or leased.
    pub(crate) discard: Arc<str>,
    /// Like `discard`, for an exhausted row only.
    pub(crate) discard_stuck: Arc<str>,
    /// `$1` id. Returns 0 if published, 1 if exhausted, 2 if claimed, 3 if waiting and 4 if
    /// scheduled.
    pub(crate) state: Arc<str>,
    /// Returns the time since the last publish.
    pub(crate) last_published: Option<Arc<str>>,
    /// `$1` minimum age. Counts the rows that a purge would delete.
    pub(crate) purgeable: Option<Arc<str>>,
    /// Like `purgeable`, up to `$2` rows.
    pub(crate) purgeable_up_to: Option<Arc<str>>,
    /// `$2` minimum age.
    pub(crate) purge: Option<Batch>,
    pub(crate) holders: Option<Arc<str>>,
    /// See [`clock::statement`].
    pub(crate) clock: Option<Arc<str>>,
    pub(crate) timers: TimerSql,
}

impl OutboxSql {
    pub(crate) fn build<S: OutboxSyntax>(syntax: &S, layout: &Layout, max_attempts: u32) -> Self {
        let variant = Variant::of(layout);
        let terms = Terms::new(syntax, layout, max_attempts);
        let Terms { unpublished, free, scheduled, horizon, oldest_first, size, .. } = &terms;
        let (t, now, prelude) = (syntax.table(), syntax.now(), syntax.prelude());
        let (scan, write) = (format!("{prelude}{}", S::SCAN), format!("{prelude}{}", S::WRITE));
        let has_millis = layout.is("created_at", ColumnKind::Integer);
        let has_leases = variant.lease != Leasing::None;
        let due = syntax.due(&terms, max_attempts);
        let id = &syntax.text("id");
        let exchange = &syntax.text(variant.exchange);
        let routing_key = &syntax.text("routing_key");
        let size = &syntax.integer(size);
        let exhausted = format!("attempts >= {max_attempts}");
        let claimed = match variant.lease {
            Leasing::Fenced => format!("(locked_by IS NOT NULL AND locked_until > {now})"),
            // The column also delays the next attempt, which an exhausted record does not have.
            Leasing::Anonymous => format!("(leased_until > {now} AND attempts < {max_attempts})"),
            Leasing::None => "FALSE".to_owned(),
        };

        let (in_list, still_unpublished) = (syntax.id_in_list(), syntax.unindexed(unpublished));
        let update = |set: &str, condition: &str| -> Arc<str> {
            let table = syntax.table_by_id();
            format!(
                "{write}UPDATE {table} SET {set} WHERE {in_list} AND {still_unpublished}{condition}"
            )
            .into()
        };
        let (released, held) =
            (terms.and_lease("NULL", "NULL"), format!(" AND {}", terms.held_by("$2")));
        let discard = format!(
            "{write}DELETE FROM {t} WHERE {} AND {still_unpublished} AND {claimed} IS NOT TRUE",
            syntax.id_is()
        );

        // A read alone would keep succeeding on a former primary, and never see a new record.
        let writable = syntax.writable_check();
        let snapshot = format!("{}{scan}", S::ISOLATION);
        let pick = format!(
            "{snapshot}SELECT {} FROM {t} WHERE {due} AND {free}{horizon} {oldest_first} \
             LIMIT $1{writable}",
            PickColumns { id, size }
        );
        let takeable =
            format!("{in_list} AND {still_unpublished} AND attempts < {max_attempts} AND {free}");
        let (claim, take) = if has_leases {
            (syntax.claim(&terms, pick), syntax.take(&terms, &takeable))
        } else {
            let read = format!("{scan}SELECT {} FROM {t} WHERE {takeable}", terms.record);
            (ClaimQuery::Picked(pick.into()), read)
        };
        let is_free = &syntax.flag(&format!("attempts < {max_attempts} AND {free}"));
        let with_headers = |filter: &str| -> Arc<str> {
            format!(
                "{snapshot}SELECT {} FROM {t} WHERE {unpublished}{horizon} \
                 AND (locked_by = $2) IS NOT TRUE{filter} {oldest_first} LIMIT $3{writable}",
                KeyedColumns { id, is_free, size, headers: &syntax.text("headers") }
            )
            .into()
        };
        let candidates = |rest: &str| -> Arc<str> {
            format!(
                "{snapshot}SELECT {} FROM {t} WHERE {unpublished} {rest} LIMIT $1{writable}",
                CandidateColumns { id, exchange, routing_key, is_free, size }
            )
            .into()
        };
        let by_key = format!("ORDER BY {}, routing_key, created_at, id", variant.exchange);

        let count = |condition: &str| format!("count(CASE WHEN {condition} THEN 1 END)");
        let oldest = if has_millis {
            syntax.age_of_millis("min(created_at)")
        } else {
            let is_finite = syntax.is_finite("created_at");
            syntax
                .age(&format!("min(CASE WHEN {is_finite} AND NOT {scheduled} THEN created_at END)"))
        };
        let counts = CountColumns {
            waiting: &count(&format!(
                "attempts < {max_attempts} AND ({claimed} OR {scheduled}) IS NOT TRUE"
            )),
            claimed: &count(&format!("attempts < {max_attempts} AND {claimed}")),
            exhausted: &count(&exhausted),
            oldest: &oldest,
            scheduled: &count(scheduled),
        };
        let stuck = StuckColumns {
            id,
            exchange,
            routing_key,
            attempts: &syntax.integer("attempts"),
            last_error: &syntax.text("last_error"),
            created_at: &created_at(syntax, layout),
        };
        let old = |span: &str| match variant.published {
            Published::Time => {
                Some((format!("published_at <= {}", syntax.before(span)), "published_at"))
            }
            Published::Flag => Some((
                format!("published <> 0 AND created_at <= {}", syntax.before(span)),
                "published",
            )),
            Published::Deleted => None,
        };

        Self {
            variant,
            has_millis,
            has_uuids: layout.is("id", ColumnKind::Uuid),
            has_row_security: layout.has_row_security,
            assumed_zone: layout.zone.clone().filter(|_| layout.is_zone_assumed),
            precision: match has_millis {
                true => Some(3),
                false => layout.column("created_at").and_then(|column| column.precision),
            },
            claim,
            take: take.into(),
            by_age: candidates(oldest_first),
            by_key: candidates(&by_key),
            after_key: candidates(&format!("AND {} {by_key}", syntax.after_key(variant.exchange))),
            with_headers: with_headers(""),
            without_keys: with_headers(&format!(
                " AND ({}) IS NOT TRUE",
                syntax.in_list(&syntax.ordering_key())
            )),
            publish: match variant.published {
                Published::Time => {
                    update(&format!("published_at = {}{released}", syntax.written()), "")
                }
                Published::Flag => update(&format!("published = 1{released}"), ""),
                Published::Deleted => {
                    format!("{write}{} WHERE {in_list}", syntax.delete_by_id()).into()
                }
            },
            fail: syntax.fail(&terms).into(),
            give_back: has_leases.then(|| update(&terms.set_lease("NULL", "NULL"), &held)),
            renew: has_leases.then(|| update(&terms.set_lease("$2", &syntax.after("$3")), &held)),
            pending: format!(
                "{scan}SELECT count(*) FROM {t} WHERE {unpublished} AND NOT {scheduled}"
            )
            .into(),
            counts: format!("{scan}SELECT {counts} FROM {t} WHERE {unpublished}").into(),
            sample: sample::statement(syntax, &terms, max_attempts, has_millis).into(),
            stuck: format!(
                "{scan}SELECT {stuck} FROM {t} WHERE {unpublished} AND {exhausted}{horizon} \
                 {oldest_first} LIMIT $1"
            )
            .into(),
            entries: format!("{prelude}SELECT {} FROM {t} WHERE {in_list}", terms.entry).into(),
            exhausted: format!("{scan}SELECT {id} FROM {t} WHERE {unpublished} AND {exhausted}")
                .into(),
            retry: update(&format!("attempts = 0{released}"), &format!(" AND {exhausted}")),
            discard_stuck: format!("{discard} AND {exhausted}").into(),
            discard: discard.into(),
            state: format!(
                "{prelude}SELECT {} FROM {t} WHERE {}",
                syntax.integer(&format!(
                    "CASE WHEN NOT ({unpublished}) THEN 0 WHEN {exhausted} THEN 1 \
                     WHEN {claimed} THEN 2 WHEN {scheduled} THEN 4 ELSE 3 END"
                )),
                syntax.id_is()
            )
            .into(),
            last_published: (variant.published == Published::Time).then(|| {
                let (age, is_finite) =
                    (syntax.age("max(published_at)"), syntax.is_finite("published_at"));
                format!("{prelude}SELECT {age} FROM {t} WHERE {is_finite}").into()
            }),
            purgeable: old("$1")
                .map(|(old, _)| format!("{prelude}SELECT count(*) FROM {t} WHERE {old}").into()),
            purgeable_up_to: old("$1").map(|(old, order)| {
                let rows =
                    format!("SELECT 1 AS one FROM {t} WHERE {old} ORDER BY {order} LIMIT $2");
                format!("{scan}SELECT count(*) FROM ({rows}) AS oldest").into()
            }),
            purge: old("$2").map(|(old, order)| syntax.purge(&old, order)),
            // Other libraries order their records by the writers' clocks.
            clock: variant.language.is_none().then(|| clock::statement(syntax, oldest_first)),
            timers: TimerSql::build(syntax, &terms.record, scheduled),
            // Relays claim the oldest rows, so only those are scanned.
            holders: (variant.lease == Leasing::Fenced).then(|| {
                format!(
                    "{scan}SELECT DISTINCT {} FROM (SELECT locked_by, locked_until FROM {t} \
                     WHERE {due} {oldest_first} LIMIT 5000) AS head WHERE {claimed}",
                    syntax.text("locked_by")
                )
                .into()
            }),
        }
    }

    /// Whether the id column can hold `id`. Comparing it with another value is an error.
    pub(crate) fn may_hold(&self, id: &str) -> bool {
        !self.has_uuids
            || (id.len() == uuid::fmt::Hyphenated::LENGTH && Uuid::try_parse(id).is_ok())
    }

    /// Why the table cannot be relayed by ordering key.
    pub(crate) fn ordering_key_fault(&self) -> Option<String> {
        let language = self.variant.language?;
        Some(format!("the {language} outbox has no ordering keys; use another relay order"))
    }

    /// Warnings about the table and, given a relay's order, about relaying it.
    pub(crate) fn warnings(&self, relay: Option<RelayOrder>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.has_row_security {
            warnings.push(
                "row-level security applies to this user, and records that it hides are neither \
                 counted nor published; add a policy for all rows, or grant BYPASSRLS"
                    .to_owned(),
            );
        }
        if let Some(zone) = &self.assumed_zone {
            warnings.push(format!(
                "the table holds local times, and acemq assumes that the server's timezone is \
                 {zone}; if it is not, records can be published twice; state it with ALTER \
                 DATABASE … SET timezone"
            ));
        }
        let Some(order) = relay else { return warnings };
        if let (Leasing::None, Some(language)) = (self.variant.lease, self.variant.language) {
            warnings.push(format!(
                "the {language} outbox has no leases, so this relay must replace the service's \
                 own, or records are published twice; only one acemq relay publishes at a time"
            ));
        }
        if let Some(digits @ ..6) = self.precision.filter(|_| order != RelayOrder::Relaxed) {
            let fix = match self.has_millis {
                true => "",
                false => "; change the column to microsecond precision",
            };
            warnings.push(format!(
                "created_at has {digits} fractional digits, so records with the same timestamp \
                 are published by id and may be out of order{fix}"
            ));
        }
        warnings
    }
}
