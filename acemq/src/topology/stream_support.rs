//! Which brokers have streams.

use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    transport::{Link, Streams},
};

/// Refuses what a broker is known not to have.
pub(crate) fn require_streams(
    client: &Client,
    link: &dyn Link,
    doing: &str,
    stream: &str,
) -> Result<()> {
    if link.limits().streams >= Streams::Known {
        return Ok(());
    }
    let why = match client.transport_name() {
        "memory" => "the memory transport has no streams; use RabbitMQ 3.9 or later",
        _ => "streams require RabbitMQ 3.9 or later",
    };
    Err(Error::new(ErrorKind::Unsupported, format!("cannot {doing} stream {stream:?}: {why}"))
        .with_queue(stream))
}
