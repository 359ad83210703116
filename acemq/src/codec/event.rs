//! Comparing a codec with the one that a client has for an event.

use std::any::TypeId;

use super::{AnyFormat, Decode, Encode, Json};
use crate::event::{CodecKind, EventCodecs};

pub(crate) fn kind_of<T: ?Sized, C: Encode<T>>(codec: &C) -> CodecKind {
    // A pipeline's default codec is a tuple, but nobody has chosen it for a change of format.
    if is::<C, (Json, AnyFormat)>() { CodecKind::PLAINTEXT } else { codec.codec_kind() }
}

/// Warns if the reader of `queue` has a default codec, and `T` is an event that needs another.
pub(crate) fn check_reader<T, C: Decode<T>>(events: &EventCodecs, queue: &str, codec: &C) {
    if is::<C, AnyFormat>() || is::<C, (Json, AnyFormat)>() {
        events.warn_if_unreadable::<T>(queue, |content_type| codec.accepts(Some(content_type)));
    }
}

fn is<C: 'static, Expected: 'static>() -> bool {
    TypeId::of::<C>() == TypeId::of::<Expected>()
}
