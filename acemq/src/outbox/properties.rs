//! Stores a record's priority, expiration and other AMQP properties among its headers, because the
//! table has no columns for them.
//!
//! The priority does not use `x-acemq-priority`, which stored records may already have. Their relay
//! must keep publishing that header, whatever its value.

use std::{
    num::NonZeroU32,
    str::FromStr,
    time::{Duration, SystemTime},
};

use crate::{
    envelope::{EXPIRED, HeaderValue, Headers, PROPERTY_PREFIX},
    error::{Error, ErrorKind, Result},
    transport::Properties,
    util::clock::epoch_millis,
};

/// The limit of an AMQP short string, and of a column that holds one, in bytes.
pub(super) const MAX_SHORT: usize = 255;

const PRIORITY: &str = "x-acemq-property-priority";
const EXPIRATION: &str = "x-acemq-property-expiration";
const TIMESTAMP: &str = "x-acemq-property-timestamp";
const TYPE: &str = "x-acemq-property-type";
const CORRELATION_ID: &str = "x-acemq-property-correlation-id";
const APP_ID: &str = "x-acemq-property-app-id";
const CLUSTER_ID: &str = "x-acemq-property-cluster-id";

/// Adds a header for each property that a record can have.
///
/// # Errors
/// [`ErrorKind::TooLarge`] if the relay could never publish one.
pub(super) fn store(properties: &Properties, headers: &mut Headers) -> Result<()> {
    let texts = [
        (TYPE, &properties.message_type),
        (CORRELATION_ID, &properties.correlation_id),
        (APP_ID, &properties.app_id),
        (CLUSTER_ID, &properties.cluster_id),
    ];
    for (name, text) in texts {
        let Some(text) = text else { continue };
        if text.len() > MAX_SHORT {
            let message = format!(
                "cannot create an outbox record: the property `{}` is {} bytes, over the limit of \
                 {MAX_SHORT}",
                name.trim_start_matches(PROPERTY_PREFIX),
                text.len()
            );
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        headers.insert(name.to_owned(), text.as_str().into());
    }
    let numbers = [
        (PRIORITY, properties.priority.map(u64::from)),
        (EXPIRATION, properties.expiration.as_ref().and_then(|millis| millis.parse().ok())),
        (TIMESTAMP, properties.timestamp),
    ];
    for (name, number) in numbers {
        let Some(number) = number else { continue };
        // No header type holds every timestamp.
        let value = i64::try_from(number).map_or_else(|_| number.to_string().into(), Into::into);
        headers.insert(name.to_owned(), value);
    }
    Ok(())
}

/// Shortens the expiration of a record that has waited for `age`. Only whole seconds count, so a record
/// that is relayed promptly equals a direct send.
pub(super) fn deduct_from_expiration(properties: &mut Properties, age: Duration) {
    let Some(expiration) = properties.expiration() else { return };
    let left = expiration.saturating_sub(Duration::from_secs(age.as_secs()));
    // A late record is published too, so that it reaches its queue's dead letters. The broker would
    // deliver it to a consumer that is ready, which therefore needs the mark.
    if left.is_zero() {
        properties.headers.insert(EXPIRED.to_owned(), true.into());
    }
    properties.expiration = Some(left.as_millis().max(1).to_string());
}

/// Replaces the timestamp, if there is one.
pub(super) fn update_timestamp(headers: &mut Headers, at: SystemTime) {
    if let Some(timestamp) = headers.get_mut(TIMESTAMP) {
        *timestamp = (epoch_millis(at).max(0) / 1_000).into();
    }
}

/// Sets the correlation id, which must have at most [`MAX_SHORT`] bytes.
pub(super) fn set_correlation_id(headers: &mut Headers, id: &str) {
    headers.insert(CORRELATION_ID.to_owned(), id.into());
}

/// Removes the headers that hold properties, and returns those. A null counts as absent.
///
/// # Errors
/// Describes the first malformed header.
pub(super) fn take(headers: &mut Headers) -> Result<Properties, String> {
    let mut properties = Properties::default();
    for (name, value) in headers.extract_if(.., |name, _| name.starts_with(PROPERTY_PREFIX)) {
        if value != HeaderValue::Null {
            set(&mut properties, &name, &value)
                .map_err(|fault| format!("header `{name}` {fault}"))?;
        }
    }
    Ok(properties)
}

fn set(properties: &mut Properties, name: &str, value: &HeaderValue) -> Result<(), &'static str> {
    let text = || {
        let text = value.as_str().filter(|text| text.len() <= MAX_SHORT);
        text.map(str::to_owned).ok_or("must be a string of at most 255 bytes")
    };
    match name {
        PRIORITY => properties.priority = Some(number(value).ok_or("must be from 0 to 255")?),
        EXPIRATION => {
            let millis: NonZeroU32 =
                number(value).ok_or("must be from 1 to 4294967295 whole milliseconds")?;
            properties.expiration = Some(millis.to_string());
        }
        TIMESTAMP => {
            properties.timestamp = Some(number(value).ok_or("must be whole seconds since 1970")?);
        }
        TYPE => properties.message_type = Some(text()?),
        CORRELATION_ID => properties.correlation_id = Some(text()?),
        APP_ID => properties.app_id = Some(text()?),
        CLUSTER_ID => properties.cluster_id = Some(text()?),
        _ => return Err("is not a property that a record can have"),
    }
    Ok(())
}

/// Reads an integer or its text form, if it fits.
fn number<T: FromStr>(value: &HeaderValue) -> Option<T> {
    match value.as_str() {
        Some(text) => text.parse().ok(),
        None => value.as_i64()?.to_string().parse().ok(),
    }
}
