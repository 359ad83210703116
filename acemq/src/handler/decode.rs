//! The decode stage.

use super::{message::Received, verdict::Verdict};
use crate::{
    codec::{Decode, decode_encoded, has_encoding, no_codec_reads},
    error::{Error, chain},
};

pub(crate) async fn payload_of<T, C: Decode<T>>(
    codec: &C,
    received: &Received,
) -> Result<T, Error> {
    // Some clients write an empty content type for none.
    let content_type =
        received.properties.content_type.as_deref().filter(|content_type| !content_type.is_empty());
    if !codec.accepts(content_type) {
        return Err(no_codec_reads(content_type, &codec.codec_name()));
    }
    let Received { body, properties, envelope, .. } = received;
    if has_encoding(properties) {
        // Boxed, so that plain messages do not carry room for it.
        return Box::pin(decode_encoded(codec, body.clone(), properties, envelope)).await;
    }
    codec.decode_message(body.clone(), content_type, envelope).await
}

/// Decodes the payload. A transient error, such as a claim-check outage, fails the attempt.
pub(super) async fn decode<T, C: Decode<T>>(codec: &C, received: &Received) -> Result<T, Verdict> {
    payload_of(codec, received).await.map_err(|error| {
        if error.is_transient() {
            Verdict::failed(format!("the body could not be read: {}", chain(&error)))
        } else {
            Verdict::Undecodable(format!("could not be decoded: {}", chain(&error)))
        }
    })
}
