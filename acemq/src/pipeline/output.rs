//! How a handler's result becomes the body for the next stop.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;

use super::encoder::Encoder;
use crate::{
    codec::Decode,
    error::Result,
    handler::{Received, payload_of},
    util::BoxFuture,
};

/// The body to forward.
pub(super) enum Content {
    Encoded {
        content_type: String,
        body: Bytes,
    },
    /// The received body, byte for byte.
    Unchanged,
}

/// Converts a result `R`, or returns `None` to end the run. The future runs only if the route
/// continues. The flag rules out [`Content::Unchanged`].
pub(super) type Output<R> = Box<
    dyn Fn(R, &Arc<Received>, bool) -> Option<BoxFuture<'static, Result<Content>>> + Send + Sync,
>;

/// Forwards the handler's output.
pub(super) fn encoded<N: Send + Sync + 'static>(encoder: Arc<dyn Encoder<N>>) -> Output<Option<N>> {
    Box::new(move |output, _, _| Some(encode(Arc::clone(&encoder), output?).boxed()))
}

/// Forwards the input as it arrived, if the result `passes`. Not for steps in a transaction.
pub(super) fn unchanged<R: 'static>(passes: fn(R) -> bool) -> Output<R> {
    Box::new(move |result, _, _| passes(result).then(|| async { Ok(Content::Unchanged) }.boxed()))
}

/// Forwards the input, if the result `passes`. It keeps its bytes, including unknown fields, unless
/// `encoder` is another codec than the one that read it.
pub(super) fn input<T: Send + Sync + 'static, R: 'static>(
    passes: fn(R) -> bool,
    codec: Arc<impl Decode<T>>,
    encoder: Arc<dyn Encoder<T>>,
) -> Output<R> {
    let is_same_codec = std::ptr::addr_eq(Arc::as_ptr(&codec), Arc::as_ptr(&encoder));
    Box::new(move |result, received, must_encode| {
        let (codec, encoder) = (Arc::clone(&codec), Arc::clone(&encoder));
        let received = Arc::clone(received);
        let content = async move {
            if is_same_codec && !must_encode {
                return Ok(Content::Unchanged);
            }
            // The handler has consumed the first copy.
            encode(encoder, payload_of(&*codec, &received).await?).await
        };
        passes(result).then(|| content.boxed())
    })
}

async fn encode<T>(encoder: Arc<dyn Encoder<T>>, payload: T) -> Result<Content> {
    let body = encoder.encode(&payload).await?;
    Ok(Content::Encoded { content_type: encoder.content_type().to_owned(), body })
}
