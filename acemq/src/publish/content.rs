//! A message body that is not encoded yet.

use bytes::Bytes;
use stackfuture::StackFuture;

use crate::{
    codec::{Compression, Encode},
    error::Result,
    util::SmallString,
};

/// Fits the future of a synchronous codec. A larger one is boxed.
const INLINE_BYTES: usize = 48;

pub(super) type Encoding<'a> = StackFuture<'a, Result<Bytes>, INLINE_BYTES>;

/// A payload and its codec, with their types erased.
pub(super) struct Content<'a> {
    pub(super) content_type: SmallString,
    pub(super) body: Encoding<'a>,
}

impl<'a> Content<'a> {
    pub(super) fn new<T: ?Sized>(codec: &'a impl Encode<T>, payload: &'a T) -> Self {
        Self {
            content_type: codec.content_type().into(),
            body: StackFuture::from_or_box(codec.encode(payload)),
        }
    }

    pub(super) fn compressed(self, compression: Compression) -> Self {
        let Self { content_type, body } = self;
        let body = async move { compression.compress(body.await?).await };
        Self { content_type, body: StackFuture::from_or_box(body) }
    }
}
