//! RabbitMQ's URL query parameters, as documented on [`connect`](crate::connect()).

use std::{collections::HashMap, time::Duration};

use url::Url;

use super::parts::{decode_part, invalid};
use crate::{
    error::Result,
    security::Tls,
    transport::amqp::frame::{FRAME_LIMIT, FRAME_MIN, control::Tuning},
};

/// The default heartbeat timeout in seconds. Two silent intervals end the connection.
const HEARTBEAT: u16 = 10;

const KNOWN: [&str; 10] = [
    "heartbeat",
    "connection_timeout",
    "channel_max",
    "frame_max",
    "auth_mechanism",
    "cacertfile",
    "certfile",
    "keyfile",
    "verify",
    "server_name_indication",
];

/// RabbitMQ's default.
const FRAME_MAX: u32 = 131_072;

pub(super) struct UrlQuery {
    pub(super) tuning: Tuning,
    pub(super) is_external: bool,
    pub(super) tls: Option<Tls>,
    pub(super) connection_timeout: Option<Duration>,
}

impl UrlQuery {
    pub(super) fn of(url: &Url, wants_tls: bool) -> Result<Self> {
        let mut given = given(url)?;
        let tuning = Tuning {
            heartbeat: number(&mut given, "heartbeat")?.unwrap_or(HEARTBEAT),
            channel_max: number(&mut given, "channel_max")?.unwrap_or(0),
            frame_max: frame_max(&mut given)?.unwrap_or(FRAME_MAX),
        };
        let is_external = is_external(&mut given)?;
        let connection_timeout = match number(&mut given, "connection_timeout")? {
            Some(0) => return Err(invalid("its connection_timeout must be at least 1 ms")),
            milliseconds => milliseconds.map(Duration::from_millis),
        };
        // The remaining parameters configure TLS.
        if !wants_tls && let Some(name) = KNOWN.iter().find(|name| given.contains_key(**name)) {
            return Err(invalid(&format!("its parameter {name} requires TLS; use amqps://")));
        }
        Ok(Self { tuning, is_external, tls: tls(&mut given)?, connection_timeout })
    }
}

fn given(url: &Url) -> Result<HashMap<String, String>> {
    let mut given = HashMap::new();
    // Not form decoding, which would turn a + in a file name into a space.
    for pair in url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode_part("parameter's name", name)?;
        // An unknown parameter may be a misspelled security setting.
        if !KNOWN.contains(&&*name) {
            let known = KNOWN.join(", ");
            // Other text may be part of a password.
            let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            let shown = if is_word { format!(" {name:?}") } else { String::new() };
            return Err(invalid(&format!(
                "its parameter{shown} is unknown; expected one of {known}"
            )));
        }
        let value = decode_part(&format!("parameter {name}"), value)?;
        if value.is_empty() {
            return Err(invalid(&format!("its parameter {name} has no value")));
        }
        if given.insert(name.clone(), value).is_some() {
            return Err(invalid(&format!("its parameter {name} is repeated")));
        }
    }
    Ok(given)
}

fn number<N: std::str::FromStr>(
    given: &mut HashMap<String, String>,
    name: &str,
) -> Result<Option<N>> {
    let Some(value) = given.remove(name) else { return Ok(None) };
    match value.parse() {
        Ok(number) => Ok(Some(number)),
        Err(_) => Err(invalid(&format!("its parameter {name} is not a number in range"))),
    }
}

fn frame_max(given: &mut HashMap<String, String>) -> Result<Option<u32>> {
    match number(given, "frame_max")? {
        Some(0) => Ok(Some(FRAME_LIMIT)),
        Some(bytes) if !(FRAME_MIN..=FRAME_LIMIT).contains(&bytes) => Err(invalid(&format!(
            "its frame_max is {bytes}; expected {FRAME_MIN} to {FRAME_LIMIT} bytes, or 0 for the maximum"
        ))),
        bytes => Ok(bytes),
    }
}

fn is_external(given: &mut HashMap<String, String>) -> Result<bool> {
    match given.remove("auth_mechanism").map(|name| name.to_ascii_lowercase()).as_deref() {
        None | Some("plain") => Ok(false),
        Some("external") => Ok(true),
        Some(_) => Err(invalid("its auth_mechanism is neither plain nor external")),
    }
}

/// Returns `None` if there are no TLS parameters.
fn tls(given: &mut HashMap<String, String>) -> Result<Option<Tls>> {
    if given.is_empty() {
        return Ok(None);
    }
    let mut tls = match given.remove("verify").as_deref() {
        None | Some("verify_peer") => Tls::required(),
        Some("verify_none") => Tls::insecure_without_verification(),
        Some(_) => return Err(invalid("its verify is neither verify_peer nor verify_none")),
    };
    if let Some(path) = given.remove("cacertfile") {
        tls = tls.authority_file(path);
    }
    tls = match (given.remove("certfile"), given.remove("keyfile")) {
        (None, None) => tls,
        (Some(certificate), Some(key)) => tls.client_certificate_files(certificate, key),
        (Some(_), None) => return Err(invalid("it has a certfile and no keyfile")),
        (None, Some(_)) => return Err(invalid("it has a keyfile and no certfile")),
    };
    match given.remove("server_name_indication") {
        None => Ok(Some(tls)),
        // In Erlang this turns off host name verification.
        Some(name) if name == "disable" => Err(invalid(
            "server_name_indication=disable would skip host name verification; use a name in the broker's certificate",
        )),
        Some(name) => Ok(Some(tls.server_name(name))),
    }
}
