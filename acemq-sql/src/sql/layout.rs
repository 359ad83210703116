//! A table's layout, as the database reports it.

/// The category of a column's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ColumnKind {
    Boolean,
    Bytes,
    Integer,
    Json,
    Text,
    /// A timestamp with a time zone, or text that holds one.
    Time,
    /// MySQL's `TIMESTAMP`, which is read and written in the session's zone.
    SessionTime,
    /// A time without a zone, which means UTC here.
    ZonelessTime,
    Uuid,
    Other,
}

/// A column as the database describes it.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// The database's name for its type.
    pub(crate) declared: String,
    pub(crate) kinds: Vec<ColumnKind>,
    pub(crate) nullable: bool,
    /// Whether an insert must supply a value.
    pub(crate) required: bool,
    /// The length limit in characters, if any.
    pub(crate) chars: Option<u64>,
    /// The length limit in bytes, if any.
    pub(crate) bytes: Option<u64>,
    /// A timestamp's fractional digits, if declared.
    pub(crate) precision: Option<u64>,
    /// Its collation, if different text can compare as equal.
    pub(crate) loose: Option<String>,
}

/// A primary key or unique index.
#[derive(Clone, Debug, Hash)]
pub(crate) struct UniqueKey {
    pub(crate) name: String,
    pub(crate) is_primary: bool,
    pub(super) columns: Vec<String>,
}

impl UniqueKey {
    /// Collects catalog rows of index name, whether it is the primary key, and column name.
    pub(crate) fn group(rows: impl IntoIterator<Item = (String, bool, String)>) -> Vec<Self> {
        let mut keys: Vec<Self> = Vec::new();
        for (name, is_primary, column) in rows {
            match keys.iter_mut().find(|key| key.name == name) {
                Some(key) => key.columns.push(column),
                None => keys.push(Self { name, is_primary, columns: vec![column] }),
            }
        }
        keys.sort_by_key(|key| !key.is_primary);
        keys
    }

    /// Whether it has exactly these columns, in any order.
    pub(crate) fn is_on(&self, columns: &[&str]) -> bool {
        self.columns.len() == columns.len()
            && self.columns.iter().all(|column| columns.contains(&column.as_str()))
    }
}

/// A table and the server that it is on.
#[derive(Debug, Default, Hash)]
pub struct Layout {
    /// Empty if the table does not exist.
    pub(crate) columns: Vec<Column>,
    pub(crate) keys: Vec<UniqueKey>,
    /// Set by [`Shape::check`](super::shape::Shape::check).
    pub(crate) times: Times,
    /// The zone of timestamps that have none, if they hold local time.
    pub(crate) zone: Option<String>,
    /// Whether `zone` is a guess.
    pub(crate) is_zone_assumed: bool,
    /// Why the table cannot be used, whatever its columns are.
    pub(crate) faults: Vec<String>,
    /// Why no table on this server can be used.
    pub(crate) unsupported: Option<String>,
    /// The statement size limit in bytes, if any.
    pub(crate) max_statement_bytes: Option<u64>,
    /// Whether row-level security applies to the current user.
    pub(crate) has_row_security: bool,
    /// The columns that the statements would use in the store's second table, and the user can read.
    pub(crate) companion: Vec<&'static str>,
    /// Whether the session seems to belong to a connection pooler.
    pub(crate) is_pooled: bool,
    /// Whether the server is MariaDB, which shares its driver with MySQL.
    #[cfg(feature = "_mysql")]
    pub(crate) is_mariadb: bool,
}

/// The time zone of a table's timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Times {
    #[default]
    Zoned,
    Zoneless,
    Session,
}

impl Layout {
    pub(crate) fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.column(name).is_some()
    }

    pub(crate) fn is(&self, name: &str, kind: ColumnKind) -> bool {
        self.column(name).is_some_and(|column| column.kinds.contains(&kind))
    }

    /// The key that identifies an outbox record. That of a table partitioned by time has to include
    /// `created_at`.
    pub(crate) fn record_key(&self) -> Option<&UniqueKey> {
        let on = |columns: &[&str]| self.keys.iter().find(|key| key.is_on(columns));
        on(&["id"]).or_else(|| on(&["id", "created_at"]))
    }

    pub(crate) fn is_keyed_by_time(&self) -> bool {
        self.record_key().is_some_and(|key| !key.is_on(&["id"]))
    }
}
