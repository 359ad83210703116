//! Envelope setters.

use std::time::SystemTime;

use super::{Envelope, HeaderValue, check_application_header};
use crate::{error::Result, util::SmallString};

/// Each of these returns a new envelope with one field changed.
impl Envelope {
    /// Sets the id, and the correlation id if it equalled the old id.
    #[must_use]
    pub fn with_id(mut self, id: impl Into<String>) -> Self {
        let id = SmallString::from(id.into());
        if self.correlation_id == self.id {
            self.correlation_id.clone_from(&id);
        }
        self.id = id;
        self
    }

    /// Sets the schema version; 0 is treated as 1.
    #[must_use]
    pub fn with_version(mut self, version: u32) -> Self {
        self.version = version.max(1);
        self
    }

    /// Sets the correlation id.
    #[must_use]
    pub fn with_correlation_id(mut self, id: impl Into<String>) -> Self {
        self.correlation_id = SmallString::from(id.into());
        self
    }

    /// Sets the causation id.
    #[must_use]
    pub fn with_causation_id(mut self, id: impl Into<String>) -> Self {
        self.causation_id = Some(SmallString::from(id.into()));
        self
    }

    /// Sets the origin, as `client@host`.
    #[must_use]
    pub fn with_origin(mut self, origin: impl Into<String>) -> Self {
        self.origin = Some(SmallString::from(origin.into()));
        self
    }

    /// Sets the time of first publication.
    #[must_use]
    pub fn with_first_seen(mut self, at: SystemTime) -> Self {
        self.first_seen = Some(at);
        self
    }

    /// Sets the claim header, which the library does not interpret.
    #[must_use]
    pub fn with_claim(mut self, claim: impl Into<String>) -> Self {
        self.claim = Some(claim.into());
        self
    }

    /// Sets an application header.
    ///
    /// # Errors
    /// [`ErrorKind::Encode`](crate::ErrorKind::Encode) if the name starts with `x-acemq-`.
    pub fn with_header(
        mut self,
        name: impl Into<String>,
        value: impl Into<HeaderValue>,
    ) -> Result<Self> {
        let name = name.into();
        check_application_header(&name)?;
        self.headers.insert(name, value.into());
        Ok(self)
    }
}
