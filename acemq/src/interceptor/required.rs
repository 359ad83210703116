//! Headers that every message of a client has.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::{
    envelope::{Envelope, HeaderValue, check_application_header},
    error::{Error, ErrorKind, Result},
};

type Provider = Arc<dyn Fn() -> Option<HeaderValue> + Send + Sync>;

/// Cheap to clone, and free if empty.
#[derive(Clone, Default)]
pub(crate) struct RequiredHeaders(Option<Arc<Vec<(String, Provider)>>>);

impl RequiredHeaders {
    /// Replaces the provider of this name.
    pub(crate) fn set(&mut self, name: String, provider: Provider) {
        let headers = Arc::make_mut(self.0.get_or_insert_default());
        headers.retain(|(other, _)| *other != name);
        headers.push((name, provider));
    }

    fn iter(&self) -> impl Iterator<Item = &(String, Provider)> {
        self.0.iter().flat_map(|headers| headers.iter())
    }

    /// Copies those that `envelope` lacks from the message that caused it.
    pub(crate) fn inherit(&self, envelope: &mut Envelope, cause: &Envelope) {
        for (name, _) in self.iter() {
            if let (None, Some(value)) = (envelope.headers.get(name), cause.headers.get(name)) {
                envelope.headers.insert(name.clone(), value.clone());
            }
        }
    }

    /// Asks the providers for those that `envelope` lacks.
    ///
    /// # Errors
    /// `Encode` if one has no value, or a name is reserved.
    pub(crate) fn complete(&self, envelope: &mut Envelope) -> Result<()> {
        for (name, provider) in self.iter() {
            check_application_header(name)?;
            if envelope.headers.contains_key(name) {
                continue;
            }
            // Reading a task-local outside its scope panics.
            let Ok(Some(value)) = catch_unwind(AssertUnwindSafe(&**provider)) else {
                let text = format!(
                    "cannot create a message of type {:?}: the required header {name:?} has no \
                     value here; set it with `header`, or inherit it with `caused_by`",
                    envelope.message_type()
                );
                return Err(Error::new(ErrorKind::Encode, text));
            };
            envelope.headers.insert(name.clone(), value);
        }
        Ok(())
    }
}

impl fmt::Debug for RequiredHeaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|(name, _)| name)).finish()
    }
}
