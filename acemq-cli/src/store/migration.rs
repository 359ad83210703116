//! The command `schema` of every store: the SQL that makes its table.

use clap::{Args, ValueEnum};
use serde_json::json;
use sqlx::Pool;

use super::Store;
use crate::{
    context::Context,
    database::{Database, DatabaseArguments},
    failure::Result,
};

// For which database the SQL is, and whether it is run.
#[derive(Args, Debug)]
pub(crate) struct Migration {
    /// SQL dialect [default: detected from the database URL]
    #[arg(long, value_enum)]
    dialect: Option<Dialect>,
    /// Run the SQL instead of printing it; existing rows are kept
    #[arg(long, conflicts_with = "dialect")]
    apply: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Dialect {
    #[value(alias = "postgresql")]
    Postgres,
    Mysql,
    Mariadb,
    Sqlite,
}

impl Migration {
    /// The examples in its help.
    pub(crate) fn examples(group: &str) -> String {
        format!(
            "Examples:\n  acemq {group} schema --dialect postgres > migration.sql\n  \
             acemq {group} schema --apply"
        )
    }

    pub(super) async fn database(
        &self,
        address: &DatabaseArguments,
        context: &Context,
    ) -> Result<Database> {
        Ok(match self.dialect {
            Some(Dialect::Postgres) => Database::Postgres(Pool::connect_lazy_with(<_>::default())),
            Some(Dialect::Mysql | Dialect::Mariadb) => {
                Database::MySql(Pool::connect_lazy_with(<_>::default()))
            }
            Some(Dialect::Sqlite) => Database::Sqlite(Pool::connect_lazy_with(<_>::default())),
            None if self.apply => address.open(context).await?,
            None => address.unopened(context).map_err(|failure| {
                failure.also("--dialect prints the SQL without a database URL")
            })?,
        })
    }

    /// Prints the statements, or with `--apply` awaits `create`.
    pub(crate) async fn run(
        &self,
        statements: Vec<String>,
        create: impl Future<Output = acemq::Result<()>>,
        store: &Store<'_>,
    ) -> Result {
        let output = store.output();
        if self.apply {
            store.bounded_call(create).await?;
        }
        if output.is_json() {
            output.object(&json!({ "statements": statements, "applied": self.apply }))
        } else if self.apply {
            output.line("the table is ready")
        } else {
            statements.iter().try_for_each(|statement| output.lines(&laid_out(statement)))
        }
    }
}

/// A statement as it stands in a migration: a table has a line for each column.
fn laid_out(statement: &str) -> String {
    if !statement.starts_with("CREATE TABLE") {
        return format!("{statement};");
    }
    let mut text = String::new();
    let mut depth = 0;
    for c in statement.chars() {
        depth += i32::from(c == '(') - i32::from(c == ')');
        match (c, depth) {
            ('(', 1) => text.push_str("(\n  "),
            (',', 1) => text.push_str(",\n "),
            (')', 0) => text.push_str("\n)"),
            _ => text.push(c),
        }
    }
    text + ";"
}
