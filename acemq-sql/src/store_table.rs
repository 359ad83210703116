//! A store's table and its statements, built after the table is validated.

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use acemq::{Error, ErrorKind, Result};
use sqlx::Pool;

use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    failure::failed,
    session::Session,
    statement::{Planned, Statement},
    table::{Layout, Shape, Table},
};

/// The statements of a store, and the table that they are for.
pub(crate) trait StoreSql<DB: SqlDatabase>: Sized + Send + Sync {
    /// The table's name, unless another is set.
    const DEFAULT_TABLE: &'static str;
    /// What errors call the table, before its name.
    const CALLED: &'static str;
    /// A second table beside it: how its name goes on, and its shape.
    const BESIDE: Option<(&'static str, &'static Shape)> = None;
    /// Whether its writes on MySQL set the isolation level to READ COMMITTED.
    const NEEDS_READ_COMMITTED: bool = true;

    /// What the application chooses that the SQL depends on.
    type Options: Clone + Default + Send + Sync;

    /// The shape that this table has to have. May add to the layout's faults.
    fn shape(layout: &mut Layout) -> &'static Shape;

    /// The statements that make the table.
    fn schema(table: &Table, options: &Self::Options) -> Vec<String>;

    fn new(table: &Table, layout: &Layout, options: &Self::Options) -> Self;
}

/// Where a store's rows are: a table, over a pool.
pub(crate) struct StoreTable<DB: SqlDatabase, S: StoreSql<DB>> {
    pool: Pool<DB>,
    /// Whether connections keep statements prepared.
    keeps: bool,
    table: Table,
    options: S::Options,
    /// The statements, once the table has been looked at: by one of the clones, for all of them.
    sql: Arc<OnceLock<Inspected<S>>>,
    /// Whether a session of the pool has passed [`check_settings`](Self::check_settings).
    has_checked_settings: Arc<AtomicBool>,
}

