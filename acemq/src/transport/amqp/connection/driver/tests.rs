use std::{sync::Mutex, time::Duration};

use futures_util::FutureExt as _;
use proptest::prelude::*;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, duplex},
    time::timeout,
};

use super::*;
use crate::transport::amqp::{
    connection::{
        ids::{ChannelIds, Lifetime},
        registry::{Channel, ChannelRegistry},
        tasks::DriverHandle,
    },
    limits::{Quirks, limits},
};

/// A channel that keeps what it is given, and always has something to write.
#[derive(Default)]
struct Kept(Mutex<Vec<(u8, Vec<u8>)>>);

impl Channel for Kept {
    fn take_outgoing(&self, out: &mut WriteBuffer) {
        out.tail.extend_from_slice(b"words");
    }

    fn incoming(self: Arc<Self>, kind: u8, payload: &[u8]) {
        self.0.lock().unwrap().push((kind, payload.to_vec()));
    }

    fn end(self: Arc<Self>, _: &str) {}
}

/// Connects a channel under this number.
fn connect(registry: &ChannelRegistry, number: u16, channel: &Arc<Kept>) {
    let channels = ChannelIds::new(number);
    let mut ids: Vec<_> = (0..number)
        .map(|_| channels.take(Lifetime::Long, "connect").now_or_never().unwrap().unwrap())
        .collect();
    registry.register(ids.pop().unwrap(), Arc::clone(channel) as Arc<dyn Channel>);
}

fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&[kind], &channel.to_be_bytes()[..], &length, payload, &[0xCE]].concat()
}

impl Socket for DuplexStream {
    fn bypass_reactor(&mut self, _: bool) {}
}

impl Socket for Broken {
    fn bypass_reactor(&mut self, _: bool) {}
}

/// A connection with a channel numbered 2.
fn connection(step_timeout: Duration) -> (Arc<Connection>, Arc<Kept>) {
    let connection = Connection::new(
        limits(None, 4096, None),
        Quirks::of(None),
        2,
        Arc::default(),
        None,
        step_timeout,
    );
    let channel = Arc::default();
    connect(&connection.registry, 2, &channel);
    (connection, channel)
}

const SOON: Duration = Duration::from_secs(20);

/// Feeds `bytes` to a driver and returns why the connection ended.
async fn receive(connection: &Arc<Connection>, bytes: Vec<u8>) -> String {
    Driver::new(Box::new(Broken(bytes)), Arc::clone(connection)).take_over();
    timeout(SOON, connection.ended()).await.unwrap()
}

proptest! {
    #[test]
    fn frames_parse_across_any_read_boundary(
        frames in prop::collection::vec(
            (1_u8..4, 0_u16..4, prop::collection::vec(any::<u8>(), 0..40)), 0..20),
        piece in 1_usize..50,
    ) {
        let bytes: Vec<u8> = frames
            .iter()
            .flat_map(|(kind, channel, payload)| frame(*kind, *channel, payload))
            .collect();
        let mut splitter = Splitter::default();
        let mut seen = Vec::new();
        for piece in bytes.chunks(piece) {
            splitter
                .feed(piece, |frame| seen.push((frame.kind, frame.channel, frame.payload.to_vec())))
                .unwrap();
        }
        prop_assert_eq!(seen, frames);
    }
}

#[tokio::test]
async fn frames_reach_only_their_own_open_channel() {
    let (connection, channel) = connection(SOON);
    let deliver = |channel, payload| {
        route(Frame { kind: 3, channel, payload }, &connection, &mut BytesMut::new())
    };
    deliver(1, b"other");
    deliver(2, b"own");
    connection.registry.unregister(2);
    deliver(2, b"late");
    connection.registry.take_outgoing(&mut WriteBuffer::default());
    deliver(2, b"later");
    assert_eq!(*channel.0.lock().unwrap(), [(3, b"own".to_vec())]);
    assert!(!connection.has_ended());
}

#[tokio::test]
async fn malformed_frames_end_the_connection() {
    let mut without_end = frame(3, 2, b"body");
    *without_end.last_mut().unwrap() = 0;
    let endless = [3, 0, 2, 0xFF, 0xFF, 0xFF, 0xFF].to_vec();
    for bytes in [without_end, endless, frame(3, 0, b"body"), b"HTTP/1.1 400".to_vec()] {
        let (connection, channel) = connection(SOON);
        assert_eq!(receive(&connection, bytes).await, NOT_AMQP);
        assert!(channel.0.lock().unwrap().is_empty());
    }
}

#[test]
fn channel_id_is_freed_after_final_frames() {
    let registry = ChannelRegistry::default();
    let ours = Arc::new(Kept::default());
    let channels = ChannelIds::new(1);
    let take = || channels.take(Lifetime::Long, "consume").now_or_never();
    registry.register(take().unwrap().unwrap(), Arc::clone(&ours) as Arc<dyn Channel>);
    assert!(take().unwrap().is_err());
    registry.unregister(1);
    assert!(take().is_none());
    registry.take_outgoing(&mut WriteBuffer::default());
    assert_eq!(take().unwrap().unwrap().number(), 1);
}

