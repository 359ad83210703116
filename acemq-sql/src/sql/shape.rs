//! Validates a table against the shape that an operation needs.

use acemq::{Error, ErrorKind, Result};

use super::{
    layout::{Column, ColumnKind, Layout, Times},
    table::Table,
    table_fault::TableFault,
};

/// The columns and keys that a table must have.
#[derive(Debug)]
pub(crate) struct Shape {
    /// Names the table's role in errors, such as `outbox`.
    pub(crate) role: &'static str,
    pub(crate) columns: &'static [Expected],
    pub(crate) access: Access,
}

/// The access that a store needs to its table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    /// Rows are only counted.
    Count,
    /// Outbox records are updated and deleted by id.
    Relay,
    /// Outbox records are inserted.
    Add,
    /// Rows are inserted and updated by the primary key, which is the first `key` columns.
    Store { key: usize },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    name: &'static str,
    kinds: &'static [ColumnKind],
    /// The minimum length in characters.
    chars: u64,
    is_optional: bool,
}

impl Expected {
    pub(crate) const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Accepts these kinds instead.
    pub(crate) const fn of(self, kinds: &'static [ColumnKind]) -> Self {
        Self { kinds, ..self }
    }
}

pub(crate) const fn text(name: &'static str, chars: u64) -> Expected {
    Expected { name, kinds: &[ColumnKind::Text], chars, is_optional: false }
}

pub(crate) const fn integer(name: &'static str) -> Expected {
    text(name, 0).of(&[ColumnKind::Integer])
}

pub(crate) const fn time(name: &'static str) -> Expected {
    text(name, 0).of(&[ColumnKind::Time, ColumnKind::ZonelessTime])
}

/// A timestamp of another library, which may be MySQL's `TIMESTAMP`.
pub(crate) const fn any_time(name: &'static str) -> Expected {
    text(name, 0).of(&[ColumnKind::Time, ColumnKind::ZonelessTime, ColumnKind::SessionTime])
}

/// The fix for a collation under which distinct ids collide.
pub(crate) const BINARY_COLLATION: &str =
    "a binary collation: utf8mb4_0900_bin on MySQL, utf8mb4_nopad_bin on MariaDB";

impl Shape {
    /// Compares a table with this shape. `create` is the DDL that errors suggest.
    pub(crate) fn check(
        &self,
        table: &Table,
        mut layout: Layout,
        create: &[String],
    ) -> Result<Layout> {
        let unusable = |why: &str| format!("cannot use {} table {table}: {why}", self.role);
        let create = create.join("; ");
        if let Some(why) = layout.unsupported {
            return Err(Error::new(ErrorKind::Config, unusable(&why)));
        }
        if layout.columns.is_empty() {
            let fix = format!("create it in a migration with: {create}");
            return Err(TableFault::error(
                ErrorKind::NotFound,
                unusable("it does not exist"),
                &fix,
            ));
        }
        let mut faults = std::mem::take(&mut layout.faults);
        faults.extend(self.faults(&layout));
        match self.times(&layout) {
            Some(times) => layout.times = times,
            None => faults.push("it mixes timestamps with and without time zone".to_owned()),
        }
        faults.extend(self.key_fault(&layout));
        if faults.is_empty() {
            return Ok(layout);
        }
        let fault = unusable(&format!("its layout is incompatible: {}", faults.join("; ")));
        let fix = format!("choose another table name, or create it with: {create}");
        Err(TableFault::error(ErrorKind::Config, fault, &fix))
    }

    /// Describes each problem with the columns.
    fn faults(&self, layout: &Layout) -> Vec<String> {
        let mut faults = Vec::new();
        let names = |names: Vec<&str>| (!names.is_empty()).then(|| names.join(", "));
        let missing =
            self.columns.iter().filter(|column| !column.is_optional && !layout.has(column.name));
        let missing = missing.map(|expected| expected.name).collect();
        faults.extend(names(missing).map(|names| format!("columns are missing: {names}")));

        if matches!(self.access, Access::Add | Access::Store { .. }) {
            let unknown = |name: &str| self.columns.iter().all(|expected| expected.name != name);
            let required = layout.columns.iter().filter(|column| column.required);
            let required = required.map(|column| column.name.as_str()).filter(|name| unknown(name));
            faults.extend(
                names(required.collect())
                    .map(|names| format!("extra NOT NULL columns have no default: {names}")),
            );
        }

        for Expected { name, kinds, chars, .. } in self.columns {
            let Some(column) = layout.column(name) else { continue };
            let declared = &column.declared;
            let is_primary = layout.keys.iter().any(|key| key.is_primary && key.is_on(&[name]));
            if !kinds.iter().any(|kind| column.kinds.contains(kind)) {
                faults.push(format!("column {name} is of type {declared}"));
            } else if column.chars.is_some_and(|holds| holds < *chars) {
                faults.push(format!(
                    "column {name} is of type {declared}, but must hold {chars} characters"
                ));
            } else if (*kinds == [ColumnKind::Integer] || *name == "id")
                && column.nullable
                && !is_primary
            {
                // Null matches no condition: such a row would never be claimed or marked.
                faults.push(format!("column {name} must be NOT NULL"));
            }
        }
        faults
    }

    /// The time zone of the timestamps, if they agree.
    fn times(&self, layout: &Layout) -> Option<Times> {
        let times =
            self.columns.iter().filter(|expected| expected.kinds.contains(&ColumnKind::Time));
        let zone = |column: &Column| match column.kinds[..] {
            [ColumnKind::ZonelessTime] => Times::Zoneless,
            [ColumnKind::SessionTime] => Times::Session,
            _ => Times::Zoned,
        };
        let mut zones = times.filter_map(|expected| layout.column(expected.name)).map(zone);
        let first = zones.next().unwrap_or_default();
        zones.all(|other| other == first).then_some(first)
    }

    fn key_fault(&self, layout: &Layout) -> Option<String> {
        let key = match self.access {
            Access::Count => return None,
            // Records are marked by id: two with one id would be marked together.
            Access::Relay | Access::Add => {
                return (layout.has("id") && layout.record_key().is_none()).then(|| {
                    "column id is not its primary key and has no unique index, alone or with \
                     created_at"
                        .to_owned()
                });
            }
            Access::Store { key } => self.columns.iter().take(key),
        };
        let key: Vec<&str> = key.map(|expected| expected.name).collect();
        let primary =
            layout.keys.iter().find(|index| index.is_primary && index.columns.len() == key.len());
        key.iter().filter_map(|name| layout.column(name)).find_map(|column| {
            let name = &column.name;
            let is_primary = primary.is_some_and(|key| key.columns.contains(name));
            match (is_primary, key.len()) {
                (false, 1) => Some(format!("column {name} is not its primary key")),
                (false, _) => {
                    Some(format!("column {name} is not part of the expected composite primary key"))
                }
                // One message would count as another's duplicate.
                (true, _) => column.loose.as_ref().map(|collation| {
                    format!(
                        "column {name} has collation {collation}, under which distinct ids can \
                         collide; use {BINARY_COLLATION}"
                    )
                }),
            }
        })
    }
}
