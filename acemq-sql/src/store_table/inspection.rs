//! Builds a store's statements for its table's layout, and again when that layout changes.
//!
//! Only the first inspection is part of a call. The later ones run in the background, on the store's
//! pool. A caller's transaction may be aborted, and on MySQL a read would fix its snapshot.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::{Duration, Instant},
};

use acemq::{ErrorKind, Result};

use tokio::{runtime::Handle, time::timeout};

use super::{Inspected, StoreSql, StoreTable};
#[cfg(feature = "_postgres")]
use crate::connection::{location::Location, postgres_layout::read_layout};
use crate::{
    connection::{failure::failed, link::Link, session::Session},
    database::{Catalog, Dialect as _, DialectOf, SqlDatabase},
    sql::{
        layout::Layout,
        statement::{Planned, Statement},
        syntax::Syntax as _,
    },
};

/// How often a store that is in use reads its table's layout.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Longer than a pool's default wait for a connection.
pub(super) const RECHECK_TIMEOUT: Duration = Duration::from_secs(60);

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    /// The statements, if the table has been validated.
    pub(crate) fn cached_sql(&self) -> Option<Arc<S>> {
        self.recheck_if_due();
        self.inspection.current.lock().as_ref().map(|inspected| Arc::clone(&inspected.sql))
    }

    /// Like [`sql`](Self::sql), on any client's connection.
    pub(crate) async fn sql_on(&self, link: &mut Link<'_, DB>) -> Result<Arc<S>> {
        #[cfg(feature = "_postgres")]
        if matches!(link, Link::Driver(_)) && !self.has_checked_driver() {
            Box::pin(self.check_driver(link)).await?;
        }
        if let Some(sql) = self.cached_sql() {
            return Ok(sql);
        }
        let (layout, version) = Box::pin(self.read_layout(link)).await?;
        let inspected = self.build(&layout, version);
        Ok(Arc::clone(&self.inspection.current.lock().get_or_insert(inspected).sql))
    }

    /// Applies `fallback` to a cached statement if the pool has no cache or is behind a pooler.
    pub(crate) fn plan(&self, mut statement: Statement, fallback: Planned) -> Statement {
        let is_driver_pooled = self.driver.get().is_some_and(|driver| driver.is_pooled);
        let mut can_cache = self.has_statement_cache && !is_driver_pooled;
        if let Some(inspected) = &*self.inspection.current.lock() {
            can_cache &= !inspected.is_pooled;
            // PostgreSQL refuses a prepared statement once a result column has another type. An
            // adapter's client may never evict it, but it caches by text.
            if inspected.has_changed {
                statement.sql = format!("{} /* {:x} */", statement.sql, inspected.version).into();
            }
        }
        statement.or_uncached(can_cache, fallback)
    }

    /// Rechecks the layout after a failure that a change of the table might explain.
    pub(crate) fn recheck_now(&self) {
        if let Some(inspected) = &mut *self.inspection.current.lock() {
            inspected.recheck_at = Instant::now();
        }
        self.recheck_if_due();
    }

    /// Starts a recheck in the background, unless the last one is recent or still running.
    pub(crate) fn recheck_if_due(&self) {
        let now = Instant::now();
        let mut current = self.inspection.current.lock();
        let Some(inspected) = current.as_mut().filter(|known| known.recheck_at <= now) else {
            return;
        };
        let Ok(runtime) = Handle::try_current() else { return };
        let Ok(mut logged) = Arc::clone(&self.inspection.recheck).try_lock_owned() else { return };
        inspected.recheck_at = now + RECHECK_INTERVAL;
        let table = self.clone();
        runtime.spawn(async move { timeout(RECHECK_TIMEOUT, table.recheck(&mut logged)).await });
    }

    /// An incompatible table keeps its statements, because it may be halfway through a migration,
    /// and they may still work.
    async fn recheck(&self, logged: &mut Option<String>) {
        let mut session = Session::new(&self.pool);
        // The store's own calls report an outage.
        let Ok(connection) = session.connection().await else { return };
        match self.read_layout(&mut Link::Sqlx(connection)).await {
            Ok((layout, version)) => {
                *logged = None;
                self.follow(&layout, version);
            }
            Err(error) if error.kind() == ErrorKind::Config => {
                if logged.replace(error.to_string()) != *logged {
                    tracing::warn!(%error, "the table has changed, and a restart would refuse it");
                }
            }
            Err(error) => tracing::debug!(%error, "failed to recheck the table"),
        }
    }

    fn follow(&self, layout: &Layout, version: u64) {
        let mut current = self.inspection.current.lock();
        if let Some(known) = current.as_mut().filter(|known| known.version != version) {
            tracing::info!(table = %self.table, "the table has changed; using its new layout");
            let recheck_at = known.recheck_at;
            // The first inspection may have seen a caller's pooler, which our own pool bypasses.
            let is_pooled = known.is_pooled || layout.is_pooled;
            let rebuilt = self.build(layout, version);
            *known = Inspected { has_changed: true, recheck_at, is_pooled, ..rebuilt };
        }
    }

    fn build(&self, layout: &Layout, version: u64) -> Inspected<S> {
        Inspected {
            sql: Arc::new(S::new(&self.table, layout, &self.options)),
            is_pooled: layout.is_pooled,
            version,
            has_changed: false,
            recheck_at: Instant::now() + RECHECK_INTERVAL,
        }
    }

    /// Validates the store's table. Returns its layout, and a hash of that.
    async fn read_layout(&self, link: &mut Link<'_, DB>) -> Result<(Layout, u64)> {
        let table = &self.table;
        let found = match link {
            Link::Sqlx(connection) => DialectOf::<DB>::introspect(connection, table).await,
            #[cfg(feature = "_postgres")]
            Link::Driver(_) => {
                // The store's own pool runs these statements too, and may have a pooler of its own.
                let is_pooled = Location::remembered(&self.pool).is_none_or(|own| own.is_pooled);
                read_layout(link, table).await.map(|layout| Layout { is_pooled, ..layout })
            }
        };
        let mut layout = found.map_err(failed(|| self.context("inspect the table")))?;
        let (suffix, columns) = S::COMPANION;
        for &column in columns {
            let companion = table.with_suffix(suffix);
            let find = DialectOf::<DB>::syntax(&companion, &layout).find_readable(column);
            let found = link.fetch(Statement::new(&find.into()).inlined()).await;
            let found = found.map_err(failed(|| self.context("inspect the table")))?;
            layout.companion.extend((!found.is_empty()).then_some(column));
        }
        let layout = S::shape(&mut layout).check(table, layout, &self.schema_statements())?;
        let mut hasher = DefaultHasher::new();
        layout.hash(&mut hasher);
        Ok((layout, hasher.finish()))
    }
}
