//! Exports the spans of one message. `scripts/check-otlp` appends the manual's `start_tracing`, and
//! puts the manual's expression for the exporter in `exporter.rs`.

use std::{
    env,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    process::Command,
    sync::mpsc,
    thread,
    time::Duration,
};

use acemq::{Message, consume::Router, testing::MemoryBroker};
use anyhow::{Context as _, Result, ensure};

fn main() -> Result<()> {
    if env::args().len() > 1 { run_service() } else { run_collector() }
}

#[tokio::main]
async fn run_service() -> Result<()> {
    let provider = start_tracing(include!("exporter.rs"));
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    let router = Router::new().on("billing", async |_: Message<u32>| anyhow::Ok(()));
    let _billing = mq.subscribe("billing", router).await?;
    mq.send_to_queue("billing", &1).await?;
    broker.wait_until_idle(Duration::from_secs(20)).await?;
    mq.close().await?;
    Ok(provider.shutdown()?)
}

/// Runs the service as a child, because the recipe takes its endpoint from the environment.
fn run_collector() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let endpoint = format!("http://{}", listener.local_addr()?);
    let (sender, exports) = mpsc::channel();
    thread::spawn(move || -> Result<()> {
        loop {
            let (mut stream, _) = listener.accept()?;
            sender.send(read_body(&stream)?)?;
            stream
                .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
        }
    });
    let mut service = Command::new(env::current_exe()?);
    service.arg("service").env_clear().env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint);
    ensure!(service.status()?.success(), "the service failed");

    let exported: Vec<u8> = exports.try_iter().flatten().collect();
    for span in ["billing publish", "billing process"] {
        ensure!(String::from_utf8_lossy(&exported).contains(span), "{span:?} was not exported");
    }
    println!("the OTLP exporter works beside all features");
    Ok(())
}

fn read_body(stream: &TcpStream) -> Result<Vec<u8>> {
    let mut request = BufReader::new(stream);
    let mut length = None;
    for line in request.by_ref().lines() {
        let line = line?.to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length:") {
            length = Some(value.trim().parse()?);
        }
    }
    let mut body = vec![0; length.context("the request has no length")?];
    request.read_exact(&mut body)?;
    Ok(body)
}
