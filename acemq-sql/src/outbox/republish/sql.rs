//! The statements that republish records. Times are in the database's own text format.

use std::sync::Arc;

use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    outbox::{
        sql::{OutboxOptions, OutboxSql},
        variant::Variant,
    },
    statement::Statement,
    store_table::StoreSql,
    syntax::Syntax,
    table::{Layout, Shape, Table},
};

pub(super) const BATCH_ROWS: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Filter {
    pub(super) since: String,
    pub(super) until: Option<String>,
    pub(super) exchange: Option<String>,
    pub(super) routing_key: Option<String>,
}

/// The first and last times of about one batch of records. Records with the same `created_at` are
/// in the same window, so it can be larger.
pub(super) struct Window {
    pub(super) published: [String; 2],
    pub(super) created: [String; 2],
}

/// A record's place in the publishing order.
pub(super) struct Position {
    pub(super) created_at: String,
    pub(super) id: String,
}

/// Each query has `{selected}` in place of its condition.
pub(super) struct RepublishSql {
    pub(super) language: Option<&'static str>,
    preview: String,
    windows: String,
    batch: String,
    /// `$1` ids.
    pub(super) mark_unpublished: Arc<str>,
}

impl RepublishSql {
    fn build<S: Syntax>(syntax: &S, layout: &Layout) -> Self {
        let t = syntax.table();
        let prelude = syntax.prelude();
        let bounds =
            ["min(published_at)", "max(published_at)", "min(created_at)", "max(created_at)"];
        Self {
            language: Variant::of(layout).language,
            preview: format!(
                "{prelude}SELECT count(*), {}, (SELECT {} FROM {t}) FROM {t} WHERE {{selected}}",
                syntax.time("min(created_at)"),
                syntax.time("min(published_at)")
            ),
            windows: format!(
                "{prelude}SELECT {} FROM (SELECT published_at, created_at, \
                 rank() OVER (ORDER BY created_at) - 1 AS place FROM {t} WHERE {{selected}}) \
                 AS ranked GROUP BY place - place % {BATCH_ROWS} ORDER BY min(place)",
                bounds.map(|bound| syntax.text(bound)).join(", ")
            ),
            batch: format!(
                "{prelude}SELECT {}, {} FROM {t} WHERE {{selected}} ORDER BY created_at, id \
                 LIMIT {BATCH_ROWS}",
                syntax.text("created_at"),
                syntax.text("id")
            ),
            mark_unpublished: format!(
                "{prelude}{}UPDATE {} SET published_at = NULL, attempts = 0, last_error = NULL, \
                 locked_by = NULL, locked_until = NULL WHERE {} AND {}",
                S::WRITE,
                syntax.table_by_id(),
                syntax.id_in_list(),
                syntax.unindexed("published_at IS NOT NULL")
            )
            .into(),
        }
    }

    /// Returns the count, the oldest `created_at`, and the table's oldest `published_at`.
    pub(super) fn preview(&self, filter: &Filter) -> Statement {
        Condition::of(filter, &filter.since).in_query(&self.preview)
    }

    /// Returns the four times of each [`Window`], oldest window first.
    pub(super) fn windows(&self, filter: &Filter) -> Statement {
        Condition::of(filter, &filter.since).in_query(&self.windows)
    }

    /// Returns the window's next [`Position`]s.
    pub(super) fn batch(
        &self,
        filter: &Filter,
        window: &Window,
        after: Option<&Position>,
    ) -> Statement {
        let [first_published, last_published] = &window.published;
        let mut condition = Condition::of(filter, first_published);
        condition.and("published_at <= ?", [last_published]);
        condition.and("created_at BETWEEN ? AND ?", window.created.each_ref());
        if let Some(Position { created_at, id }) = after {
            let is_later = "(created_at > ? OR (created_at = ? AND id > ?))";
            condition.and(is_later, [created_at, created_at, id]);
        }
        condition.in_query(&self.batch)
    }
}

#[derive(Default)]
struct Condition {
    terms: Vec<String>,
    values: Vec<String>,
}

impl Condition {
    /// `since` replaces the filter's own, because SQLite bounds an index range by only one of them.
    fn of(filter: &Filter, since: &String) -> Self {
        let mut condition = Self::default();
        let terms = [
            ("published_at >= ?", Some(since)),
            ("created_at < ?", filter.until.as_ref()),
            ("exchange_name = ?", filter.exchange.as_ref()),
            ("routing_key = ?", filter.routing_key.as_ref()),
        ];
        for (term, value) in terms {
            if let Some(value) = value {
                condition.and(term, [value]);
            }
        }
        condition
    }

    /// Adds a term that has a `?` for each value.
    fn and<const N: usize>(&mut self, term: &str, values: [&String; N]) {
        let mut term = term.to_owned();
        for value in values {
            self.values.push(value.clone());
            term = term.replacen('?', &format!("${}", self.values.len()), 1);
        }
        self.terms.push(term);
    }

    fn in_query(self, query: &str) -> Statement {
        let sql = query.replace("{selected}", &self.terms.join(" AND ")).into();
        self.values.into_iter().fold(Statement::new(&sql).inlined(), Statement::text)
    }
}

impl<DB: SqlDatabase> StoreSql<DB> for RepublishSql {
    const DEFAULT_TABLE: &'static str = <OutboxSql as StoreSql<DB>>::DEFAULT_TABLE;
    const LABEL: &'static str = <OutboxSql as StoreSql<DB>>::LABEL;

    type Options = OutboxOptions;

    fn shape(layout: &mut Layout) -> &'static Shape {
        <OutboxSql as StoreSql<DB>>::shape(layout)
    }

    fn schema(table: &Table, options: &OutboxOptions) -> Vec<String> {
        <OutboxSql as StoreSql<DB>>::schema(table, options)
    }

    fn new(table: &Table, layout: &Layout, _: &OutboxOptions) -> Self {
        Self::build(&DialectOf::<DB>::syntax(table, layout), layout)
    }
}
