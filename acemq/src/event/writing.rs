//! How a codec writes, for comparing a path's codec with an event's.

use std::fmt;

/// What is known about a codec's output without running it.
#[derive(Clone, Copy)]
pub(crate) struct Writing<'a> {
    pub(crate) content_type: &'a str,
    pub(crate) kind: CodecKind,
}

/// What a content type does not tell about a codec.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CodecKind {
    /// `Json`, or the default codec of a pipeline.
    PlainJson,
    /// It moves large payloads to a store, and keeps the content type of its inner codec.
    ClaimCheck,
    Other,
}

impl Writing<'_> {
    /// Whether this has the format of `event`, and its claim checks if it has any.
    pub(super) fn honours(self, event: Writing<'_>) -> bool {
        self.content_type == event.content_type
            && (self.kind == CodecKind::ClaimCheck || event.kind != CodecKind::ClaimCheck)
    }
}

impl fmt::Display for Writing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.content_type)?;
        match self.kind {
            CodecKind::ClaimCheck => f.write_str(" with claim checks"),
            CodecKind::PlainJson | CodecKind::Other => Ok(()),
        }
    }
}
