//! A document service, of which any number of replicas can run. An upload starts a pipeline that
//! scans it, extracts its words, has it approved if asked, and indexes it exactly once.
//!
//! | File | Contains |
//! |---|---|
//! | `messages.rs` | what travels between the steps, and the events |
//! | `documents.rs` | the business logic |
//! | `wiring.rs` | codecs, the pipeline, the subscription, the responder and the relay |
//!
//! It reads commands from standard input, and shuts down at its end:
//!
//! ```text
//! export FULFILMENT_KEY=$(openssl rand -hex 16)
//! cargo run -p acemq-examples --example fulfilment -- --data /tmp/documents --remind-after 5s
//! upload README.md
//! review CONTRIBUTING.md
//! lookup README.md
//! ```

mod documents;
mod messages;
mod wiring;

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, bail};
use clap::Parser;

use self::{messages::Upload, wiring::Service};

/// Indexes documents. Commands: upload FILE, review FILE (upload with approval), lookup FILE.
#[derive(Parser)]
struct Settings {
    /// amqp://user:password@host:port/vhost, or memory://NAME for the in-memory broker.
    #[arg(long, default_value = "memory://fulfilment")]
    broker: String,
    /// The directory for the databases and for large uploads, which all replicas share.
    #[arg(long)]
    data: PathBuf,
    /// The encryption key: 32 bytes.
    #[arg(long, env = "FULFILMENT_KEY", hide_env_values = true)]
    key: String,
    /// The pipeline's name, and the prefix of all queues.
    #[arg(long, default_value = "documents")]
    name: String,
    /// When to send a reminder about a document that has not been approved.
    #[arg(long, value_parser = duration, default_value = "24h")]
    remind_after: Duration,
}

/// Parses a duration in hours or smaller units, such as `30s` or `1h 30m`.
fn duration(text: &str) -> Result<Duration, jiff::Error> {
    jiff::fmt::friendly::SpanParser::new().parse_unsigned_duration(text)
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter("acemq=info").init();
    let service = Service::start(Settings::parse()).await?;
    println!("ready");
    // Only `main` waits for input. The handlers run on the runtime's own threads.
    for line in std::io::stdin().lines() {
        match execute(&service, &line?).await {
            Ok(answer) => println!("{answer}"),
            Err(error) => println!("error: {error:#}"),
        }
    }
    Ok(service.documents.mq.close().await?)
}

async fn execute(service: &Service, line: &str) -> Result<String> {
    match line.split_once(' ') {
        Some((command @ ("upload" | "review"), name)) => {
            let upload = Upload { name: name.to_owned(), text: std::fs::read_to_string(name)? };
            service.documents.accept(&service.pipeline, &upload, command == "review").await?;
            Ok(format!("{name} is accepted"))
        }
        Some(("lookup", name)) => Ok(match service.lookups.request(&name.to_owned()).await? {
            Some(words) => format!("{name} has {words} words"),
            None => format!("{name} is not indexed"),
        }),
        _ => bail!("expected `upload FILE`, `review FILE` or `lookup FILE`"),
    }
}
