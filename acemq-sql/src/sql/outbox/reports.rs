//! The statements that count and list records for health checks and operators.

use std::sync::Arc;

use super::{
    builder::Builder,
    rows::{CountColumns, StuckColumns, WaitingColumns},
    syntax::OutboxSyntax,
    terms::{Terms, created_at},
    variant::{Leasing, Published},
};
use crate::sql::layout::Layout;

impl<S: OutboxSyntax> Builder<'_, S> {
    pub(super) fn pending(&self) -> Arc<str> {
        let Self { table, scan, .. } = self;
        let Terms { unpublished, scheduled, .. } = &self.terms;
        format!("{scan}SELECT count(*) FROM {table} WHERE {unpublished} AND NOT {scheduled}").into()
    }

    pub(super) fn counts(&self) -> Arc<str> {
        let Self { syntax, table, scan, max_attempts, claimed, exhausted, .. } = self;
        let Terms { unpublished, scheduled, .. } = &self.terms;
        let count = |condition: &str| format!("count(CASE WHEN {condition} THEN 1 END)");
        let oldest = if self.has_millis {
            syntax.age_of_millis("min(created_at)")
        } else {
            let is_due = format!("{} AND NOT {scheduled}", syntax.is_finite("created_at"));
            syntax.age(&format!("min(CASE WHEN {is_due} THEN created_at END)"))
        };
        let columns = CountColumns {
            waiting: &count(&format!(
                "attempts < {max_attempts} AND ({claimed} OR {scheduled}) IS NOT TRUE"
            )),
            claimed: &count(&format!("attempts < {max_attempts} AND {claimed}")),
            exhausted: &count(exhausted),
            oldest: &oldest,
            scheduled: &count(scheduled),
        };
        format!("{scan}SELECT {columns} FROM {table} WHERE {unpublished}").into()
    }

    pub(super) fn stuck(&self, layout: &Layout) -> Arc<str> {
        let Self { syntax, table, scan, exhausted, .. } = self;
        let Terms { unpublished, horizon, oldest_first, .. } = &self.terms;
        let columns = StuckColumns {
            id: &syntax.text("id"),
            exchange: &syntax.text(self.variant.exchange),
            routing_key: &syntax.text("routing_key"),
            attempts: &syntax.integer("attempts"),
            last_error: &syntax.text("last_error"),
            created_at: &created_at(*syntax, layout),
        };
        let rows = format!("{unpublished} AND {exhausted}{horizon}");
        format!("{scan}SELECT {columns} FROM {table} WHERE {rows} {oldest_first} LIMIT $1").into()
    }

    pub(super) fn entries(&self, columns: &str) -> Arc<str> {
        let Self { syntax, table, prelude, .. } = self;
        format!("{prelude}SELECT {columns} FROM {table} WHERE {}", syntax.id_in_list()).into()
    }

    pub(super) fn exhausted_ids(&self) -> Arc<str> {
        let Self { syntax, terms, table, scan, exhausted, .. } = self;
        let id = syntax.text("id");
        format!("{scan}SELECT {id} FROM {table} WHERE {} AND {exhausted}", terms.unpublished).into()
    }

    pub(super) fn state(&self) -> Arc<str> {
        let Self { syntax, table, prelude, claimed, exhausted, .. } = self;
        let Terms { unpublished, scheduled, .. } = &self.terms;
        let state = syntax.integer(&format!(
            "CASE WHEN NOT ({unpublished}) THEN 0 WHEN {exhausted} THEN 1 \
             WHEN {claimed} THEN 2 WHEN {scheduled} THEN 4 ELSE 3 END"
        ));
        format!("{prelude}SELECT {state} FROM {table} WHERE {}", syntax.id_in_list()).into()
    }

    pub(super) fn last_published(&self) -> Option<Arc<str>> {
        let Self { syntax, variant, table, prelude, .. } = self;
        let age = syntax.age("max(published_at)");
        let is_finite = syntax.is_finite("published_at");
        (variant.published == Published::Time)
            .then(|| format!("{prelude}SELECT {age} FROM {table} WHERE {is_finite}").into())
    }

    pub(super) fn purgeable(&self) -> Option<Arc<str>> {
        let Self { table, prelude, .. } = self;
        let (old, _) = self.published_before("$1")?;
        Some(format!("{prelude}SELECT count(*) FROM {table} WHERE {old}").into())
    }

    pub(super) fn purgeable_up_to(&self) -> Option<Arc<str>> {
        let Self { table, scan, .. } = self;
        let (old, order) = self.published_before("$1")?;
        let rows = format!("SELECT 1 AS one FROM {table} WHERE {old} ORDER BY {order} LIMIT $2");
        Some(format!("{scan}SELECT count(*) FROM ({rows}) AS oldest").into())
    }

    pub(super) fn waiting_until(&self) -> Arc<str> {
        let Self { syntax, table, scan, .. } = self;
        let Terms { unpublished, oldest_first, .. } = &self.terms;
        let columns = WaitingColumns {
            created_at: &syntax.time("created_at"),
            headers: &syntax.text("headers"),
        };
        let rows = format!("{unpublished} AND created_at <= $1");
        format!("{scan}SELECT {columns} FROM {table} WHERE {rows} {oldest_first} LIMIT $2").into()
    }

    /// Relays claim the oldest rows, so only those are scanned.
    pub(super) fn holders(&self) -> Option<Arc<str>> {
        self.holders_among("", "")
    }

    pub(super) fn key_holders(&self) -> Option<Arc<str>> {
        self.holders_among(", headers", &format!(" AND {} <> ''", self.syntax.ordering_key()))
    }

    /// `filter` is a further condition with its `AND`, and `columns` are the further ones that it reads.
    fn holders_among(&self, columns: &str, filter: &str) -> Option<Arc<str>> {
        let Self { syntax, terms, table, scan, claimed, .. } = self;
        let due = syntax.due(terms, self.max_attempts);
        let head = format!(
            "SELECT locked_by, locked_until{columns} FROM {table} WHERE {due} {} LIMIT 5000",
            terms.oldest_first
        );
        let holder = syntax.text("locked_by");
        (terms.lease == Leasing::Fenced).then(|| {
            format!("{scan}SELECT DISTINCT {holder} FROM ({head}) AS head WHERE {claimed}{filter}")
                .into()
        })
    }
}
