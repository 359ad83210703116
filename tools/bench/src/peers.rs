//! The rows that compare acemq with other libraries, each in a separate process.
//!
//! `tools/peers/README.md` has the rules and the protocol.

mod contestants;
mod exactly_once;
mod fixture;
mod process;
mod results;
mod runner;
mod section;
mod tables;
mod with_acemq;
mod with_lapin;

use anyhow::Result;
use contest::Kind;

pub(crate) use self::{
    contestants::BuiltIn,
    results::PeerResult,
    section::{cells, columns, section},
};
use self::{
    contestants::{CONTESTANTS, Contestant, EXACTLY_ONCE, RIVER, SAME_WORKERS},
    runner::Runner,
};
use crate::{
    bench::Bench,
    finding::{Comparison, Finding, Measure},
    row::Row,
};

const SERIAL: &str = "serial publishing; each message is persistent, mandatory and confirmed";
const PIPELINED: &str = "publishing with 1,000 confirms in flight, persistent and mandatory";
const CONSUME: &str = "consuming with prefetch 200, as many handlers at once, and \
    each message acknowledged after its handler; all get identical messages, without headers";
const REQUEST: &str = "serial requests by direct reply-to (persistent, mandatory, confirmed) to a \
    responder on another connection, which acknowledges after its reply is confirmed; a request \
    ends with its reply, even before its confirm";
const RETRY: &str = "consuming with prefetch 200; each message fails once and waits 10 ms in a \
    delay queue; its copy is mandatory, and confirmed before the original is acknowledged; the delay \
    queue is a quorum queue, which returns the copy at least once";
const ADD: &str = "serial PostgreSQL transactions, each with an order and an outbox record";
const RELAY: &str = "draining an outbox in PostgreSQL in batches of 1,000; a record is settled when \
    its message, persistent and mandatory, is confirmed";
const THROUGHPUT: &str = "8 writers commit orders, each with an event, until every event's effect \
    is committed exactly once; acemq uses an outbox, a default relay and a quorum queue, while \
    River needs no broker";
const LATENCY: &str = "as `peers/exactly-once/throughput`, with one writer at 200 orders a second; \
    the time from the order's insert to the effect's insert by PostgreSQL's clock, which includes \
    one commit";

pub(crate) fn all() -> Vec<Row> {
    let among = |contestants: &'static [Contestant]| {
        move |name: &str, about: &str, kind, window| {
            Row::new(name, about, async move |bench| {
                let runners = compete(bench, kind, window, contestants).await?;
                Ok(vec![Finding::Peers(PeerResult::of_all(&runners, bench.messages)?)])
            })
        }
    };
    let [row, effects, matched] = [CONTESTANTS, EXACTLY_ONCE, SAME_WORKERS].map(among);
    vec![
        row("peers/publish/serial", SERIAL, Kind::Publish, 1).messages(200),
        row("peers/publish/pipelined", PIPELINED, Kind::Publish, 1_000).messages(3_000),
        row("peers/consume", CONSUME, Kind::Consume, 200).messages(4_000),
        row("peers/request", REQUEST, Kind::Request, 20).messages(150),
        row("peers/retry", RETRY, Kind::Retry, 200).messages(1_500),
        row("peers/outbox/add", ADD, Kind::Add, 1).rounds(41).messages(300),
        row("peers/outbox/relay", RELAY, Kind::Relay, 1_000).messages(6_000),
        Row::new("peers/exactly-once/throughput", THROUGHPUT, against_river)
            .rounds(12)
            .messages(800),
        effects("peers/exactly-once/latency", LATENCY, Kind::Latency, 1).messages(150),
        matched("peers/exactly-once/distance", THROUGHPUT, Kind::ExactlyOnce, 8)
            .messages(400)
            .at_distance(),
    ]
}

/// Also sets a limit on acemq's throughput over the tuned River's.
async fn against_river(bench: &Bench) -> Result<Vec<Finding>> {
    let runners = compete(bench, Kind::ExactlyOnce, 8, EXACTLY_ONCE).await?;
    let pairs = results::pairs(&runners, RIVER)?;
    let comparison = Comparison::of(Measure::throughput_at_least(0.75), bench.messages, pairs)?;
    let results = PeerResult::of_all(&runners, bench.messages)?;
    Ok(vec![Finding::Peers(results), Finding::Comparison(comparison)])
}

/// Runs every contestant once per round, in rotating order. The first round is a warm-up.
async fn compete(
    bench: &Bench,
    kind: Kind,
    window: u16,
    contestants: &'static [Contestant],
) -> Result<Vec<Runner>> {
    let mut runners: Vec<_> =
        contestants.iter().filter_map(|contestant| Runner::open(contestant, kind)).collect();
    for round in 0..=bench.rounds {
        let mut order: Vec<_> = runners.iter_mut().collect();
        let first = round % order.len();
        order.rotate_left(first);
        // Otherwise each would always inherit the broker's backlog from the same predecessor.
        if round % 2 == 1 {
            order.reverse();
        }
        for runner in order {
            runner.run_round(bench, window).await?;
        }
    }
    Ok(runners)
}
