//! Reads a broker's version from its handshake.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Whether the broker at `url` is RabbitMQ 4.3 or later. A `memory://` one is not.
///
/// # Panics
///
/// When it does not state a version.
pub async fn is_rabbitmq_4_3(url: &str) -> bool {
    let url = url::Url::parse(url).expect("a broker's URL");
    if url.scheme() == "memory" {
        return false;
    }
    let start = connection_start(&url).await.expect("the broker's handshake");
    let properties = String::from_utf8_lossy(&start);
    let (_, version) = properties.split_once("\x07versionS").expect("a version");
    // The string begins with its length.
    let numbers = version[4..].split('.').take(2).map(|number| number.parse().expect("a number"));
    numbers.collect::<Vec<u32>>() >= vec![4, 3]
}

async fn connection_start(url: &url::Url) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(&*url.socket_addrs(|| Some(5672))?).await?;
    stream.write_all(b"AMQP\0\0\x09\x01").await?;
    let mut type_and_channel = [0; 3];
    stream.read_exact(&mut type_and_channel).await?;
    let mut payload = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}
