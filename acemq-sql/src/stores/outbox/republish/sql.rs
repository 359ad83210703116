//! The statements that republish records. Times are in the database's own text format.

use std::sync::Arc;

use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    sql::{
        columns::columns,
        layout::Layout,
        outbox::{OutboxOptions, OutboxSql, variant::Variant},
        shape::Shape,
        statement::{PartialSql, Statement},
        syntax::Syntax,
        table::Table,
    },
    store_table::StoreSql,
};

pub(super) const BATCH_ROWS: usize = 1_000;

columns!(PreviewColumns { records, oldest, kept_since });
columns!(WindowColumns { first_published, last_published, first_created, last_created });
columns!(PositionColumns { created_at, id });

#[derive(Debug, Default)]
pub(super) struct Filter {
    pub(super) since: String,
    pub(super) until: Option<String>,
    pub(super) exchange: Option<String>,
    pub(super) routing_key: Option<String>,
}

/// The first and last times of about one batch of records. Records with the same `created_at` are
/// in the same window, so it can be larger.
pub(super) struct TimeWindow {
    pub(super) published: [String; 2],
    pub(super) created: [String; 2],
}

/// A record's place in the publishing order.
pub(super) struct Position {
    pub(super) created_at: String,
    pub(super) id: String,
}

/// Each query takes its condition.
pub(super) struct RepublishSql {
    pub(super) language: Option<&'static str>,
    preview: PartialSql,
    windows: PartialSql,
    batch: PartialSql,
    /// `$1` ids.
    pub(super) mark_unpublished: Arc<str>,
}

impl RepublishSql {
    fn build<S: Syntax>(syntax: &S, layout: &Layout) -> Self {
        let t = syntax.table();
        let prelude = syntax.prelude();
        let preview = PreviewColumns {
            records: "count(*)",
            oldest: &syntax.time("min(created_at)"),
            kept_since: &format!("(SELECT {} FROM {t})", syntax.time("min(published_at)")),
        };
        let window = WindowColumns {
            first_published: &syntax.text("min(published_at)"),
            last_published: &syntax.text("max(published_at)"),
            first_created: &syntax.text("min(created_at)"),
            last_created: &syntax.text("max(created_at)"),
        };
        let position =
            PositionColumns { created_at: &syntax.text("created_at"), id: &syntax.text("id") };
        let query = |select: String, rest: String| {
            let select = format!("{prelude}{select} FROM {t}");
            PartialSql::new("TRUE", move |selected| format!("{select} WHERE {selected}{rest}"))
        };
        Self {
            language: Variant::of(layout).language,
            preview: query(format!("SELECT {preview}"), String::new()),
            windows: query(
                format!(
                    "SELECT {window} FROM (SELECT published_at, created_at, \
                     rank() OVER (ORDER BY created_at) - 1 AS place"
                ),
                format!(") AS ranked GROUP BY place - place % {BATCH_ROWS} ORDER BY min(place)"),
            ),
            batch: query(
                format!("SELECT {position}"),
                format!(" ORDER BY created_at, id LIMIT {BATCH_ROWS}"),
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

    pub(super) fn preview(&self, filter: &Filter) -> Statement {
        Condition::of(filter, &filter.since).in_query(&self.preview)
    }

    /// Returns each [`TimeWindow`], oldest first.
    pub(super) fn windows(&self, filter: &Filter) -> Statement {
        Condition::of(filter, &filter.since).in_query(&self.windows)
    }

    /// Returns the window's next [`Position`]s.
    pub(super) fn batch(
        &self,
        filter: &Filter,
        window: &TimeWindow,
        after: Option<&Position>,
    ) -> Statement {
        let [first_published, last_published] = &window.published;
        let mut condition = Condition::of(filter, first_published);
        let [first_created, last_created] = &window.created;
        condition.and("published_at <=", last_published);
        condition.and("created_at >=", first_created);
        condition.and("created_at <=", last_created);
        if let Some(Position { created_at, id }) = after {
            let [later, same, id] = [created_at, created_at, id].map(|value| condition.bind(value));
            condition
                .terms
                .push(format!("(created_at > {later} OR (created_at = {same} AND id > {id}))"));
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
            ("published_at >=", Some(since)),
            ("created_at <", filter.until.as_ref()),
            ("exchange_name =", filter.exchange.as_ref()),
            ("routing_key =", filter.routing_key.as_ref()),
        ];
        for (comparison, value) in terms {
            if let Some(value) = value {
                condition.and(comparison, value);
            }
        }
        condition
    }

    /// `comparison` is a column and an operator.
    fn and(&mut self, comparison: &str, value: &str) {
        let parameter = self.bind(value);
        self.terms.push(format!("{comparison} {parameter}"));
    }

    /// Returns the value's parameter.
    fn bind(&mut self, value: &str) -> String {
        self.values.push(value.to_owned());
        format!("${}", self.values.len())
    }

    fn in_query(self, query: &PartialSql) -> Statement {
        let sql = query.with(&self.terms.join(" AND ")).into();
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
