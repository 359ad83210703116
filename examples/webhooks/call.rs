//! The request to an endpoint. It is plain HTTP, so that the example needs no client library.
//! In your service, use one such as reqwest, and sign the body.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use axum::http::Uri;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::{Instant, timeout_at},
};

const MAX_HEAD_BYTES: u64 = 16 * 1_024;
const MAX_PAUSE_SECONDS: u64 = 3_600;

pub(crate) enum Outcome {
    Delivered,
    /// The endpoint asks for a pause of this length.
    Throttled(Duration),
    Failed(String),
}

/// Sends one delivery, and hangs up at the deadline.
pub(crate) async fn post(url: &str, id: i64, body: &str, deadline: Instant) -> Outcome {
    match timeout_at(deadline, exchange(url, id, body)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => Outcome::Failed(error.to_string()),
        Err(_) => Outcome::Failed("the call timed out".to_owned()),
    }
}

async fn exchange(url: &str, id: i64, body: &str) -> Result<Outcome> {
    let url: Uri = url.parse()?;
    let host = url.host().context("the URL has no host")?;
    let port = url.port_u16().unwrap_or(80);
    let path = url.path_and_query().context("the URL has no path")?;
    let request = format!(
        "POST {path} HTTP/1.1\r\nhost: {host}:{port}\r\nconnection: close\r\nwebhook-id: {id}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(format!("{host}:{port}")).await?;
    stream.write_all(request.as_bytes()).await?;

    let mut head = BufReader::new(stream.take(MAX_HEAD_BYTES)).lines();
    let line = head.next_line().await?.context("the endpoint closed the connection")?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok());
    match status.context("the answer is not HTTP")? {
        200..300 => Ok(Outcome::Delivered),
        429 => {
            let mut seconds = 1;
            while let Some(header) = head.next_line().await?.filter(|line| !line.is_empty()) {
                if let Some(value) = header.to_lowercase().strip_prefix("retry-after:") {
                    seconds = value.trim().parse().unwrap_or(seconds);
                }
            }
            Ok(Outcome::Throttled(Duration::from_secs(seconds.clamp(1, MAX_PAUSE_SECONDS))))
        }
        status => bail!("the endpoint answered {status}"),
    }
}
