//! The ordering key, which relays, partitions and consumers share.

use super::Envelope;
use crate::{
    error::{Error, ErrorKind, Result},
    util::sha256_hex,
};

/// The longest key, in bytes.
const MAX_LEN: usize = 255;

impl Envelope {
    /// The entity whose messages stay in order, such as an order's id. Retries, dead letters,
    /// replays, scheduled deliveries and pipeline steps keep it. Follow-up messages do not inherit it.
    #[must_use]
    pub fn ordering_key(&self) -> Option<&str> {
        self.ordering_key.as_deref()
    }

    /// Sets the [ordering key](Self::ordering_key).
    ///
    /// ```
    /// let placed = acemq::Envelope::new("order.placed").with_ordering_key("order-42")?;
    /// assert_eq!(placed.ordering_key(), Some("order-42"));
    /// # Ok::<(), acemq::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Encode`] if the key is empty, exceeds 255 bytes or contains U+0000.
    pub fn with_ordering_key(mut self, key: impl Into<String>) -> Result<Self> {
        self.set_ordering_key(key.into())?;
        Ok(self)
    }

    pub(crate) fn set_ordering_key(&mut self, key: String) -> Result<()> {
        if let Some(fault) = fault(&key) {
            let text = format!("cannot set the ordering key: {fault}");
            return Err(Error::new(ErrorKind::Encode, text));
        }
        self.ordering_key = Some(key);
        Ok(())
    }
}

/// The ordering key for a partition key, which may be any text.
pub(crate) fn ordering_key_for(partition_key: &str) -> String {
    match fault(partition_key) {
        None => partition_key.to_owned(),
        Some(_) => sha256_hex(partition_key.as_bytes()),
    }
}

/// Never quotes the key, which may be personal data.
fn fault(key: &str) -> Option<String> {
    if key.is_empty() {
        Some("it is empty; pass the entity's id, or leave the key unset".to_owned())
    } else if key.len() > MAX_LEN {
        Some(format!("it is {} bytes, over the limit of {MAX_LEN}; use an id or a hash", key.len()))
    } else if key.contains('\0') {
        Some("it contains U+0000, which SQL text cannot store; use another separator".to_owned())
    } else {
        None
    }
}
