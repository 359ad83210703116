//! What relays, writers and purges each require of the outbox's two tables.

use crate::{
    database::{Dialect as _, DialectOf, SqlDatabase},
    sql::{
        layout::Layout,
        outbox::{
            OutboxOptions, OutboxSql, OutboxSyntax,
            insert::Insert,
            stamps::{KEYS, SECOND, SHAPE, StampSql},
            variant::{ADDING, Variant},
        },
        shape::Shape,
        table::Table,
    },
    store_table::StoreSql,
};

impl<DB: SqlDatabase> StoreSql<DB> for OutboxSql {
    const DEFAULT_TABLE: &'static str = "acemq_outbox";
    const LABEL: &'static str = "outbox";
    const COMPANION: (&'static str, &'static [&'static str]) = (KEYS, &["stamp", SECOND]);

    type Options = OutboxOptions;

    fn shape(layout: &mut Layout) -> &'static Shape {
        &Variant::of(layout).shape
    }

    fn schema(table: &Table, options: &OutboxOptions) -> Vec<String> {
        DialectOf::<DB>::syntax(table, &Layout::default()).outbox_ddl(options)
    }

    fn companion_schema(table: &Table) -> Vec<String> {
        DialectOf::<DB>::syntax(&table.with_suffix(KEYS), &Layout::default()).stamps_ddl()
    }

    fn new(table: &Table, layout: &Layout, options: &OutboxOptions) -> Self {
        Self::build(&DialectOf::<DB>::syntax(table, layout), layout, options.max_attempts)
    }
}

impl<DB: SqlDatabase> StoreSql<DB> for Insert {
    const DEFAULT_TABLE: &'static str = <OutboxSql as StoreSql<DB>>::DEFAULT_TABLE;
    const LABEL: &'static str = <OutboxSql as StoreSql<DB>>::LABEL;

    type Options = OutboxOptions;

    fn shape(layout: &mut Layout) -> &'static Shape {
        if let Some(language) = Variant::of(layout).language {
            let fault =
                format!("acemq relays the outbox of AceMQ for {language}, but cannot add to it");
            layout.faults.push(fault);
        }
        &ADDING
    }

    fn schema(table: &Table, options: &OutboxOptions) -> Vec<String> {
        DialectOf::<DB>::syntax(table, &Layout::default()).outbox_ddl(options)
    }

    fn companion_schema(table: &Table) -> Vec<String> {
        DialectOf::<DB>::syntax(&table.with_suffix(KEYS), &Layout::default()).stamps_ddl()
    }

    fn new(table: &Table, layout: &Layout, options: &OutboxOptions) -> Self {
        if let Some(collation) = layout.column("id").and_then(|id| id.loose.as_ref()) {
            tracing::warn!(
                %table,
                collation,
                "distinct ids can collide under the collation of column id, and adding a \
                 colliding record fails; use a binary collation"
            );
        }
        DialectOf::<DB>::syntax(table, layout).insert(options)
    }
}

impl<DB: SqlDatabase> StoreSql<DB> for StampSql {
    const DEFAULT_TABLE: &'static str = "acemq_outbox_keys";
    const LABEL: &'static str = "ordering key table";

    type Options = OutboxOptions;

    fn shape(layout: &mut Layout) -> &'static Shape {
        // A rounded or shifted stamp could be earlier than the one before it.
        let table = Table::new(<Self as StoreSql<DB>>::DEFAULT_TABLE);
        let kind = DialectOf::<DB>::syntax(&table, layout).stamp_kind();
        if let Some(stamp) = layout.column("stamp")
            && (!stamp.kinds.contains(&kind) || stamp.precision.is_some_and(|digits| digits < 6))
        {
            let fault = format!(
                "column stamp needs microseconds, and on PostgreSQL a time zone, but is of type {}",
                stamp.declared
            );
            layout.faults.push(fault);
        }
        &SHAPE
    }

    fn schema(table: &Table, _: &OutboxOptions) -> Vec<String> {
        DialectOf::<DB>::syntax(table, &Layout::default()).stamps_ddl()
    }

    fn new(table: &Table, layout: &Layout, _: &OutboxOptions) -> Self {
        DialectOf::<DB>::syntax(table, layout).stamp_sql()
    }
}
