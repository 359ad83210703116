//! The relay forwards, and stops forwarding when told.

use std::{assert_matches, time::Duration};

use testkit::{Direction, Proxy, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout};

const LONG: Duration = Duration::from_secs(20);
const MOMENT: Duration = Duration::from_millis(200);

#[tokio::test]
async fn proxy_forwards_bytes_and_eof_both_ways() {
    let proxy = in_front_of_an_echo().await;
    let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
    let sent = vec![7; 3_000_000];
    let (mut from, mut to) = stream.split();
    let mut received = Vec::new();
    let writing = async {
        to.write_all(&sent).await.unwrap();
        to.shutdown().await.unwrap();
    };
    let (_, read) = tokio::join!(writing, from.read_to_end(&mut received));
    read.unwrap();
    assert!(sent == received);
}

#[tokio::test]
async fn cut_closes_and_refuses_until_restore() {
    let mut proxy = in_front_of_an_echo().await;
    let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
    echo(&mut stream).await;

    proxy.cut().await;
    let read = timeout(LONG, stream.read(&mut [0])).await.expect("the connection ends");
    assert_matches!(read, Ok(0) | Err(_));
    assert!(TcpStream::connect(proxy.address()).await.is_err());

    proxy.restore().await;
    echo(&mut TcpStream::connect(proxy.address()).await.unwrap()).await;
}

#[tokio::test]
async fn stall_holds_bytes_until_restore() {
    let mut proxy = in_front_of_an_echo().await;
    let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
    echo(&mut stream).await;

    proxy.stall();
    stream.write_all(b"x").await.unwrap();
    assert!(timeout(MOMENT, stream.read_u8()).await.is_err());
    let mut fresh = TcpStream::connect(proxy.address()).await.unwrap();
    fresh.write_all(b"x").await.unwrap();
    assert!(timeout(MOMENT, fresh.read_u8()).await.is_err());

    proxy.restore().await;
    for stream in [&mut stream, &mut fresh] {
        assert_eq!(timeout(LONG, stream.read_u8()).await.unwrap().unwrap(), b'x');
    }
}

#[tokio::test]
async fn delay_applies_per_direction_not_per_chunk() {
    let proxy = in_front_of_an_echo().await;
    let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
    proxy.delay(MOMENT);
    let start = Instant::now();
    echo(&mut stream).await;
    assert!(start.elapsed() >= 2 * MOMENT);

    // Paid for each of the hundred chunks this would take 40 seconds.
    let sent = vec![7; 100 * 16 * 1024];
    let (mut from, mut to) = stream.split();
    let mut received = vec![0; sent.len()];
    let both = async { tokio::join!(to.write_all(&sent), from.read_exact(&mut received)) };
    let (written, read) = timeout(LONG, both).await.expect("chunks wait together");
    written.unwrap();
    read.unwrap();
    assert!(sent == received);
}

#[tokio::test]
async fn slow_limits_bytes_per_second() {
    let proxy = in_front_of_an_echo().await;
    let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
    proxy.slow(10_000);
    let start = Instant::now();
    stream.write_all(&[7; 2_000]).await.unwrap();
    stream.read_exact(&mut [0; 2_000]).await.unwrap();
    // A fifth of a second there, and the back of it a moment later.
    assert!(start.elapsed() >= MOMENT);

    // At that pace it would take a minute.
    stream.write_all(&[7; 600_000]).await.unwrap();
    proxy.slow(0);
    let all = timeout(LONG, stream.read_exact(&mut vec![0; 600_000])).await;
    all.expect("it is fast again").unwrap();
}

#[tokio::test]
async fn publish_limit_is_shared_and_counts_split_frames() {
    let proxy = in_front_of_an_echo().await;
    proxy.limit_publishes(20);
    // A method, a content header and a body, whose payloads look like the type of a content header.
    let message = [1, 2, 3].map(|kind| [kind, 0, 1, 0, 0, 0, 1, 2, 0xCE]).concat();
    let sent = [b"AMQP\0\0\x09\x01".to_vec(), message.repeat(3)].concat();
    let publish = async |piece_bytes| {
        let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
        for piece in sent.chunks(piece_bytes) {
            let mut echoed = vec![0; piece.len()];
            stream.write_all(piece).await.unwrap();
            stream.read_exact(&mut echoed).await.unwrap();
            assert_eq!(echoed, piece);
        }
    };
    let start = Instant::now();
    tokio::join!(publish(5), publish(sent.len()));
    assert_eq!(proxy.publishes(), 6);
    assert!(start.elapsed() >= Duration::from_millis(250));
}

#[tokio::test]
async fn lose_drops_one_direction_only() {
    for direction in [Direction::ToServer, Direction::ToClient] {
        let (mut proxy, mut client, mut server) = a_pair().await;
        proxy.lose(direction);
        let (deaf, heard) = match direction {
            Direction::ToServer => (&mut server, &mut client),
            Direction::ToClient => (&mut client, &mut server),
        };
        heard.write_all(b"x").await.unwrap();
        assert!(timeout(MOMENT, deaf.read_u8()).await.is_err(), "{direction:?}");
        deaf.write_all(b"y").await.unwrap();
        assert_eq!(timeout(LONG, heard.read_u8()).await.unwrap().unwrap(), b'y');

        // The gap cannot be closed any more.
        proxy.restore().await;
        heard.write_all(b"z").await.unwrap();
        assert!(timeout(MOMENT, deaf.read_u8()).await.is_err(), "{direction:?}");
    }
    let mut proxy = in_front_of_an_echo().await;
    proxy.lose(Direction::ToServer);
    let mut spared = TcpStream::connect(proxy.address()).await.unwrap();
    proxy.restore().await;
    echo(&mut spared).await;
}

