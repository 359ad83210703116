//! `acemq consume` into a pipe that closes.

use std::io::{BufRead as _, BufReader};

use acemq::Queue;

use super::site;
use crate::support::{Finish as _, Run as _};

/// More than a quorum queue's default delivery limit.
const RUNS: usize = 25;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn consume_into_head_returns_only_the_message_that_it_cannot_print() {
    let (_host, site) = site().await;
    site.mq.declare_queue(&Queue::new("jobs")).await.unwrap();
    // A pipe holds 64 KiB, so `head` has gone before the second message is printed in full.
    let jobs = Vec::from_iter((0..60).map(|number| (number, "x".repeat(200_000))));
    site.mq.publisher("", "jobs").send_all(&jobs).await.unwrap();
    for (run, flags) in (0..RUNS).zip(["", "--follow"].into_iter().cycle()) {
        let mut consume =
            site.command(&format!("consume jobs --body-only {flags}")).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(consume.stdout.take().unwrap()).read_line(&mut line).unwrap();
        consume.finish().done();
        assert!(line.starts_with(&format!("[{run},")), "{}", &line[..10]);
        site.holds("jobs", (jobs.len() - run - 1) as u64).await;
    }
    let left = site.json(0, "consume jobs");
    assert_eq!(left.iter().filter(|job| job["redelivered"] == true).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn consume_into_closed_pipe_loses_nothing_at_any_prefetch() {
    let (_host, site) = site().await;
    site.mq.declare_queue(&Queue::new("jobs")).await.unwrap();
    for flags in ["", "--prefetch 20"] {
        site.send_numbers("jobs", 30).await;
        for _ in 0..RUNS {
            let (_, closed) = std::io::pipe().unwrap();
            site.command(&format!("consume jobs {flags}")).stdout(closed).ended().done();
        }
        site.holds("jobs", 30).await;
        let mut left = site.take_all("jobs").await;
        left.sort_unstable();
        assert_eq!(left, Vec::from_iter(0..30));
    }
}