#[test]
fn final_frames_are_sent_despite_late_announce() {
    let registry = ChannelRegistry::default();
    let ours = Arc::new(Kept::default());
    let mut out = WriteBuffer::default();
    connect(&registry, 2, &ours);
    registry.unregister(2);
    registry.announce(2);
    registry.take_outgoing(&mut out);
    assert_eq!(out.to_vec(), b"words");
    assert_eq!(Arc::strong_count(&ours), 1);
}

#[test]
fn ended_registry_drops_all_channels() {
    let registry = ChannelRegistry::default();
    let ours = Arc::new(Kept::default());
    connect(&registry, 2, &ours);
    registry.end("lost");
    connect(&registry, 3, &ours);
    assert_eq!(Arc::strong_count(&ours), 1);
}

/// A socket that takes nothing more, and has this left to read.
struct Broken(Vec<u8>);

impl AsyncRead for Broken {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.0.is_empty() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        buffer.put_slice(&std::mem::take(&mut self.0));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Broken {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

const CLOSE: &[u8] = b"\0\x0a\0\x32\0\xc8\x02OK\0\0\0\0";
const CLOSE_OK: &[u8] = &[0, 10, 0, 51];

#[tokio::test]
async fn socket_is_drained_after_write_error() {
    let (connection, channel) = connection(SOON);
    connection.registry.announce(2);
    let bytes = [frame(1, 2, b"a confirm"), frame(1, 0, CLOSE)].concat();
    assert_eq!(receive(&connection, bytes).await, "OK (200)");
    assert_eq!(*channel.0.lock().unwrap(), [(1, b"a confirm".to_vec())]);
}

#[tokio::test]
async fn pending_frames_precede_the_close_and_none_follow_it() {
    let (connection, _) = connection(SOON);
    let (socket, mut broker) = duplex(4);
    let driver = DriverHandle::spawn(Box::new(socket), &connection, Duration::ZERO).unwrap();
    connection.registry.announce(2);
    let script = async {
        let expected = [b"words", &frame(1, 0, CLOSE)[..]].concat();
        let mut written = vec![0; expected.len()];
        broker.read_exact(&mut written).await.unwrap();
        assert_eq!(written, expected);
        connection.registry.announce(2);
        broker.write_all(&frame(1, 0, CLOSE_OK)).await.unwrap();
        assert_eq!(broker.read_to_end(&mut written).await.unwrap(), 0);
    };
    tokio::join!(driver.close(), driver.close(), script);
}

#[tokio::test(start_paused = true)]
async fn deferred_acks_wait_only_behind_recent_ones() {
    let (connection, _) = connection(SOON);
    let (socket, mut broker) = duplex(64);
    let mut driver = Driver::new(Box::new(socket), Arc::clone(&connection));
    let mut writes_after = |step: &dyn Fn(&mut Driver)| {
        step(&mut driver);
        assert!(driver.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        broker.read(&mut [0; 64]).now_or_never().is_some()
    };
    let defer = |_: &mut Driver| connection.registry.defer(2);
    assert!(writes_after(&defer));
    assert!(!writes_after(&defer));
    tokio::time::sleep(ACK_INTERVAL * 2).await;
    assert!(writes_after(&|_| {}));

    let another_channel = |_: &mut Driver| connection.registry.announce(1);
    let watchdog = |driver: &mut Driver| assert!(driver.take_over());
    for release in [&another_channel as &dyn Fn(&mut Driver), &watchdog] {
        assert!(!writes_after(&defer));
        assert!(writes_after(release));
    }
    assert!(!writes_after(&defer));
    driver.close();
    assert!(driver.out.to_vec().starts_with(b"words"));
}

#[tokio::test]
async fn broker_close_gets_close_ok() {
    let (connection, _) = connection(SOON);
    let (socket, mut broker) = duplex(64);
    DriverHandle::spawn(Box::new(socket), &connection, Duration::ZERO).unwrap();
    broker.write_all(&frame(1, 0, CLOSE)).await.unwrap();
    let mut written = Vec::new();
    timeout(SOON, broker.read_to_end(&mut written)).await.unwrap().unwrap();
    assert_eq!(written, frame(1, 0, CLOSE_OK));
}

#[tokio::test]
async fn close_leaves_no_task_or_thread_even_if_the_broker_stops_reading() {
    let (connection, _) = connection(Duration::from_millis(200));
    let (socket, _broker) = duplex(4);
    let driver = DriverHandle::spawn(Box::new(socket), &connection, SOON).unwrap();
    connection.after_crossed_close(|| {});
    timeout(Duration::from_secs(2), driver.close()).await.unwrap();
    drop(driver);
    // The watchdog and every task hold a reference.
    assert_eq!(Arc::strong_count(&connection), 1);
}

#[tokio::test]
async fn any_byte_resets_heartbeat_timeout() {
    let (connection, _) = connection(SOON);
    let (socket, mut broker) = duplex(1024);
    let mut driver = Driver::new(Box::new(socket), Arc::clone(&connection));
    for byte in [3, 0] {
        broker.write_all(&[byte]).await.unwrap();
        (0..4).for_each(|_| driver.heartbeat_tick());
        assert!(!connection.has_ended());
    }
    driver.heartbeat_tick();
    assert!(connection.has_ended());
}
