//! An AMQP 1.0 connection to RabbitMQ's management node, `/management`.

use std::io::{self, ErrorKind::InvalidData};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::value::{
    FALSE, NULL, TRUE, Value, binary, composite, described, map, string, symbol, uint, values,
};
use crate::transport::{
    Lookup, QueueSpec,
    amqp::{address::Address, connection::socket::Socket},
};

const SASL_HEADER: &[u8] = b"AMQP\x03\x01\x00\x00";
const AMQP_HEADER: &[u8] = b"AMQP\x00\x01\x00\x00";
const AMQP_FRAME: u8 = 0;
const SASL_FRAME: u8 = 1;
const FRAME_MAX: u32 = 131_072;
/// The session's window and the link's credit, which are never renewed.
const CREDIT: u32 = 1 << 30;

const OPEN: u8 = 0x10;
const BEGIN: u8 = 0x11;
const ATTACH: u8 = 0x12;
const FLOW: u8 = 0x13;
const TRANSFER: u8 = 0x14;
const DETACH: u8 = 0x16;
const END: u8 = 0x17;
const CLOSE: u8 = 0x18;
const SOURCE: u8 = 0x28;
const TARGET: u8 = 0x29;
const SASL_INIT: u8 = 0x41;
const SASL_OUTCOME: u8 = 0x44;
const PROPERTIES: u8 = 0x73;
const BODY: u8 = 0x77;

/// The handles of the two links.
const REQUESTS: u32 = 0;
const RESPONSES: u32 = 1;

pub(super) struct Session {
    socket: BufReader<Box<dyn Socket>>,
    sent: u32,
}

impl Session {
    pub(super) async fn open(socket: Box<dyn Socket>, address: &Address) -> io::Result<Self> {
        let mut session = Self { socket: BufReader::new(socket), sent: 0 };
        let (mechanism, response) = address.sasl();
        let init = composite(SASL_INIT, &[&symbol(mechanism), &binary(response.as_bytes())]);
        session.start(SASL_HEADER, &frame(SASL_FRAME, &init)).await?;
        let outcome = session.receive(SASL_OUTCOME).await?;
        if values(&outcome).flat_map(Value::items).next().and_then(Value::as_i64) != Some(0) {
            return Err(io::Error::other("the broker refused the credentials"));
        }

        let host = string(&format!("vhost:{}", address.vhost));
        let (zero, credit) = (uint(0), uint(CREDIT));
        let performatives = [
            composite(OPEN, &[&string("acemq"), &host, &uint(FRAME_MAX)]),
            composite(BEGIN, &[NULL, &zero, &credit, &credit]),
            attach(REQUESTS),
            attach(RESPONSES),
            composite(FLOW, &[NULL, &credit, &zero, &credit, &uint(RESPONSES), &zero, &credit]),
        ];
        let frames = performatives.map(|performative| frame(AMQP_FRAME, &performative));
        session.start(AMQP_HEADER, &frames.concat()).await?;
        // It grants the credit for requests, which the broker renews as they arrive.
        session.receive(FLOW).await?;
        Ok(session)
    }

    pub(super) async fn queue(&mut self, name: &str) -> io::Result<Lookup> {
        let path = string(&format!("/queues/{}", utf8_percent_encode(name, NON_ALPHANUMERIC)));
        let request = [
            composite(TRANSFER, &[&uint(REQUESTS), &uint(self.sent), &binary(&[]), &uint(0), TRUE]),
            composite(PROPERTIES, &[&string("get"), NULL, &path, &string("GET"), &string("$me")]),
            described(BODY, NULL),
        ];
        self.sent += 1;
        self.send(&frame(AMQP_FRAME, &request.concat())).await?;
        let response = self.receive(TRANSFER).await?;
        Ok(read_queue(name, &response).unwrap_or(Lookup::Unavailable))
    }

    /// Otherwise the broker logs a warning.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.send(&frame(AMQP_FRAME, &composite(CLOSE, &[]))).await?;
        self.receive(CLOSE).await.map(drop)
    }

    async fn start(&mut self, header: &[u8], frames: &[u8]) -> io::Result<()> {
        self.send(&[header, frames].concat()).await?;
        let mut reply = [0; 8];
        self.socket.read_exact(&mut reply).await?;
        if reply == header { Ok(()) } else { Err(io::Error::other("the peer lacks AMQP 1.0")) }
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes).await?;
        self.socket.flush().await
    }

    /// Returns the body of the next frame with this performative.
    async fn receive(&mut self, performative: u8) -> io::Result<Vec<u8>> {
        loop {
            let size = self.socket.read_u32().await?;
            if !(8..=FRAME_MAX).contains(&size) {
                return Err(InvalidData.into());
            }
            let mut frame = vec![0; size as usize - 4];
            self.socket.read_exact(&mut frame).await?;
            // In words from the start of the frame, of which the size has been read.
            let offset = usize::from(frame[0].saturating_sub(1)) * 4;
            let body = frame.get(offset..).ok_or(InvalidData)?;
            let Some(first) = values(body).next() else { continue };
            match first.descriptor {
                Some(found) if found == performative => return Ok(body.to_vec()),
                Some(DETACH | END | CLOSE) => {
                    let error = first.items().flat_map(Value::items).filter_map(Value::as_str);
                    return Err(io::Error::other(Vec::from_iter(error).join(": ")));
                }
                _ => {}
            }
        }
    }
}

fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 8).to_be_bytes(), &[2, kind, 0, 0], body].concat()
}

/// One link of the pair, on which messages are settled when they are sent.
fn attach(handle: u32) -> Vec<u8> {
    let node = string("/management");
    let fields = [
        &*string("management"),
        &uint(handle),
        if handle == RESPONSES { TRUE } else { FALSE },
        &[0x50, 1],
        &[0x50, 0],
        &composite(SOURCE, &[&node]),
        &composite(TARGET, &[&node]),
        NULL,
        NULL,
        &uint(0),
        NULL,
        NULL,
        NULL,
        &map(&[&symbol("paired"), TRUE]),
    ];
    composite(ATTACH, &fields)
}

/// `None` for any other status, as of a queue that is down.
fn read_queue(name: &str, response: &[u8]) -> Option<Lookup> {
    let section = |code| values(response).find(|section| section.descriptor == Some(code));
    let status = section(PROPERTIES)?.items().nth(3)?.as_str()?;
    if status == "404" {
        return Some(Lookup::Missing);
    }
    let queue = section(BODY).filter(|_| status == "200")?;
    let arguments = queue.get("arguments")?.entries().chain([("x-queue-type", queue.get("type")?)]);
    Some(Lookup::Found(QueueSpec {
        name: name.to_owned(),
        durable: queue.get("durable")?.as_bool()?,
        exclusive: queue.get("exclusive")?.as_bool()?,
        auto_delete: queue.get("auto_delete")?.as_bool()?,
        arguments: arguments.map(|(name, value)| (name.to_owned(), value.to_argument())).collect(),
    }))
}
