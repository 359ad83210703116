//! The statements that settle, retry and delete records.

use std::sync::Arc;

use super::{
    builder::Builder,
    syntax::OutboxSyntax,
    variant::{Leasing, Published},
};
use crate::sql::statement::Batch;

impl<S: OutboxSyntax> Builder<'_, S> {
    pub(super) fn publish(&self) -> Arc<str> {
        let Self { syntax, write, .. } = self;
        let released = self.terms.and_lease("NULL", "NULL");
        match self.variant.published {
            Published::Time => {
                self.update(&format!("published_at = {}{released}", syntax.written()), "")
            }
            Published::Flag => self.update(&format!("published = 1{released}"), ""),
            Published::Deleted => {
                format!("{write}{} WHERE {}", syntax.delete_by_id(), syntax.id_in_list()).into()
            }
        }
    }

    /// Changes only the leases that the token `$2` still holds.
    pub(super) fn change_lease(&self, token: &str, until: &str) -> Option<Arc<str>> {
        let terms = &self.terms;
        let held = format!(" AND {}", terms.held_by("$2"));
        (terms.lease != Leasing::None).then(|| self.update(&terms.set_lease(token, until), &held))
    }

    pub(super) fn retry(&self) -> Arc<str> {
        let released = self.terms.and_lease("NULL", "NULL");
        self.update(&format!("attempts = 0{released}"), &format!(" AND {}", self.exhausted))
    }

    pub(super) fn discard(&self) -> Arc<str> {
        let Self { syntax, write, still_unpublished, claimed, .. } = self;
        let rows = format!("{} AND {still_unpublished}", syntax.id_in_list());
        format!("{write}{} WHERE {rows} AND {claimed} IS NOT TRUE", syntax.delete_by_id()).into()
    }

    pub(super) fn discard_stuck(&self) -> Arc<str> {
        format!("{} AND {}", self.discard(), self.exhausted).into()
    }

    pub(super) fn purge(&self) -> Option<Batch> {
        let (old, order) = self.published_before("$2")?;
        Some(self.syntax.purge(&old, order))
    }

    fn update(&self, set: &str, condition: &str) -> Arc<str> {
        let Self { syntax, write, still_unpublished, .. } = self;
        let rows = format!("{} AND {still_unpublished}{condition}", syntax.id_in_list());
        format!("{write}UPDATE {} SET {set} WHERE {rows}", syntax.table_by_id()).into()
    }
}
