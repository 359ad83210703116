//! The statements of the schema registry.

use std::sync::Arc;

use super::{
    columns::columns,
    shape::{Access, Shape, integer, text, time},
    syntax::Syntax,
    table::Table,
};

/// The suffix of the counter table's name.
pub(crate) const SEQUENCE: &str = "_seq";

/// Shared with AceMQ for Java.
pub(crate) static SHAPE: Shape = Shape {
    role: "schema registry",
    columns: &[
        integer("id"),
        text("fingerprint", 64),
        text("format", 32),
        text("subject", 255),
        text("definition", 0),
        time("registered_at"),
    ],
    access: Access::Store { key: 1 },
};

/// The schema registry's id counter.
pub(crate) static SEQUENCE_SHAPE: Shape = Shape {
    role: "schema sequence",
    columns: &[integer("only_row"), integer("last_id")],
    access: Access::Store { key: 1 },
};

columns!(SchemaColumns { id, subject, format, definition, version });
columns!(FoundColumns { id, format });

/// The schema registry's SQL that differs between databases.
pub trait SchemasSyntax: Syntax {
    fn schemas_ddl(&self) -> Vec<String>;

    /// Whether two subjects are equal, byte for byte.
    fn same_subject(&self, one: &str, other: &str) -> String {
        format!("{one} = {other}")
    }
}

/// A schema is returned as [`SchemaColumns`].
#[derive(Debug)]
pub(crate) struct SchemasSql {
    /// `$1` fingerprint. Returns the [`FoundColumns`].
    pub(crate) find: Arc<str>,
    /// `$1` id. Returns the schema.
    pub(crate) by_id: Arc<str>,
    /// `$1` subject. Returns its schemas, ordered by id.
    pub(crate) versions: Arc<str>,
    /// Returns all schemas, ordered by id.
    pub(crate) all: Arc<str>,
    /// Increments the id counter, which stays locked until the transaction ends.
    pub(crate) increment: Arc<str>,
    /// Inserts a missing counter row.
    pub(crate) create_counter: Arc<str>,
    pub(crate) last_id: Arc<str>,
    /// `$1` id, `$2` fingerprint, `$3` format, `$4` subject, `$5` definition.
    pub(crate) insert: Arc<str>,
}

impl SchemasSql {
    pub(crate) fn build<S: SchemasSyntax>(syntax: &S, table: &Table) -> Self {
        let t = syntax.table();
        let now = syntax.written();
        let sequence = table.with_suffix(SEQUENCE).quoted(S::QUOTE);
        let is_version = syntax.same_subject("e.subject", "s.subject");
        let schema = SchemaColumns {
            id: &syntax.integer("s.id"),
            subject: &syntax.text("s.subject"),
            format: &syntax.text("s.format"),
            definition: &syntax.text("s.definition"),
            version: &format!(
                "(SELECT count(*) FROM {t} AS e WHERE {is_version} AND e.id <= s.id)"
            ),
        };
        let schemas = format!("SELECT {schema} FROM {t} AS s");
        let found = FoundColumns { id: &syntax.integer("id"), format: &syntax.text("format") };
        let last_id = syntax.integer("last_id");
        let subject = syntax.same_subject("s.subject", "$1");
        Self {
            find: format!("SELECT {found} FROM {t} WHERE fingerprint = $1").into(),
            by_id: format!("{schemas} WHERE s.id = $1").into(),
            versions: format!("{schemas} WHERE {subject} ORDER BY s.id").into(),
            all: format!("{schemas} ORDER BY s.id").into(),
            increment: format!("UPDATE {sequence} SET last_id = last_id + 1 WHERE only_row = 1")
                .into(),
            create_counter: format!(
                "INSERT INTO {sequence} (only_row, last_id) SELECT 1, COALESCE(max(id), 0) FROM {t}"
            )
            .into(),
            last_id: format!("SELECT {last_id} FROM {sequence} WHERE only_row = 1").into(),
            insert: format!(
                "INSERT INTO {t} (id, fingerprint, format, subject, definition, registered_at) \
                 VALUES ($1, $2, $3, $4, $5, {now})"
            )
            .into(),
        }
    }
}
