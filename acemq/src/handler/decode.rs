//! The decode stage.

use super::{
    job::Job,
    message::Received,
    store_outage::{Outage, wait_out},
    verdict::Verdict,
};
use crate::{
    codec::{Decode, decode_encoded, has_encoding, no_codec_reads},
    error::{Error, chain},
};

/// The header of a body in which Spring AMQP has joined several messages.
const SPRING_BATCH: &str = "springBatchFormat";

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

/// Decodes the payload, waiting out an outage of a claim-check store or schema registry.
pub(super) async fn decode<T, C: Decode<T>>(
    job: &Job<'_>,
    codec: &C,
    received: &Received,
) -> Result<T, Verdict> {
    let call = || async {
        match payload_of(codec, received).await {
            Err(error) if error.is_transient() => Err(error),
            decoded => Ok(decoded),
        }
    };
    // The first call is not a wait, however long a large payload takes to download.
    let decoded = match call().await {
        Ok(decoded) => decoded,
        // Boxed, so that healthy messages do not carry room for it.
        Err(error) => Box::pin(wait_out(job, Outage::after(job.cx, &error), call)).await?,
    };
    decoded.map_err(|error| undecodable(job, received, &error))
}

fn undecodable(job: &Job<'_>, received: &Received, error: &Error) -> Verdict {
    let cause = chain(error);
    if received.properties.headers.others().contains_key(SPRING_BATCH) {
        Verdict::Undecodable(format!(
            "could not be decoded: it is a batch from Spring's `BatchingRabbitTemplate`, which \
                 is not supported; publish each message by itself ({cause})"
        ))
    } else if error.is_mismatch() && job.cx.handling.waits_for_reader {
        let message_type = received.envelope.message_type();
        Verdict::Mismatch(format!("this release cannot decode type {message_type:?}: {cause}"))
    } else {
        Verdict::Undecodable(format!("could not be decoded: {cause}"))
    }
}
