//! Where a PostgreSQL connection leads.

use std::fmt;

use super::link::Link;
use crate::{
    database::SqlDatabase,
    sql::{columns::columns, statement::Statement, table::Table},
};

columns!(LocationColumns { table, database, search_path, server_started, is_pooled });

const LOCATION: LocationColumns<'_> = LocationColumns {
    table: "quote_ident(current_database()) || '.' || \
        (pg_identify_object('pg_class'::regclass, to_regclass($1), 0)).identity",
    database: "current_database()::text",
    // The setting has the schemas that do not exist yet. The function resolves `$user` and privileges.
    search_path: "current_setting('search_path') || current_schemas(false)::text",
    // It tells two servers apart. A standby has none, because a load balancer may send the query to one.
    server_started: "CASE WHEN NOT pg_is_in_recovery() \
        THEN to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US') END",
    // A pooler shows as in `postgres_layout`.
    is_pooled: "(count(*) < 2)::int::bigint",
};

/// Where a connection looks for tables, and where it has found one.
#[derive(Clone)]
pub(crate) struct Location {
    /// With its database and schema.
    table: Option<String>,
    database: Option<String>,
    search_path: Option<String>,
    server_started: Option<String>,
    /// Whether the connection may lead through a pooler.
    pub(crate) is_pooled: bool,
}

impl Location {
    pub(crate) async fn find<DB: SqlDatabase>(
        link: &mut Link<'_, DB>,
        table: Option<&Table>,
    ) -> sqlx::Result<Self> {
        let select = |columns: LocationColumns<'_>| {
            let sql = format!(
                "SELECT {columns} FROM pg_settings \
                 WHERE name IN ('DateStyle', 'client_encoding') AND source = 'client'"
            );
            Statement::new(&sql.into()).inlined()
        };
        let query = match table {
            Some(table) => select(LOCATION).text(table.quoted('"')),
            None => select(LocationColumns { table: "NULL", ..LOCATION }),
        };
        let rows = link.fetch(query).await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        Ok(Self {
            table: row.text(LocationColumns::table),
            database: row.text(LocationColumns::database),
            search_path: row.text(LocationColumns::search_path),
            server_started: row.text(LocationColumns::server_started),
            is_pooled: row.flag(LocationColumns::is_pooled),
        })
    }

    /// Whether both connections must find the same table under this name.
    pub(crate) fn resolves_like(&self, other: &Self, table: &Table) -> bool {
        self.is_on_server_of(other)
            && self.database == other.database
            && (table.schema().is_some() || self.search_path == other.search_path)
    }

    pub(crate) fn has_table_of(&self, other: &Self) -> bool {
        self.is_on_server_of(other) && self.table == other.table
    }

    fn is_on_server_of(&self, other: &Self) -> bool {
        let starts = self.server_started.as_ref().zip(other.server_started.as_ref());
        starts.is_none_or(|(start, other)| start == other)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.table.as_deref().unwrap_or("no such table"))?;
        match &self.server_started {
            Some(time) => write!(f, " on the server started at {time} UTC"),
            None => Ok(()),
        }
    }
}
