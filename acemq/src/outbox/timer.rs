//! The message ids of named timers, which all built-in outboxes share.
//!
//! Each setting of a timer is a delayed record with the id `{label}.{hash}.{number}{random}`. The
//! settings of one name are adjacent in the primary key, newest last, so no further index is needed.
//! Only decimal digits follow the hash, because they sort alike under every collation.
//!
//! The label is up to 16 characters of the name, and the hash is 20 hex digits of the name's SHA-256. A
//! 10-digit number orders the settings, and 16 random digits follow it.

use uuid::Uuid;

use super::record::OutboxRecord;
use crate::{
    error::{Error, ErrorKind, Result},
    util::sha256_hex,
};

const MAX_NAME_BYTES: usize = 255;
/// The start of the name, which makes an id recognizable in logs.
const LABEL_CHARS: usize = 16;
const HASH_DIGITS: usize = 20;
const NUMBER_DIGITS: usize = 10;
/// Numbers repeat after a cancellation, a purge or a race, but receivers skip an id that repeats.
const RANDOM_DIGITS: usize = 16;

/// A valid timer name. For `acemq-sql`; not part of the public API.
#[derive(Debug)]
pub struct TimerName<'a> {
    name: &'a str,
    prefix: String,
}

impl<'a> TimerName<'a> {
    /// Fails with [`ErrorKind::Config`] for an invalid name.
    pub fn new(name: &'a str) -> Result<Self> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
            let start = format!("{name:.MAX_NAME_BYTES$}");
            let text = format!(
                "cannot use {start:?} ({} bytes) as a timer name: use 1 to {MAX_NAME_BYTES} bytes \
                 without control characters",
                name.len()
            );
            return Err(Error::new(ErrorKind::Config, text));
        }
        let plain = |c: char| if c.is_ascii_alphanumeric() || ":-".contains(c) { c } else { '_' };
        let label: String = name.chars().take(LABEL_CHARS).map(plain).collect();
        let hash = sha256_hex(name.as_bytes());
        Ok(Self { name, prefix: format!("{label}.{hash:.HASH_DIGITS$}.") })
    }

    /// The lowest and the highest id that a setting can have.
    #[must_use]
    pub fn id_range(&self) -> [String; 2] {
        ["0", "9"].map(|digit| self.prefix.clone() + &digit.repeat(NUMBER_DIGITS + RANDOM_DIGITS))
    }

    /// The number in the id of a setting, or `None` for the id of any other record.
    #[must_use]
    pub fn number_of(&self, id: &str) -> Option<u64> {
        let digits = id.strip_prefix(&self.prefix)?;
        let is_setting = digits.len() == NUMBER_DIGITS + RANDOM_DIGITS;
        digits.get(..NUMBER_DIGITS).filter(|_| is_setting)?.parse().ok()
    }

    /// The record of the setting after number `previous`. Fails with [`ErrorKind::Config`] if
    /// `record` is not delayed.
    pub fn setting(&self, previous: u64, record: &OutboxRecord) -> Result<OutboxRecord> {
        let Self { name, prefix } = self;
        if record.due().is_none() {
            let text = format!(
                "cannot set timer {name:?}: its record has no due time; call `after` or `at` on it"
            );
            return Err(Error::new(ErrorKind::Config, text));
        }
        let number = (previous + 1).min(10_u64.pow(NUMBER_DIGITS as u32) - 1);
        let random = Uuid::new_v4().as_u128() % 10_u128.pow(RANDOM_DIGITS as u32);
        let id = format!("{prefix}{number:0NUMBER_DIGITS$}{random:0RANDOM_DIGITS$}");
        Ok(record.clone().into_timer(name, id))
    }
}

/// Warns that `add` has ignored a delayed record. For `acemq-sql`; not part of the public API.
pub fn warn_already_fired(id: &str) {
    tracing::warn!(
        id,
        "ignored a delayed record, because a record with its id has already fired; to move or \
         restart a timer, use `set_timer`"
    );
}
