//! The peers in the report.

use std::collections::HashSet;

use super::{
    PeerResult,
    contestants::{CONTESTANTS, RAW},
};
use crate::{
    finding::Finding,
    report::{Page, Report, number},
    stats::Estimate,
};

const INTRODUCTION: &str = "Each contestant is a process that runs once per round, with bodies of \
    256 bytes. The `peers/exactly-once/` rows compare acemq on a quorum queue with River, a job \
    queue in PostgreSQL that needs no broker. The other rows use classic queues. There, `raw` is \
    handwritten lapin and sqlx code that writes acemq's headers. The peers write few or none, so \
    their baseline is `raw without headers`. Ratios compare throughput, and the confidence \
    interval of a median is in brackets. A contestant that lacks a guarantee does less work than \
    the others. `tools/peers/README.md` has the rules, and explains why a library is missing from \
    a row.";
const COLUMNS: &str = "contestant | messages a second | over raw | over acemq | CPU per 1,000 | \
    peak memory | lacks | remark";
const LATENCY_COLUMNS: &str =
    "contestant | p50 | p99 | CPU per 1,000 | peak memory | lacks | remark";

pub(crate) fn section(page: &mut Page, report: &Report) {
    let rows = report.findings(|finding| match finding {
        Finding::Peers(results) => Some(results),
        _ => None,
    });
    if rows.is_empty() {
        return;
    }
    page.block("## Against peers");
    page.block(INTRODUCTION);
    let all = rows.iter().flat_map(|(_, results)| results.iter());
    let mut seen = HashSet::new();
    let introduced = all.clone().filter(|result| seen.insert(&result.name)).map(|first| {
        let mut own = all.clone().filter(|result| result.name == first.name);
        let writes = own.find_map(|result| result.writes.as_deref()).unwrap_or("not sampled");
        vec![first.name.clone(), first.versions.clone(), writes.to_owned()]
    });
    page.table("contestant | versions | properties and `headers` that it writes", introduced);
    for (row, results) in &rows {
        page.block(&format!("### {row}"));
        page.table(columns(results), results.iter().map(cells));
        let absent = CONTESTANTS.iter().map(|contestant| contestant.name);
        let absent: Vec<_> = absent.filter(|name| !includes(results, name)).collect();
        // The libraries for RabbitMQ compete only in the rows that have raw.
        if includes(results, RAW) && !absent.is_empty() {
            page.block(&format!("Without this job: {}.", absent.join(", ")));
        }
    }
}

fn includes(results: &[PeerResult], name: &str) -> bool {
    results.iter().any(|result| result.name == name)
}

fn has_latency(results: &[PeerResult]) -> bool {
    results.iter().flat_map(|result| &result.score).any(|score| score.latency.is_some())
}

pub(crate) fn columns(results: &[PeerResult]) -> &'static str {
    if has_latency(results) { LATENCY_COLUMNS } else { COLUMNS }
}

pub(crate) fn cells(result: &PeerResult) -> Vec<String> {
    let PeerResult { name, lacks, remark, score, .. } = result;
    let score = match score {
        Ok(score) => score,
        Err(reason) => return vec![name.clone(), format!("**failed**: {reason}")],
    };
    let spread = |Estimate { median, low, high, .. }, show: fn(f64) -> String| {
        format!("**{}** ({} to {})", show(median), show(low), show(high))
    };
    let ratio = |estimate| spread(estimate, |ratio| format!("{ratio:.2}"));
    let mut cells = vec![name.clone()];
    match score.latency {
        Some(quantiles) => cells.extend(quantiles.map(|quantile| spread(quantile, number) + " ms")),
        None => cells.extend([
            spread(score.messages_per_second, number),
            score.over_raw.map(ratio).unwrap_or_default(),
            ratio(score.over_acemq),
        ]),
    }
    cells.extend([
        format!("{} ms", number(score.cpu_ms_per_thousand)),
        format!("{} MB", number(score.peak_megabytes)),
        lacks.clone(),
        remark.clone(),
    ]);
    cells
}
