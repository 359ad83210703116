//! Inspects a table on a sqlx connection.

use sqlx::{PgConnection, Postgres};

use super::PostgresDialect;
use crate::{
    connection::{link::Link, postgres_layout::read_layout},
    database::Catalog,
    sql::{layout::Layout, table::Table},
};

impl Catalog<Postgres> for PostgresDialect {
    async fn introspect(connection: &mut PgConnection, table: &Table) -> sqlx::Result<Layout> {
        read_layout::<Postgres>(&mut Link::Sqlx(connection), table).await
    }

    async fn setup_warnings(
        connection: &mut PgConnection,
        table: &Table,
    ) -> sqlx::Result<Vec<String>> {
        super::setup::warnings(connection, table).await
    }
}
