//! The failure planted in an order. It is derived from the id, so the checks can recompute it.

/// The reason with which poison is dead-lettered.
pub(crate) const POISON: &str = "planted poison";
const CUSTOMERS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderKind {
    Plain,
    /// The bank declines, and the saga is compensated.
    Declined,
    /// The biller does all its work and then fails permanently.
    Unbillable,
    /// The pipeline's first step fails permanently.
    Unpickable,
    /// Its posting is followed by an undecodable one.
    Garbled,
    /// Its first attempts at the biller and in the pipeline fail, and at the inspector it hangs.
    Flaky,
    /// It crashes the inspector.
    Lethal,
}

impl OrderKind {
    pub(crate) fn of(order: &str) -> Self {
        match serial(order) % 12 {
            2 | 8 => Self::Declined,
            3 => Self::Unbillable,
            4 => Self::Unpickable,
            5 => Self::Garbled,
            6 => Self::Flaky,
            7 if serial(order) % 240 == 7 => Self::Lethal,
            _ => Self::Plain,
        }
    }
}

pub(crate) fn customer(order: &str) -> String {
    format!("customer-{}", serial(order) % CUSTOMERS)
}

/// Returns the id of an order's undecodable posting.
pub(crate) fn garbled(order: &str) -> String {
    format!("{order}:garbled")
}

/// Returns the order's sequence number within its writer.
fn serial(order: &str) -> u32 {
    order.rsplit('-').next().and_then(|digits| digits.parse().ok()).unwrap_or_default()
}