#[tokio::test]
async fn truncate_delivers_prefix_then_closes() {
    for direction in [Direction::ToServer, Direction::ToClient] {
        let (proxy, mut client, mut server) = a_pair().await;
        proxy.truncate(direction, 5);
        let (from, to) = match direction {
            Direction::ToServer => (&mut client, &mut server),
            Direction::ToClient => (&mut server, &mut client),
        };
        from.write_all(b"abc").await.unwrap();
        to.read_exact(&mut [0; 3]).await.unwrap();
        from.write_all(b"defg").await.unwrap();
        let mut rest = Vec::new();
        timeout(LONG, to.read_to_end(&mut rest)).await.expect("it ends").unwrap();
        assert_eq!(rest, b"de", "{direction:?}");
        let read = timeout(LONG, from.read(&mut [0])).await.expect("it ends for both");
        assert_matches!(read, Ok(0) | Err(_), "{direction:?}");

        // The next one is not truncated.
        TcpStream::connect(proxy.address()).await.unwrap().write_all(b"abcdefgh").await.unwrap();
    }
}

#[tokio::test]
async fn half_close_keeps_other_direction_open() {
    let (proxy, mut client, mut server) = a_pair().await;
    proxy.half_close(Direction::ToServer);
    assert_eq!(timeout(LONG, server.read(&mut [0])).await.expect("it ends").unwrap(), 0);
    server.write_all(b"x").await.unwrap();
    assert_eq!(timeout(LONG, client.read_u8()).await.unwrap().unwrap(), b'x');
    // It may still be written to, into the void.
    client.write_all(&vec![7; 3_000_000]).await.unwrap();
    server.write_all(b"y").await.unwrap();
    assert_eq!(timeout(LONG, client.read_u8()).await.unwrap().unwrap(), b'y');
}

#[tokio::test]
async fn reset_fails_both_sides_and_accepts_new() {
    let (proxy, mut client, mut server) = a_pair().await;
    proxy.reset();
    for stream in [&mut client, &mut server] {
        let error = timeout(LONG, stream.read(&mut [0])).await.expect("it ends").unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    TcpStream::connect(proxy.address()).await.unwrap();
}

#[tokio::test]
async fn unreachable_upstream_closes_connection() {
    let proxy = Proxy::start("127.0.0.1:1").await;
    let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
    let read = timeout(LONG, stream.read(&mut [0])).await.expect("the connection ends");
    assert_matches!(read, Ok(0) | Err(_));
}

#[tokio::test]
async fn dropped_proxy_closes_connections_and_port() {
    let proxy = in_front_of_an_echo().await;
    let address = proxy.address();
    let mut stream = TcpStream::connect(address).await.unwrap();
    echo(&mut stream).await;
    drop(proxy);
    timeout(LONG, stream.read(&mut [0])).await.expect("the connection ends").ok();
    eventually("the port is closed", LONG, async || TcpStream::connect(address).await.is_err())
        .await;
}

#[tokio::test]
async fn url_for_rewrites_only_host_and_port() {
    let proxy = Proxy::in_front_of("amqp://guest:guest@127.0.0.1:5672/%2f").await;
    let address = proxy.address();
    assert_eq!(
        proxy.url_for("amqp://guest:guest@localhost:5672/%2f?heartbeat=5"),
        format!("amqp://guest:guest@{address}/%2f?heartbeat=5")
    );
}

#[tokio::test]
#[should_panic(expected = "in vain: the impossible")]
async fn eventually_timeout_names_condition() {
    eventually("the impossible", MOMENT, async || false).await;
}

async fn echo(stream: &mut TcpStream) {
    stream.write_all(b"x").await.unwrap();
    assert_eq!(timeout(LONG, stream.read_u8()).await.unwrap().unwrap(), b'x');
}

async fn in_front_of_an_echo() -> Proxy {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = stream.split();
                tokio::io::copy(&mut from, &mut to).await.ok();
                to.shutdown().await.ok();
            });
        }
    });
    Proxy::start(&address.to_string()).await
}

/// A proxy, and both ends of a connection through it.
async fn a_pair() -> (Proxy, TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Proxy::start(&listener.local_addr().unwrap().to_string()).await;
    let (client, server) = tokio::join!(TcpStream::connect(proxy.address()), listener.accept());
    // Once a byte has passed both directions are relayed.
    let (mut client, (mut server, _)) = (client.unwrap(), server.unwrap());
    client.write_all(b"x").await.unwrap();
    server.read_u8().await.unwrap();
    server.write_all(b"x").await.unwrap();
    client.read_u8().await.unwrap();
    (proxy, client, server)
}
