//! The body of a message that is still to be written.

use bytes::Bytes;
use stackfuture::StackFuture;

use crate::{
    codec::{Compression, Encode},
    error::Result,
    util::SmallString,
};

/// Room in bytes for the future of a codec that waits for nothing; a larger one is boxed.
const ROOM: usize = 48;

/// A codec at work.
pub(super) type Encoding<'a> = StackFuture<'a, Result<Bytes>, ROOM>;

/// A payload and its codec, without their types.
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
