//! The request to the metered API. It is plain HTTP, so that the example needs no client library.
//! In your service, use one such as reqwest.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: u64 = 1_024 * 1_024;
const MAX_PAUSE_SECONDS: u64 = 3_600;

pub(crate) enum Answer {
    Embedding(String),
    /// The API asks for a pause of this length.
    Throttled(Duration),
    /// The API will never accept this text.
    Refused(String),
    Unavailable(String),
}

/// Posts `text` to `/embeddings` at `address`. Without an address, its embedding is its length.
pub(crate) async fn embed(address: Option<&str>, text: &str) -> Answer {
    let Some(address) = address else { return Answer::Embedding(format!("[{}]", text.len())) };
    match timeout(TIMEOUT, exchange(address, text)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => Answer::Unavailable(error.to_string()),
        Err(_) => Answer::Unavailable("the call timed out".to_owned()),
    }
}

async fn exchange(address: &str, text: &str) -> Result<Answer> {
    let length = text.len();
    let request = format!(
        "POST /embeddings HTTP/1.0\r\nhost: {address}\r\ncontent-length: {length}\r\n\r\n{text}"
    );
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.take(MAX_ANSWER_BYTES).read_to_string(&mut response).await?;

    let (head, body) = response.split_once("\r\n\r\n").context("the answer is not HTTP")?;
    match head.split(' ').nth(1).unwrap_or_default() {
        "200" => Ok(Answer::Embedding(body.to_owned())),
        "429" => {
            let head = head.to_lowercase();
            let header = head.lines().find_map(|line| line.strip_prefix("retry-after:"));
            let seconds: u64 = header.and_then(|value| value.trim().parse().ok()).unwrap_or(1);
            Ok(Answer::Throttled(Duration::from_secs(seconds.clamp(1, MAX_PAUSE_SECONDS))))
        }
        status @ ("400" | "413" | "422") => {
            Ok(Answer::Refused(format!("the API answered {status}")))
        }
        status => bail!("the API answered {status}"),
    }
}
