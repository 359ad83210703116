//! Writing an envelope to headers.

use std::time::SystemTime;

use time::{OffsetDateTime, macros::format_description};

use super::{
    CLAIM, ERROR, Envelope, HeaderTable, HeaderValue, Headers, KnownHeader, ORDERING_KEY,
    REPLAY_COUNT, REPLAYED_AT, REPLAYED_FROM, REPLY_TO, RESERVED_PREFIX, ROUTE, ROUTE_ID,
    ROUTE_POSITION, Scalar,
};
use crate::{
    error::{Error, ErrorKind, Result},
    util::clock::epoch_millis,
};

/// Writes an envelope to a header table.
///
/// Reserved headers are strings or integers, and unset ones are omitted. An `acemq-…` header that
/// is already among the application's headers keeps its value.
pub(crate) fn write(envelope: &Envelope) -> HeaderTable {
    into_headers(envelope.clone())
}

/// Like [`write`], without cloning the envelope.
pub(crate) fn into_headers(envelope: Envelope) -> HeaderTable {
    let mut headers = envelope.headers;
    headers.extend(envelope.unknown);
    let mut put = |name: &str, value: HeaderValue| {
        headers.entry(name.to_owned()).or_insert(value);
    };
    let optional = [
        (ERROR, envelope.error),
        (CLAIM, envelope.claim),
        (REPLY_TO, envelope.reply_to),
        (REPLAYED_FROM, envelope.replayed.from),
    ];
    for (name, value) in optional {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            put(name, value.into());
        }
    }
    if let Some(key) = envelope.ordering_key {
        put(ORDERING_KEY, key.into());
    }
    if let Some(route) = envelope.route {
        put(ROUTE, route.steps.join(",").into());
        put(ROUTE_POSITION, integer(route.position).into());
        if !route.run_id.is_empty() {
            put(ROUTE_ID, route.run_id.into());
        }
    }
    if let Some(at) = envelope.replayed.at.and_then(rfc3339_millis) {
        put(REPLAYED_AT, at.into());
    }
    if envelope.replayed.count > 0 {
        put(REPLAY_COUNT, integer(envelope.replayed.count).into());
    }
    let mut table = HeaderTable::from(headers);
    table.put(KnownHeader::Id, Scalar::Text(envelope.id));
    table.put(KnownHeader::Type, Scalar::Text(envelope.message_type));
    table.put(KnownHeader::Version, integer(envelope.version));
    table.put(KnownHeader::Correlation, Scalar::Text(envelope.correlation_id));
    table.put(KnownHeader::Attempt, integer(envelope.attempt));
    if let Some(first_seen) = envelope.first_seen {
        table.put(KnownHeader::FirstSeen, Scalar::I64(epoch_millis(first_seen)));
    }
    for (known, text) in
        [(KnownHeader::Causation, envelope.causation_id), (KnownHeader::Origin, envelope.origin)]
    {
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            table.put(known, Scalar::Text(text));
        }
    }
    table
}

/// Uses 32 bits like the other AceMQ libraries, or 64 if the value does not fit.
pub(super) fn integer(value: impl TryInto<i64>) -> Scalar {
    let value = value.try_into().unwrap_or(i64::MAX);
    i32::try_from(value).map_or(Scalar::I64(value), Scalar::I32)
}

/// Formats RFC 3339 in UTC with milliseconds. Returns `None` if the time is out of range.
pub(crate) fn rfc3339_millis(at: SystemTime) -> Option<String> {
    let format =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let nanos = i128::from(epoch_millis(at)) * 1_000_000;
    OffsetDateTime::from_unix_timestamp_nanos(nanos).ok()?.format(format).ok()
}

/// Rejects an application header with a reserved name.
pub(crate) fn check_application_header(name: &str) -> Result<()> {
    if name.starts_with(RESERVED_PREFIX) {
        return Err(Error::new(
            ErrorKind::Encode,
            format!(
                "cannot set header `{name}`: the prefix `{RESERVED_PREFIX}` is reserved; use \
                 another name, or the method for that field"
            ),
        ));
    }
    Ok(())
}

/// Drops the reserved headers, as the other AceMQ libraries do.
pub(crate) fn strip_reserved(headers: Headers) -> impl Iterator<Item = (String, HeaderValue)> {
    headers.into_iter().filter(|(name, _)| !name.starts_with(RESERVED_PREFIX))
}
