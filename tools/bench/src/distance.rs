//! A proxy that puts a server at network distance.
//!
//! It uses threads, because tokio's timers round up to whole milliseconds.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::net::TcpListener;
use url::Url;

/// Follows the delay in the description of a row that uses the proxies.
pub(crate) const ABOUT: &str = "ms from the servers: ";
/// The round trip to a server in another availability zone.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(2);
const BUFFER_BYTES: usize = 64 * 1024;

/// Starts a proxy for the server at `url`, and returns its own URL. It listens until the runtime
/// shuts down. Only replies are delayed, by the whole round trip: a client cannot tell the difference.
pub(crate) async fn proxy(url: &str, round_trip: Duration) -> Result<String> {
    let mut url = Url::parse(url)?;
    let server = url.socket_addrs(|| None).context("the proxy needs a URL with host and port")?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let redirected =
        url.set_ip_host(address.ip()).and_then(|()| url.set_port(Some(address.port())));
    redirected.ok().context("the URL cannot have a host")?;
    tokio::spawn(async move {
        while let Ok(client) = listener.accept().await.and_then(|(client, _)| client.into_std()) {
            let server = server.clone();
            // The client sees any failure as a closed connection.
            thread::spawn(move || forward(&client, &server, round_trip));
        }
    });
    Ok(url.into())
}

fn forward(mut client: &TcpStream, server: &[SocketAddr], round_trip: Duration) -> io::Result<()> {
    let mut server = &TcpStream::connect(server)?;
    client.set_nonblocking(false)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (sender, replies) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            read_each(client, |bytes| server.write_all(bytes).is_ok());
            server.shutdown(Shutdown::Both)
        });
        // Reading continues during the delay, so that the delays of pipelined replies overlap.
        scope.spawn(move || {
            read_each(server, |bytes| sender.send((Instant::now(), bytes.to_vec())).is_ok());
        });
        let written = replies.into_iter().try_for_each(|(arrived, bytes)| {
            thread::sleep(round_trip.saturating_sub(arrived.elapsed()));
            client.write_all(&bytes)
        });
        client.shutdown(Shutdown::Both).and(written)
    })
}

/// Reads until the stream ends or `accept` returns false.
fn read_each(mut stream: &TcpStream, mut accept: impl FnMut(&[u8]) -> bool) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        if !accept(&buffer[..length]) {
            break;
        }
    }
}
