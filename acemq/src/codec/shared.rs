//! A codec whose type is erased, so that a client can hold one for each event.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;

use super::{Decode, Encode};
use crate::{envelope::Envelope, error::Result, util::BoxFuture};

/// [`Encode`] and [`Decode`] with boxed futures.
trait Erased<T>: Send + Sync {
    fn content_type(&self) -> &str;
    fn encode<'a>(&'a self, payload: &'a T) -> BoxFuture<'a, Result<Bytes>>;
    fn accepts(&self, content_type: Option<&str>) -> bool;
    fn codec_name(&self) -> Cow<'_, str>;
    fn decompression_limit(&self, content_type: Option<&str>) -> Option<usize>;
    fn decode<'a>(
        &'a self,
        body: Bytes,
        content_type: Option<&'a str>,
        envelope: Option<&'a Envelope>,
    ) -> BoxFuture<'a, Result<T>>;
}

impl<T: 'static, C: Encode<T> + Decode<T>> Erased<T> for C {
    fn content_type(&self) -> &str {
        Encode::content_type(self)
    }

    fn encode<'a>(&'a self, payload: &'a T) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(Encode::encode(self, payload))
    }

    fn accepts(&self, content_type: Option<&str>) -> bool {
        Decode::accepts(self, content_type)
    }

    fn codec_name(&self) -> Cow<'_, str> {
        Decode::codec_name(self)
    }

    fn decompression_limit(&self, content_type: Option<&str>) -> Option<usize> {
        Decode::decompression_limit(self, content_type)
    }

    fn decode<'a>(
        &'a self,
        body: Bytes,
        content_type: Option<&'a str>,
        envelope: Option<&'a Envelope>,
    ) -> BoxFuture<'a, Result<T>> {
        match envelope {
            Some(envelope) => Box::pin(self.decode_message(body, content_type, envelope)),
            None => Box::pin(Decode::decode(self, body, content_type)),
        }
    }
}

/// Cheap to clone.
pub(crate) struct SharedCodec<T>(Arc<dyn Erased<T>>);

impl<T: 'static> SharedCodec<T> {
    pub(crate) fn new(codec: impl Encode<T> + Decode<T>) -> Self {
        Self(Arc::new(codec))
    }

    pub(crate) fn content_type(&self) -> &str {
        self.0.content_type()
    }

    pub(crate) fn encode<'a>(&'a self, payload: &'a T) -> BoxFuture<'a, Result<Bytes>> {
        self.0.encode(payload)
    }
}

impl<T> Clone for SharedCodec<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Send + 'static> Decode<T> for SharedCodec<T> {
    fn accepts(&self, content_type: Option<&str>) -> bool {
        self.0.accepts(content_type)
    }

    fn codec_name(&self) -> Cow<'_, str> {
        self.0.codec_name()
    }

    fn decompression_limit(&self, content_type: Option<&str>) -> Option<usize> {
        self.0.decompression_limit(content_type)
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> Result<T> {
        self.0.decode(body, content_type, None).await
    }

    async fn decode_message(
        &self,
        body: Bytes,
        content_type: Option<&str>,
        envelope: &Envelope,
    ) -> Result<T> {
        self.0.decode(body, content_type, Some(envelope)).await
    }
}
