//! A scripted broker.

use bytes::BufMut as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::*;

/// Class and method.
type Name = (u16, u16);

const START: Name = (10, 10);
const TUNE: Name = (10, 30);
const OPEN_CONNECTION: Name = (10, 40);
const OPEN: Name = (20, 10);
pub(super) const CLOSE: Name = (20, 40);
pub(super) const CLOSE_OK: Name = (20, 41);
pub(super) const DECLARE: Name = (40, 10);
pub(super) const DECLARE_OK: Name = (40, 11);
pub(super) const DECLARE_QUEUE: Name = (50, 10);
pub(super) const BIND: Name = (50, 20);
pub(super) const BIND_OK: Name = (50, 21);
pub(super) const QOS: Name = (60, 10);
pub(super) const CONSUME: Name = (60, 20);
pub(super) const CANCEL: Name = (60, 30);
pub(super) const CANCEL_OK: Name = (60, 31);
pub(super) const PUBLISH: Name = (60, 40);
pub(super) const ACK: Name = (60, 80);
const SELECT: Name = (85, 10);

const METHOD: u8 = 1;

pub(super) struct Peer {
    pub(super) socket: TcpStream,
}

#[derive(Debug)]
pub(super) struct Frame {
    kind: u8,
    pub(super) channel: u16,
    pub(super) payload: Vec<u8>,
}

impl Frame {
    fn name(&self) -> Option<Name> {
        match self.payload[..] {
            [a, b, c, d, ..] if self.kind == METHOD => {
                Some((u16::from_be_bytes([a, b]), u16::from_be_bytes([c, d])))
            }
            _ => None,
        }
    }
}

impl Peer {
    /// A link and its peer. The publishing channel, if any, has the number 1.
    pub(super) async fn dialled(publishes: bool) -> (Arc<dyn Link>, Self) {
        Self::dialled_with(DialOptions { publishes, ..options() }).await
    }

    pub(super) async fn dialled_with(options: DialOptions) -> (Arc<dyn Link>, Self) {
        let publishes = options.publishes;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("amqp://{}", listener.local_addr().unwrap());
        let transport = AmqpTransport::new(&url).unwrap();
        let greet = async {
            let mut peer = Self::accept(&listener, "4.2.5").await;
            if publishes {
                peer.open_again().await;
            }
            peer
        };
        let (link, peer) = tokio::join!(transport.dial(options), greet);
        (link.unwrap(), peer)
    }

    /// Accepts a connection as this version of RabbitMQ.
    pub(super) async fn accept(listener: &TcpListener, version: &str) -> Self {
        let mut peer = Self { socket: listener.accept().await.unwrap().0 };
        peer.greet(version).await;
        peer
    }

    async fn greet(&mut self, version: &str) {
        let mut header = [0; 8];
        self.socket.read_exact(&mut header).await.unwrap();
        let mut start = vec![0, 9];
        start.put_u32(13 + version.len() as u32);
        start.put_slice(b"\x07versionS");
        start.put_u32(version.len() as u32);
        start.put_slice(version.as_bytes());
        for text in ["PLAIN", "en_US"] {
            start.put_u32(text.len() as u32);
            start.put_slice(text.as_bytes());
        }
        self.say(&method(0, START, &start)).await;
        self.hear((10, 11)).await;
        let mut tune = Vec::new();
        tune.put_u16(2047);
        tune.put_u32(131_072);
        tune.put_u16(0);
        self.say(&method(0, TUNE, &tune)).await;
        self.hear((10, 31)).await;
        self.answer(OPEN_CONNECTION, &[0]).await;
    }

    /// Accepts the next `channel.open`, and returns its channel number.
    pub(super) async fn open_channel(&mut self) -> u16 {
        self.answer(OPEN, &[0; 4]).await.channel
    }

    /// Opens the publishing channel.
    pub(super) async fn open_again(&mut self) {
        assert_eq!(self.open_channel().await, 1);
        self.answer(SELECT, &[]).await;
    }

    /// Expects a method and replies with its `-ok`, whose method id is one higher.
    pub(super) async fn answer(&mut self, (class, name): Name, arguments: &[u8]) -> Frame {
        let asked = self.hear((class, name)).await;
        self.say(&method(asked.channel, (class, name + 1), arguments)).await;
        asked
    }

    /// Expects this method next. Channel opens and closes before it are answered automatically.
    pub(super) async fn hear(&mut self, name: Name) -> Frame {
        loop {
            let frame = tokio::time::timeout(BOUND, self.frame()).await.expect("a frame in time");
            match frame.name() {
                Some(CLOSE) if name != CLOSE => {
                    self.say(&method(frame.channel, CLOSE_OK, &[])).await;
                }
                // Whether a request needs a new channel depends on the time since the last one.
                Some(OPEN) if name != OPEN => {
                    self.say(&method(frame.channel, (20, 11), &[0; 4])).await;
                }
                Some(heard) => {
                    assert_eq!(heard, name);
                    return frame;
                }
                // A heartbeat or content.
                None => {}
            }
        }
    }

    async fn frame(&mut self) -> Frame {
        let kind = self.socket.read_u8().await.unwrap();
        let channel = self.socket.read_u16().await.unwrap();
        let length = self.socket.read_u32().await.unwrap();
        let mut payload = vec![0; length as usize];
        self.socket.read_exact(&mut payload).await.unwrap();
        assert_eq!(self.socket.read_u8().await.unwrap(), 0xCE);
        Frame { kind, channel, payload }
    }

    pub(super) async fn say(&mut self, frames: &[u8]) {
        self.socket.write_all(frames).await.unwrap();
    }
}

pub(super) fn method(channel: u16, (class, name): Name, arguments: &[u8]) -> Vec<u8> {
    let mut frame = vec![METHOD];
    frame.put_u16(channel);
    frame.put_u32(4 + arguments.len() as u32);
    frame.put_u16(class);
    frame.put_u16(name);
    frame.put_slice(arguments);
    frame.put_u8(0xCE);
    frame
}

/// A delivery of the JSON string `"job"`, with a text header of `padding` bytes.
pub(super) fn deliver(channel: u16, tag: u8, redelivered: bool, padding: usize) -> Vec<u8> {
    let mut frames =
        method(channel, (60, 60), &[0, 0, 0, 0, 0, 0, 0, 0, tag, redelivered.into(), 0, 0]);
    let mut header = vec![0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5, 0x20, 0];
    header.put_u32(7 + padding as u32);
    header.put_slice(b"\x01pS");
    header.put_u32(padding as u32);
    header.put_bytes(b'p', padding);
    for (kind, payload) in [(2, &header[..]), (3, b"\"job\"")] {
        frames.put_u8(kind);
        frames.put_u16(channel);
        frames.put_u32(payload.len() as u32);
        frames.put_slice(payload);
        frames.put_u8(0xCE);
    }
    frames
}

/// The peer closes a channel.
pub(super) fn close(channel: u16, code: u16, text: &str) -> Vec<u8> {
    let mut arguments = Vec::new();
    arguments.put_u16(code);
    arguments.put_u8(text.len() as u8);
    arguments.put_slice(text.as_bytes());
    arguments.put_u32(0);
    method(channel, CLOSE, &arguments)
}

/// The peer confirms everything up to this tag.
pub(super) fn ack(tag: u8) -> Vec<u8> {
    method(1, ACK, &[0, 0, 0, 0, 0, 0, 0, tag, 1])
}
