//! Checks that a driver's connection reaches the same table as the store's own pool.
//!
//! Otherwise handlers would write to an outbox that no relay reads, or to an inbox that nobody purges.

use std::fmt;

use acemq::{Error, ErrorKind, Result};

use crate::{
    connection::{failure::failed, link::Link},
    database::SqlDatabase,
    sql::{columns::columns, statement::Statement, table::Table},
};

columns!(LocationColumns { name, server_started, is_pooled });

const LOCATION: LocationColumns<'_> = LocationColumns {
    name: "quote_ident(current_database()) || '.' || \
        (pg_identify_object('pg_class'::regclass, to_regclass($1), 0)).identity",
    // It tells two servers apart. A standby has none, because a load balancer may send the query to one.
    server_started: "CASE WHEN NOT pg_is_in_recovery() \
        THEN to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US') END",
    // A pooler shows as in `introspect`.
    is_pooled: "(count(*) < 2)::int::bigint",
};

/// Where a connection finds a table.
pub(crate) struct Location {
    /// With its database and schema.
    name: Option<String>,
    server_started: Option<String>,
    /// Whether the connection may lead through a pooler.
    pub(crate) is_pooled: bool,
}

impl Location {
    pub(crate) async fn find<DB: SqlDatabase>(
        link: &mut Link<'_, DB>,
        table: &Table,
        context: impl FnOnce() -> String,
    ) -> Result<Self> {
        let locate = format!(
            "SELECT {LOCATION} FROM pg_settings \
             WHERE name IN ('DateStyle', 'client_encoding') AND source = 'client'"
        );
        let query = Statement::new(&locate.into()).inlined().text(table.quoted('"'));
        let rows = link.fetch(query).await.map_err(failed(context))?;
        let row = rows.first();
        Ok(Self {
            name: row.and_then(|row| row.text(LocationColumns::name)),
            server_started: row.and_then(|row| row.text(LocationColumns::server_started)),
            is_pooled: row.and_then(|row| row.integer(LocationColumns::is_pooled)) != Some(0),
        })
    }

    /// Compares a driver's location with that of the store's `own` pool.
    pub(crate) fn check(&self, own: &Self, context: impl FnOnce() -> String) -> Result<()> {
        let starts = self.server_started.as_ref().zip(own.server_started.as_ref());
        if self.name == own.name && starts.is_none_or(|(start, own)| start == own) {
            return Ok(());
        }
        let text = format!(
            "{}: your client finds {self}, but the store's own pool finds {own}; give both the \
             same server, database and search_path, or set the store's `schema`",
            context()
        );
        Err(Error::new(ErrorKind::Config, text))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name.as_deref().unwrap_or("no such table"))?;
        match &self.server_started {
            Some(time) => write!(f, " on the server started at {time} UTC"),
            None => Ok(()),
        }
    }
}
