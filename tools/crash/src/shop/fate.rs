//! What is planted in an order. It follows from the id, so the checks know it without being told.

/// The reason with which poison is dead-lettered.
pub(crate) const POISON: &str = "planted poison";
const CUSTOMERS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Plain,
    /// The bank says no, and its saga is undone.
    Declined,
    /// The biller does all its work and then fails for good.
    Unbillable,
    /// The pipeline's first step fails for good.
    Unpickable,
    /// Its posting is followed by one that nobody can read.
    Garbled,
    /// Its first attempts at the biller and in the pipeline fail, and at the inspector it hangs.
    Flaky,
    /// It crashes the inspector.
    Lethal,
}

impl Fate {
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

/// The id of the posting that nobody can read.
pub(crate) fn garbled(order: &str) -> String {
    format!("{order}:garbled")
}

/// Which of its writer's orders it is.
fn serial(order: &str) -> u32 {
    order.rsplit('-').next().and_then(|digits| digits.parse().ok()).unwrap_or_default()
}
