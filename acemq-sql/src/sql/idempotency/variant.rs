//! The idempotency tables of the AceMQ libraries, described as data.

use crate::sql::{
    layout::{ColumnKind, Layout},
    shape::{Access, Expected, Shape, any_time, integer, text},
};

/// One library's idempotency table.
pub(crate) struct Variant {
    /// `None` for the table that acemq shares with Java and Ruby.
    pub(crate) language: Option<&'static str>,
    pub(crate) shape: Shape,
    pub(crate) confirmed: &'static str,
    pub(crate) expiry: Expiry,
}

pub(crate) enum Expiry {
    /// `expires_at` is a timestamp.
    Time,
    /// `expires_at` is in milliseconds since the epoch.
    Millis,
    /// Only claims expire, a lease after the time in this column.
    ClaimedAt(&'static str),
}

const fn counted(columns: &'static [Expected]) -> Shape {
    Shape { role: "idempotency", columns, access: Access::Count }
}

static OWN: Variant = Variant {
    language: None,
    shape: counted(&[text("state", 0), any_time("expires_at")]),
    confirmed: "state = 'CONFIRMED'",
    expiry: Expiry::Time,
};

static PYTHON: Variant = Variant {
    language: Some("Python"),
    shape: counted(&[text("state", 0), integer("expires_at")]),
    confirmed: "state = 'CONFIRMED'",
    expiry: Expiry::Millis,
};

static GO: Variant = Variant {
    language: Some("Go"),
    shape: counted(&[
        any_time("handled_at"),
        integer("confirmed").of(&[ColumnKind::Boolean, ColumnKind::Integer]),
    ]),
    confirmed: "confirmed = TRUE",
    expiry: Expiry::ClaimedAt("handled_at"),
};

static DOTNET: Variant = Variant {
    language: Some(".NET"),
    shape: counted(&[any_time("claimed_at"), integer("confirmed")]),
    confirmed: "confirmed <> 0",
    expiry: Expiry::ClaimedAt("claimed_at"),
};

impl Variant {
    pub(crate) fn of(layout: &Layout) -> &'static Self {
        match layout.has("expires_at") {
            true if layout.is("expires_at", ColumnKind::Integer) => &PYTHON,
            false if layout.has("handled_at") => &GO,
            false if layout.has("claimed_at") => &DOTNET,
            _ => &OWN,
        }
    }
}