struct Inspected<S> {
    sql: Arc<S>,
    /// Named statements would stay behind in a pooler's sessions, and collide there.
    is_pooled: bool,
}

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    pub(crate) fn new(pool: Pool<DB>) -> Self {
        Self {
            keeps: DialectOf::<DB>::keeps_statements(&pool),
            pool,
            table: Table::new(S::DEFAULT_TABLE),
            options: S::Options::default(),
            sql: Arc::default(),
            has_checked_settings: Arc::default(),
        }
    }

    pub(crate) fn set_name(&mut self, name: &str) -> Result<()> {
        self.table.set_name(name)?;
        self.sql = Arc::default();
        Ok(())
    }

    pub(crate) fn set_schema(&mut self, schema: &str) -> Result<()> {
        self.table.set_schema(schema)?;
        self.sql = Arc::default();
        Ok(())
    }

    pub(crate) fn choose(&mut self, choose: impl FnOnce(&mut S::Options)) {
        choose(&mut self.options);
        self.sql = Arc::default();
    }

    pub(crate) fn pool(&self) -> &Pool<DB> {
        &self.pool
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    pub(crate) fn options(&self) -> &S::Options {
        &self.options
    }

    pub(crate) fn schema_statements(&self) -> Vec<String> {
        S::schema(&self.table, &self.options)
    }

    /// The same table, validated for other statements.
    pub(crate) fn with_statements<T>(&self) -> StoreTable<DB, T>
    where
        T: StoreSql<DB, Options = S::Options>,
    {
        let Self { pool, keeps, table, options, has_checked_settings, .. } = self.clone();
        StoreTable { pool, keeps, table, options, sql: Arc::default(), has_checked_settings }
    }

    pub(crate) async fn create_if_absent(&self) -> Result<()> {
        let doing = all_of_it::<DB, S>("create");
        // First, so that an incompatible table gets none of our indexes.
        let exists = match self.inspected(&doing).await {
            Ok(_) => true,
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        let mut session = Session::new(&self.pool);
        if !exists {
            // Without autocommit, the pool's other sessions might not see the new table.
            self.check_settings(&mut session, &doing, false).await?;
        }
        let created = session.create(self.schema_statements()).await;
        // A pool may have one connection.
        drop(session);
        match created.map_err(failed(|| self.doing(&doing))) {
            Err(error) if exists && error.kind() == ErrorKind::Refused => {
                let table = &self.table;
                tracing::info!(%table, "the table exists; this user cannot add missing indexes");
                Ok(())
            }
            Err(error) => Err(error),
            Ok(()) => self.inspected(&doing).await.map(drop),
        }
    }

    /// A session, and the statements for it.
    pub(crate) async fn prepared(&self, doing: &str) -> Result<(Session<DB>, Arc<S>)> {
        let mut session = Session::new(&self.pool);
        if !self.has_checked_settings.load(Ordering::Relaxed) {
            self.check_settings(&mut session, doing, S::NEEDS_READ_COMMITTED).await?;
            self.has_checked_settings.store(true, Ordering::Relaxed);
        }
        let connection = session.connection().await.map_err(failed(|| self.doing(doing)))?;
        let sql = self.sql(connection).await?;
        Ok((session, sql))
    }

    /// The statements, for use in transactions. Those work under any session settings.
    pub(crate) async fn inspected(&self, doing: &str) -> Result<Arc<S>> {
        let mut session = Session::new(&self.pool);
        self.sql(session.connection().await.map_err(failed(|| self.doing(doing)))?).await
    }

    async fn check_settings(
        &self,
        session: &mut Session<DB>,
        doing: &str,
        needs_read_committed: bool,
    ) -> Result<()> {
        let doing = || self.doing(doing);
        let connection = session.connection().await.map_err(failed(doing))?;
        let setting = DialectOf::<DB>::unsupported_setting(connection, needs_read_committed).await;
        match setting.map_err(failed(doing))? {
            Some(why) => Err(Error::new(ErrorKind::Config, format!("{}: {why}", doing()))),
            None => Ok(()),
        }
    }

    /// The rows of one statement, on a session of its own.
    pub(crate) async fn fetch(
        &self,
        doing: &str,
        statement: impl FnOnce(&S) -> Statement + Send,
    ) -> Result<Vec<DB::Row>> {
        let (mut session, sql) = self.prepared(doing).await?;
        session.fetch(statement(&sql).in_one_piece()).await.map_err(failed(|| self.doing(doing)))
    }

    /// The statements for this table, if it has been looked at.
    pub(crate) fn looked_at(&self) -> Option<Arc<S>> {
        self.sql.get().map(|inspected| Arc::clone(&inspected.sql))
    }

    /// The statements for this table, which is looked at once.
    pub(crate) async fn sql(&self, connection: &mut DB::Connection) -> Result<Arc<S>> {
        if let Some(sql) = self.looked_at() {
            return Ok(sql);
        }
        let layout = self.look(&mut *connection, &self.table, S::shape).await?;
        if let Some((suffix, shape)) = S::BESIDE {
            self.look(connection, &self.table.beside(suffix), |_| shape).await?;
        }
        let sql = Arc::new(S::new(&self.table, &layout, &self.options));
        let inspected = self.sql.get_or_init(|| Inspected { sql, is_pooled: layout.is_pooled });
        Ok(Arc::clone(&inspected.sql))
    }

    /// The statements to write with first in a transaction of the caller's. Where that must not be
    /// read in before, they are for a table that is as it should be, which has to be looked at
    /// afterwards, with [`sql`](Self::sql).
    pub(crate) async fn sql_to_write_first(
        &self,
        connection: &mut DB::Connection,
    ) -> Result<Arc<S>> {
        match self.looked_at() {
            Some(sql) => Ok(sql),
            None if DialectOf::<DB>::WRITES_BEFORE_READING => {
                Ok(Arc::new(S::new(&self.table, &Layout::default(), &self.options)))
            }
            None => self.sql(connection).await,
        }
    }

    async fn look(
        &self,
        connection: &mut DB::Connection,
        table: &Table,
        shape: impl FnOnce(&mut Layout) -> &'static Shape + Send,
    ) -> Result<Layout> {
        let look = DialectOf::<DB>::look(connection, table).await;
        let mut layout = look.map_err(failed(|| self.doing(&all_of_it::<DB, S>("inspect"))))?;
        shape(&mut layout).check(table, layout, &self.schema_statements())
    }

    /// A statement for a session of the pool.
    pub(crate) fn statement(&self, sql: &Arc<str>) -> Statement {
        self.kept(Statement::new(sql), Planned::InOnePiece)
    }

    /// A statement as it is planned on the connections of this pool: otherwise than once, where
    /// they keep nothing prepared.
    pub(crate) fn kept(&self, statement: Statement, otherwise: Planned) -> Statement {
        let is_pooled = self.sql.get().is_some_and(|inspected| inspected.is_pooled);
        statement.kept_where(self.keeps && !is_pooled, otherwise)
    }

    /// What is being done, for an error.
    pub(crate) fn doing(&self, what: &str) -> String {
        format!("{what} in {} {}", S::CALLED, self.table)
    }

    /// How the `Debug` of a store begins.
    pub(crate) fn debug<'a, 'b>(
        &self,
        store: &str,
        f: &'a mut fmt::Formatter<'b>,
    ) -> fmt::DebugStruct<'a, 'b> {
        let mut debug = f.debug_struct(store);
        debug.field("database", &DB::NAME).field("table", &self.table.to_string());
        debug
    }
}

/// What is done to the table, or to both.
fn all_of_it<DB: SqlDatabase, S: StoreSql<DB>>(doing: &str) -> String {
    format!("{doing} the {}", if S::BESIDE.is_some() { "tables" } else { "table" })
}

impl<DB: SqlDatabase, S: StoreSql<DB>> Clone for StoreTable<DB, S> {
    fn clone(&self) -> Self {
        Self {
            pool: self.pool.clone(),
            keeps: self.keeps,
            table: self.table.clone(),
            options: self.options.clone(),
            sql: Arc::clone(&self.sql),
            has_checked_settings: Arc::clone(&self.has_checked_settings),
        }
    }
}
