//! Creates the missing parts of a store's tables, without stalling the replicas that use them.
//!
//! `IF NOT EXISTS` is not enough: a database takes the statement's lock before it looks, and every
//! writer queues behind that request. So the catalog, which needs no lock, is read first.
//!
//! Adding an index waits only a few seconds for the table's lock, and on PostgreSQL the build is
//! cancelled after 5 seconds. A user who may not create the index gets a warning. An interrupted
//! concurrent build leaves an invalid index, for which the next call gives the `REINDEX` statement.

use std::fmt;

use acemq::{Error, ErrorKind, Result};

use super::{StoreSql, StoreTable};
#[cfg(feature = "_postgres")]
use crate::connection::location::Location;
use crate::{
    connection::{failure::failed, session::Session},
    database::{Catalog, Dialect, DialectOf, SqlDatabase, transaction::Fault},
    sql::{layout::Layout, statement::Statement, syntax::Syntax as _, table::Table},
};

/// How often a statement waits for its lock. The writers that queued behind one attempt run before
/// the next.
const ATTEMPTS: usize = 3;
/// PostgreSQL's code for an expired `statement_timeout`.
const QUERY_CANCELED: &str = "57014";

/// What one of a store's schema statements creates.
enum Object {
    Table(Table),
    Index(String),
    /// The only row of a table.
    Row(Table),
}

impl Object {
    /// Reads a statement that this crate wrote for `table`. Its first quoted name is the object's.
    fn of(statement: &str, table: &Table) -> Self {
        let (verb, rest) = statement.split_once(['"', '`']).unwrap_or_default();
        let qualified = rest.split(' ').next().unwrap_or_default();
        let name = qualified.rsplit('.').next().unwrap_or_default().trim_matches(['"', '`']);
        let named_table = || table.with_suffix(name.strip_prefix(table.name()).unwrap_or_default());
        if verb.contains("INDEX") {
            Self::Index(name.to_owned())
        } else if verb.starts_with("INSERT") {
            Self::Row(named_table())
        } else {
            Self::Table(named_table())
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(table) => write!(f, "table {table}"),
            Self::Index(name) => write!(f, "index {name}"),
            Self::Row(table) => write!(f, "the row of {table}"),
        }
    }
}

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    pub(crate) async fn create_if_absent(&self) -> Result<()> {
        let operation = "create the table";
        // First, so that an incompatible table gets none of our indexes.
        let exists = match self.inspected(operation).await {
            Ok(_) => true,
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        if exists {
            self.warn_about_existing().await.map_err(failed(|| self.context(operation)))?;
        } else {
            // Without autocommit, the pool's other sessions might not see the new table.
            self.check_settings(&mut Session::new(&self.pool), operation, false).await?;
        }
        for statement in S::schema(&self.table, &self.options) {
            let object = Object::of(&statement, &self.table);
            let Err(cause) = self.create_missing(&object, &statement).await else { continue };
            let error = self.not_created(&object, &statement, cause);
            if !exists || error.kind() != ErrorKind::Refused {
                return Err(error);
            }
            tracing::warn!(%error, statement, "using the table as it is; complete it in a migration");
        }
        #[cfg(feature = "_postgres")]
        Location::learn(&self.pool).await;
        self.inspected(operation).await.map(drop)
    }

    /// Runs a `statement` that replaces the index with this suffix. A failure only warns, because the
    /// table works as it is.
    pub(crate) async fn replace_index(&self, suffix: &str, statement: &str) -> Result<()> {
        let name = format!("{}{suffix}", self.table.name());
        let drop = format!("DROP INDEX {}\"{name}\"; ", self.table.prefix('"'));
        let context = || self.context("replace an index");
        // `IF EXISTS` could find the index of another schema in the search path.
        let exists = self.has(&Object::Index(name)).await.map_err(failed(context))?;
        let statement = if exists { drop + statement } else { statement.to_owned() };
        let brief = DialectOf::<DB>::syntax(&self.table, &Layout::default()).briefly(&statement);
        if let Err(cause) = Session::new(&self.pool).create(&brief).await {
            let error = failed(context)(cause);
            tracing::warn!(%error, statement, "using the table as it is; complete it in a migration");
        }
        Ok(())
    }

    /// Only warns, because running replicas may depend on the table as it is.
    async fn warn_about_existing(&self) -> sqlx::Result<()> {
        let mut session = Session::new(&self.pool);
        let connection = session.connection().await?;
        for warning in DialectOf::<DB>::setup_warnings(connection, &self.table).await? {
            tracing::warn!(table = %self.table, "{warning}");
        }
        Ok(())
    }

    async fn create_missing(&self, object: &Object, statement: &str) -> sqlx::Result<()> {
        let statement = match object {
            // It has no writers yet.
            Object::Table(_) => statement.to_owned(),
            Object::Index(_) | Object::Row(_) => {
                DialectOf::<DB>::syntax(&self.table, &Layout::default()).briefly(statement)
            }
        };
        let mut attempts = 0..ATTEMPTS;
        let mut created = Ok(());
        // Also looks after the last attempt, because another replica may have been faster.
        while !self.has(object).await? {
            if attempts.next().is_none() {
                return created;
            }
            tracing::debug!(table = %self.table, "creating {object}");
            created = Session::new(&self.pool).create(&statement).await;
            if !created.as_ref().is_err_and(is_locked::<DB>) {
                return created;
            }
        }
        Ok(())
    }

    async fn has(&self, object: &Object) -> sqlx::Result<bool> {
        let mut session = Session::new(&self.pool);
        let layout = Layout::default();
        let find = match object {
            Object::Table(table) => {
                let found = DialectOf::<DB>::introspect(session.connection().await?, table).await?;
                return Ok(!found.columns.is_empty());
            }
            Object::Index(name) => DialectOf::<DB>::syntax(&self.table, &layout).find_index(name),
            Object::Row(table) => {
                format!("SELECT 1 FROM {}", DialectOf::<DB>::syntax(table, &layout).table())
            }
        };
        Ok(!session.fetch(Statement::new(&find.into()).inlined()).await?.is_empty())
    }

    fn not_created(&self, object: &Object, statement: &str, cause: sqlx::Error) -> Error {
        let context = match object {
            Object::Table(_) => self.context("create the table"),
            Object::Index(_) | Object::Row(_) => self.context(&format!("create {object}")),
        };
        let code = cause.as_database_error().and_then(|error| error.code());
        let why = if code.as_deref() == Some(QUERY_CANCELED) {
            "building it would block the table's writers for too long; run this in a migration, \
             with CONCURRENTLY"
        } else if is_locked::<DB>(&cause) {
            "another transaction holds its lock; try again, or run this in a migration"
        } else {
            return failed(|| context)(cause);
        };
        Error::new(ErrorKind::Timeout, format!("{context}: {why}: {statement}")).with_source(cause)
    }
}

/// SQLite reports an expired busy timeout as a conflict.
fn is_locked<DB: SqlDatabase>(error: &sqlx::Error) -> bool {
    matches!(Fault::of::<DB>(error), Fault::LockTimeout | Fault::Conflict)
}
