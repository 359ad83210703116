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
    needed: Streams,
    doing: &str,
    stream: &str,
) -> Result<()> {
    if link.limits().streams >= needed {
        return Ok(());
    }
    let why = match (client.transport_name(), needed) {
        ("memory", _) => "the memory transport has no streams; use RabbitMQ 3.9 or later",
        (_, Streams::Filtered) => {
            "stream filters require RabbitMQ 3.13 or later; upgrade, or filter in the handler"
        }
        (_, Streams::Known | Streams::Unknown) => "streams require RabbitMQ 3.9 or later",
    };
    Err(Error::new(ErrorKind::Unsupported, format!("cannot {doing} stream {stream:?}: {why}"))
        .with_queue(stream))
}
