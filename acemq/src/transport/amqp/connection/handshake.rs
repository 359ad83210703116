//! The opening handshake: start, tune, open.

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::{
    envelope::{HeaderValue, Headers},
    transport::amqp::{
        address::Address,
        error::HandshakeError,
        frame::{
            FRAME_LIMIT, FRAME_MIN, PREFIX,
            control::{self, Control, Tuning},
            split::{self, Frame},
        },
    },
};

/// RabbitMQ reports cancelled consumers, alarms and failed logins only to clients that opt in.
const CAPABILITIES: [&str; 9] = [
    "authentication_failure_close",
    "basic.nack",
    "connection.blocked",
    "consumer_cancel_notify",
    "consumer_priorities",
    "direct_reply_to",
    "exchange_exchange_bindings",
    "per_consumer_qos",
    "publisher_confirms",
];

/// The first bytes of a TLS alert record.
const TLS_ALERT: [u8; 2] = [21, 3];

#[derive(Debug)]
pub(crate) struct Negotiated {
    pub(crate) tuning: Tuning,
    pub(crate) version: Option<String>,
}

/// Authenticates and opens the virtual host. Reads nothing past `connection.open-ok`.
/// The caller applies the timeout.
pub(crate) async fn run(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: &Address,
    connection_name: &str,
) -> Result<Negotiated, HandshakeError> {
    let out = &mut BytesMut::from(control::PROTOCOL_HEADER);
    let Control::Start { properties, mechanisms } = round_trip(socket, out).await? else {
        return Err(HandshakeError::NotAmqp);
    };
    let version = properties.get("version").and_then(HeaderValue::as_str).map(str::to_owned);

    let (mechanism, response) = address.sasl();
    if !mechanisms.split_whitespace().any(|offered| offered == mechanism) {
        return Err(HandshakeError::Mechanisms(mechanisms));
    }
    control::start_ok(out, &client_properties(connection_name), mechanism, &response);
    let tuning = match round_trip(socket, out).await? {
        Control::Tune(proposed) => negotiate(address.tuning, proposed),
        Control::Secure => return Err(HandshakeError::Challenged),
        _ => return Err(HandshakeError::NotAmqp),
    };

    control::tune_ok(out, tuning);
    control::open(out, &address.vhost);
    match round_trip(socket, out).await? {
        // Checked last, because RabbitMQ's own refusal explains a `frame_max` that is too small.
        Control::OpenOk if tuning.frame_max >= FRAME_MIN => Ok(Negotiated { tuning, version }),
        _ => Err(HandshakeError::NotAmqp),
    }
}

fn client_properties(connection_name: &str) -> Headers {
    let capabilities = CAPABILITIES.map(|name| (name.to_owned(), true.into()));
    let properties = [
        ("capabilities", HeaderValue::Table(capabilities.into())),
        ("connection_name", connection_name.into()),
        ("platform", "rust".into()),
        ("product", "acemq".into()),
        ("version", env!("CARGO_PKG_VERSION").into()),
    ];
    properties.map(|(name, value)| (name.to_owned(), value)).into()
}

fn negotiate(client: Tuning, broker: Tuning) -> Tuning {
    fn lowest_nonzero<N: Ord + Default>(one: N, other: N) -> Option<N> {
        [one, other].into_iter().filter(|value| *value != N::default()).min()
    }
    Tuning {
        channel_max: lowest_nonzero(client.channel_max, broker.channel_max).unwrap_or(u16::MAX),
        frame_max: lowest_nonzero(client.frame_max, broker.frame_max).unwrap_or(FRAME_MIN),
        heartbeat: lowest_nonzero(client.heartbeat, broker.heartbeat).unwrap_or(0),
    }
}

async fn round_trip(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    out: &mut BytesMut,
) -> Result<Control, HandshakeError> {
    send(socket, out).await;
    loop {
        let mut bytes = vec![0; PREFIX];
        socket.read_exact(&mut bytes).await.map_err(HandshakeError::Io)?;
        if bytes.starts_with(&TLS_ALERT) {
            return Err(HandshakeError::ExpectsTls);
        }
        let length = split::length(&bytes).ok().filter(|length| *length <= FRAME_LIMIT as usize);
        bytes.resize(length.ok_or(HandshakeError::NotAmqp)?, 0);
        socket.read_exact(&mut bytes[PREFIX..]).await.map_err(HandshakeError::Io)?;
        match Frame::parse(&bytes).ok().and_then(control::read).ok_or(HandshakeError::NotAmqp)? {
            Control::Heartbeat => {}
            Control::Close { code, text } => {
                control::close_ok(out);
                send(socket, out).await;
                return Err(HandshakeError::Closed { code, text });
            }
            reply => return Ok(reply),
        }
    }
}

/// Ignores write errors: the next read returns the peer's reason for closing, or fails too.
async fn send(socket: &mut (impl AsyncWrite + Unpin), out: &mut BytesMut) {
    if socket.write_all(&out.split()).await.is_ok() {
        let _ = socket.flush().await;
    }
}
