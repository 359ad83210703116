//! The parts from which `claims`, `writes` and `reports` build one table's statements.

use super::{
    syntax::OutboxSyntax,
    terms::Terms,
    variant::{Leasing, Published, Variant},
};
use crate::sql::layout::{ColumnKind, Layout};

/// `OutboxSql` documents each statement's parameters.
pub(super) struct Builder<'s, S> {
    pub(super) syntax: &'s S,
    pub(super) variant: &'static Variant,
    pub(super) terms: Terms,
    pub(super) max_attempts: u32,
    pub(super) has_millis: bool,
    pub(super) table: String,
    /// The session settings that precede any statement, an index scan and a write.
    pub(super) prelude: String,
    pub(super) scan: String,
    pub(super) write: String,
    /// Without attempts left.
    pub(super) exhausted: String,
    /// Leased by a relay.
    pub(super) claimed: String,
    /// Unpublished, for a row that is found by its id.
    pub(super) still_unpublished: String,
}

impl<'s, S: OutboxSyntax> Builder<'s, S> {
    pub(super) fn new(syntax: &'s S, layout: &Layout, max_attempts: u32) -> Self {
        let variant = Variant::of(layout);
        let terms = Terms::new(syntax, layout, max_attempts);
        let now = syntax.now();
        let prelude = syntax.prelude();
        let claimed = match variant.lease {
            Leasing::Fenced => format!("(locked_by IS NOT NULL AND locked_until > {now})"),
            // The column also delays the next attempt, which an exhausted record does not have.
            Leasing::Anonymous => format!("(leased_until > {now} AND attempts < {max_attempts})"),
            Leasing::None => "FALSE".to_owned(),
        };
        Self {
            syntax,
            variant,
            max_attempts,
            has_millis: layout.is("created_at", ColumnKind::Integer),
            table: syntax.table(),
            scan: format!("{prelude}{}", S::SCAN),
            write: format!("{prelude}{}", S::WRITE),
            prelude,
            exhausted: format!("attempts >= {max_attempts}"),
            claimed,
            still_unpublished: syntax.unindexed(terms.unpublished),
            terms,
        }
    }

    /// The condition for published rows of at least this age, and the column that orders them.
    pub(super) fn published_before(&self, age: &str) -> Option<(String, &'static str)> {
        let is_old = |column| self.syntax.is_until(column, &self.syntax.before(age));
        match self.variant.published {
            Published::Time => Some((is_old("published_at"), "published_at")),
            Published::Flag => {
                Some((format!("published <> 0 AND {}", is_old("created_at")), "published"))
            }
            Published::Deleted => None,
        }
    }
}
