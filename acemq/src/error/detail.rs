//! The causes that the CLI has its own advice for.

use super::Error;

/// Narrows an error's kind. For the CLI; not part of the stable API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorDetail {
    /// The body exceeds the broker's limit. Names and headers can be too large too.
    BodyTooLarge,
    /// The broker's certificate has to be reissued, whichever CA is trusted.
    UnusableCertificate,
    /// An Avro schema uses a type that no schema defines.
    UndefinedType,
}

impl Error {
    /// The detail of this error, or of one that it wraps. For the CLI; not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn detail(&self) -> Option<ErrorDetail> {
        self.0.detail.or_else(|| self.get_ref()?.downcast_ref::<Self>()?.detail())
    }

    pub(crate) fn with_detail(mut self, detail: ErrorDetail) -> Self {
        self.0.detail = Some(detail);
        self
    }
}
