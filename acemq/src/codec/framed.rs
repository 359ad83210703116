//! Recognizes claim-check and encryption frames, so that decode errors can name the missing codec.

use crate::error::Error;

/// The prefix of a claim-check frame. The inline or stored flag follows.
pub(crate) const CLAIM_CHECK: [u8; 2] = [0xAC, 0x01];
/// The prefix of an encrypted frame. The key ID length follows.
pub(crate) const ENCRYPTED: [u8; 2] = [0xAE, 0x01];

/// The content type of an encrypted body.
pub(crate) const ENCRYPTED_TYPE: &str = "application/vnd.acemq.encrypted";

/// The combined length of an encrypted frame's nonce and tag.
const SEALED: usize = 12 + 16;

const CLAIM_CHECK_HINT: &str =
    "the body has a claim-check frame: wrap this codec in `ClaimCheck` with the publisher's store";
const ENCRYPTED_HINT: &str =
    "the body is encrypted: wrap this codec in `Encrypted` with the publisher's keys";

/// Names the wrapper codec that a framed body needs. Call it only after decoding has failed,
/// because a valid body can start with the same bytes.
pub(crate) fn hint(body: &[u8]) -> Option<&'static str> {
    match body {
        [first, second, 0 | 1, ..] if [*first, *second] == CLAIM_CHECK => Some(CLAIM_CHECK_HINT),
        [first, second, id, rest @ ..]
            if [*first, *second] == ENCRYPTED
                && *id > 0
                && rest.len() >= usize::from(*id) + SEALED =>
        {
            Some(ENCRYPTED_HINT)
        }
        _ => None,
    }
}

/// Marks the error of a framed body as a mismatch, because a newer release may have the wrapper.
#[cfg(any(feature = "avro", feature = "encryption"))]
pub(crate) fn mismatch_if_hinted(error: Error) -> Error {
    if hint_of(&error).is_some() { error.mismatch() } else { error }
}

/// Returns the payload of an inline claim-check frame, or else the body.
#[cfg(feature = "encryption")]
pub(crate) fn without_inline_frame(body: &[u8]) -> &[u8] {
    match body {
        [first, second, 0, payload @ ..] if [*first, *second] == CLAIM_CHECK => payload,
        _ => body,
    }
}

/// Returns the hint that an error ends with.
pub(super) fn hint_of(error: &Error) -> Option<&'static str> {
    let text = error.to_string();
    [CLAIM_CHECK_HINT, ENCRYPTED_HINT].into_iter().find(|hint| text.ends_with(hint))
}
