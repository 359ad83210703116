//! TCP and TLS sockets.

use std::{
    io::{self, IoSlice, Read as _, Write as _},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, lookup_host},
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    error::{Error, ErrorKind, Result},
    security::Tls,
    transport::amqp::{address::Address, error},
};

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    /// While set, polls go straight to the operating system and register no waker. A stalled
    /// runtime does not update the readiness that tokio's sockets rely on.
    fn bypass_reactor(&mut self, bypass: bool);
}

/// Connects, and negotiates TLS if it is configured.
///
/// It tries the `untried` IP addresses, or resolves the host if there are none. It leaves those after
/// the one that accepted, for another call in case that peer is not a working broker.
///
/// # Errors
/// `Connect`, `Timeout`, `Tls`, or `Config` for unusable TLS files.
pub(crate) async fn open(
    address: &Address,
    tls: Option<&Tls>,
    bound: Duration,
    untried: &mut Vec<SocketAddr>,
) -> Result<Box<dyn Socket>> {
    let found = std::mem::take(untried);
    let setup = match tls {
        Some(tls) => Some(TlsSetup::prepare(tls, address).await?),
        None => None,
    };
    let bound = address.connection_timeout.map_or(bound, |own| own.min(bound));
    let (socket, rest) = timeout(bound, connect_tcp(address, found, Instant::now() + bound))
        .await
        .map_err(|_| error::timed_out(&format!("connect to {address}"), bound))??;
    *untried = rest;
    let Some(TlsSetup { connector, name, server }) = setup else { return Ok(Box::new(socket)) };
    match connector.connect(server, socket).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(error::of_tls(&address.to_string(), &name, &error)),
    }
}

struct TlsSetup {
    connector: TlsConnector,
    name: String,
    server: ServerName<'static>,
}

impl TlsSetup {
    async fn prepare(tls: &Tls, address: &Address) -> Result<Self> {
        let name = tls.name_for(&address.host).to_owned();
        let server = ServerName::try_from(name.clone()).map_err(|cause| {
            let text = format!(
                "cannot connect to {address}: {name:?} is not a valid TLS server name; set Tls::server_name"
            );
            Error::new(ErrorKind::Config, text).with_source(cause)
        })?;
        let settings = tls.clone();
        // Reading files may block.
        let config = tokio::task::spawn_blocking(move || settings.client_config()).await;
        let config = config.map_err(|cause| {
            let text = format!(
                "cannot connect to {address}: loading the TLS configuration was interrupted"
            );
            Error::new(ErrorKind::Connect, text).with_source(cause)
        })??;
        Ok(Self { connector: TlsConnector::from(Arc::new(config)), name, server })
    }
}

/// Tries each resolved address in turn, dividing the remaining time among them. Also returns the
/// addresses that it has not tried.
async fn connect_tcp(
    address: &Address,
    mut found: Vec<SocketAddr>,
    deadline: Instant,
) -> Result<(Tcp, Vec<SocketAddr>)> {
    let failed = |error: io::Error, remedy: &str| {
        Error::new(ErrorKind::Connect, format!("cannot connect to {address}: {error}; {remedy}"))
            .with_quoted_source(error)
    };
    if found.is_empty() {
        found = lookup_host((&*address.host, address.port))
            .await
            .map_err(|error| failed(error, "does the host name resolve on this machine?"))?
            .collect();
    }
    let mut last =
        io::Error::new(io::ErrorKind::NotFound, "the host name resolved to no addresses");
    for (index, one) in found.iter().enumerate() {
        let now = Instant::now();
        let left = u32::try_from(found.len() - index).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(now) / left;
        match timeout_at(now + share, TcpStream::connect(one)).await {
            Ok(Ok(socket)) => {
                let socket = Tcp::new(socket).map_err(|error| failed(error, "try again"))?;
                return Ok((socket, found[index + 1..].to_vec()));
            }
            Ok(Err(error)) => last = error,
            Err(_) if index + 1 == found.len() => {
                return Err(error::timed_out(&format!("connect to {address}"), share));
            }
            Err(elapsed) => last = elapsed.into(),
        }
    }
    Err(failed(last, "is the broker running?"))
}

struct Tcp {
    stream: TcpStream,
    /// A second handle to the same socket, unknown to the reactor.
    direct: std::net::TcpStream,
    bypass: bool,
}

impl Tcp {
    fn new(stream: TcpStream) -> io::Result<Self> {
        // The driver batches frames itself.
        stream.set_nodelay(true)?;
        let stream = stream.into_std()?;
        let direct = stream.try_clone()?;
        direct.set_nonblocking(true)?;
        Ok(Self { stream: TcpStream::from_std(stream)?, direct, bypass: false })
    }
}

impl Socket for Tcp {
    fn bypass_reactor(&mut self, bypass: bool) {
        self.bypass = bypass;
    }
}

impl Socket for TlsStream<Tcp> {
    fn bypass_reactor(&mut self, bypass: bool) {
        self.get_mut().0.bypass = bypass;
    }
}

fn nonblocking(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result.as_ref().map_err(io::Error::kind) {
        Err(io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Poll::Pending,
        _ => Poll::Ready(result),
    }
}

impl AsyncRead for Tcp {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bypass {
            let read = self.direct.read(buffer.initialize_unfilled());
            return nonblocking(read).map_ok(|length| buffer.advance(length));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Tcp {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.bypass {
            return nonblocking(self.direct.write(bytes));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.bypass {
            return nonblocking(self.direct.write_vectored(slices));
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
