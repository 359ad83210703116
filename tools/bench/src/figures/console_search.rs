//! The console's search for a rare term as its dead-letter queue grows.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use acemq::Queue;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    process::Child,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{
    Figure, Rounds, figure, memory_of,
    relay_memory::{PEAK, delete},
};
use crate::{
    bench::{Bench, publisher},
    program,
};

pub(super) const ABOUT: &str = "the time that `acemq console` takes to find one order among dead \
    letters of 1 KiB, over the time among a tenth of them, in pairs; and its peak memory";

pub(super) const FIGURES: &[Figure] = &[
    figure("growth", "times", Some(2.0)),
    figure("time", "ms", None),
    figure("peak", "MB", Some(150.0)),
];

/// All order numbers have the same length, so none contains another.
const FIRST_ORDER: usize = 10_000_000;
const BATCH: usize = 1_000;
const SEARCHES_PER_ROUND: usize = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(1_200);

/// A console that has indexed its own queue.
struct Console {
    process: Child,
    address: SocketAddr,
    cookie: String,
    queue: String,
    messages: usize,
}

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let small = Console::start(bench, bench.messages.div_ceil(10)).await?;
    let large = Console::start(bench, bench.messages).await?;
    let mut rounds = Vec::with_capacity(bench.rounds);
    for round in 0..bench.rounds {
        let (mut tenth, mut all) = (0.0, 0.0);
        for search in round * SEARCHES_PER_ROUND..(round + 1) * SEARCHES_PER_ROUND {
            tenth += small.search(search).await?;
            all += large.search(search).await?;
        }
        let peak = memory_of(large.process.id().context("the console has ended")?, PEAK)?;
        rounds.push(vec![all / tenth, all * 1e3 / SEARCHES_PER_ROUND as f64, peak]);
    }
    for console in [small, large] {
        program::stop(console.process).await?;
        delete(&bench.mq, &console.queue).await?;
    }
    Ok(rounds)
}

fn order(index: usize) -> Bytes {
    let (number, customer) = (FIRST_ORDER + index, Uuid::new_v4());
    let note = "lorem ipsum dolor sit amet ".repeat(35);
    Bytes::from(format!(r#"{{"order":{number},"customer":"{customer}","note":"{note}"}}"#))
}

impl Console {
    async fn start(bench: &Bench, messages: usize) -> Result<Self> {
        let queue = format!("{}.dlq", testkit::unique("bench"));
        bench.mq.declare_queue(&Queue::new(&*queue).classic()).await?;
        let publisher = publisher(&bench.mq, queue.clone());
        for first in (0..messages).step_by(BATCH) {
            let bodies: Vec<Bytes> = (first..messages.min(first + BATCH)).map(order).collect();
            publisher.send_all(&bodies).await?;
        }
        let mut command = program::acemq(bench)?;
        command.args(["console", &queue, "--read-only", "--listen", "0", "--no-management"]);
        command.args(["--index-limit", &messages.to_string()]);
        let mut process = command.env_remove("ACEMQ_DATABASE_URL").spawn()?;
        let output = process.stdout.as_mut().context("the console has no output")?;
        let mut line = String::new();
        timeout(TIMEOUT, BufReader::new(output).read_line(&mut line)).await??;
        let announced: Value = serde_json::from_str(&line)?;
        let url = announced["url"].as_str().context("the console has printed no URL")?;
        let (address, query) =
            url.trim_start_matches("http://").split_once('/').context("no path")?;
        let address: SocketAddr = address.parse()?;
        let signed_in = testkit::http(address, &format!("GET /{query}")).await;
        let cookie = signed_in.head.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        let cookie = cookie.and_then(|it| it.split(';').next()).context("no cookie")?.to_owned();
        let console = Self { process, address, cookie, queue, messages };
        timeout(TIMEOUT, console.wait_until_indexed()).await??;
        Ok(console)
    }

    async fn wait_until_indexed(&self) -> Result<()> {
        let path = format!("/dead-letters/{}", self.queue);
        loop {
            let page = self.get(&path).await?;
            ensure!(!page.contains("were not read"), "the snapshot is incomplete");
            if page.contains("Snapshot of") {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the seconds. Each `search` is for another order, so that no cache can answer it.
    async fn search(&self, search: usize) -> Result<f64> {
        let number = FIRST_ORDER + search * 7_919 % self.messages;
        let (path, start) = (format!("/search?search={number}"), Instant::now());
        let page = timeout(TIMEOUT, self.get(&path)).await??;
        let seconds = start.elapsed().as_secs_f64();
        ensure!(page.contains(&format!("<mark>{number}</mark>")), "order {number} was not found");
        Ok(seconds)
    }

    async fn get(&self, path: &str) -> Result<String> {
        let Self { address, cookie, .. } = self;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\ncookie: {cookie}\r\n\r\n");
        let (mut stream, mut response) = (TcpStream::connect(*address).await?, String::new());
        stream.write_all(request.as_bytes()).await?;
        // The console closes the connection after one response.
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}
