//! SQL expressions for MySQL and MariaDB.

use super::{NOW, READ_COMMITTED, cast};
use crate::{
    syntax::Syntax,
    table::{Layout, Table, Times},
};

pub(super) struct MySqlSyntax<'t> {
    pub(super) table: &'t Table,
    pub(super) layout: &'t Layout,
}

impl MySqlSyntax<'_> {
    fn force_key(&self) -> String {
        let is_plain =
            |name: &&str| name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
        let name = self.layout.record_key().map(|key| key.name.as_str()).filter(is_plain);
        name.map(|name| format!(" FORCE INDEX (`{name}`)")).unwrap_or_default()
    }
}

impl Syntax for MySqlSyntax<'_> {
    const WRITE: &'static str = READ_COMMITTED;
    // The failed insert holds a shared lock. Upgrading it could deadlock with another repeat.
    const LATEST: &'static str = " LOCK IN SHARE MODE";
    // With a column that is null in front, the backlog would be sorted every time.
    const ORDERS_BY_WHOLE_INDEX: bool = false;

    fn table(&self) -> String {
        self.table.quoted('`')
    }

    fn table_by_id(&self) -> String {
        format!("{}{}", self.table(), self.force_key())
    }

    fn delete_by_id(&self) -> String {
        format!("DELETE old FROM {} AS old{}", self.table(), self.force_key())
    }

    fn id_in_list(&self) -> String {
        "id IN ($1)".to_owned()
    }

    fn unindexed(&self, condition: &str) -> String {
        condition.to_owned()
    }

    // Spelled out, since a comparison of rows does not use an index.
    fn after_key(&self, exchange: &str) -> String {
        format!("({exchange} > $2 OR ({exchange} = $2 AND routing_key > $3))")
    }

    fn now(&self) -> &'static str {
        if self.layout.times == Times::Session { "NOW(6)" } else { NOW }
    }

    fn after(&self, span: &str) -> String {
        format!("{} + INTERVAL {span} MICROSECOND", self.now())
    }

    fn before(&self, span: &str) -> String {
        format!("{} - INTERVAL {span} MICROSECOND", self.now())
    }

    fn age(&self, time: &str) -> String {
        format!("TIMESTAMPDIFF(MICROSECOND, {time}, {})", self.now())
    }

    fn text(&self, column: &str) -> String {
        cast(column)
    }

    fn time(&self, column: &str) -> String {
        match self.layout.times {
            Times::Session => cast(&format!("CONVERT_TZ({column}, @@session.time_zone, '+00:00')")),
            Times::Zoned | Times::Zoneless => cast(column),
        }
    }

    fn body(&self, column: &str) -> (String, &'static str) {
        (cast(column), "utf-8")
    }
}
