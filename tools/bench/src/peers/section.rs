//! The peers in the report.

use anyhow::Result;

use super::{PeerResult, contestants::CONTESTANTS};
use crate::{
    finding::Finding,
    plot::{self, Group, number},
    report::{Page, Report},
    stats::Estimate,
};

const INTRODUCTION: &str = "Each contestant is a process that runs once per round, on classic \
    queues and with bodies of 256 bytes. `raw` is handwritten lapin and sqlx code that writes \
    acemq's headers. The peers write few or none, so their baseline is `raw without headers`. \
    Ratios compare throughput, and the confidence interval of a median is in brackets. A \
    contestant that lacks a guarantee does less work than the others. `tools/peers/README.md` has \
    the rules, and explains why a library is missing from a row.";
pub(crate) const COLUMNS: &str = "contestant | messages a second | over raw | over acemq | CPU per 1,000 | \
    peak memory | lacks | remark";

pub(crate) fn section(page: &mut Page, report: &Report) -> Result<()> {
    let rows = report.findings(|finding| match finding {
        Finding::Peers(results) => Some(results),
        _ => None,
    });
    if rows.is_empty() {
        return Ok(());
    }
    page.block("## Against peers");
    page.block(INTRODUCTION);
    let all = rows.iter().flat_map(|(_, results)| results.iter());
    let introduced = CONTESTANTS.iter().filter_map(|contestant| {
        let mut own = all.clone().filter(|result| result.name == contestant.name);
        let writes = own.clone().find_map(|result| result.writes.as_deref());
        let PeerResult { name, versions, .. } = own.next()?;
        Some(vec![name.clone(), versions.clone(), writes.unwrap_or("not seen").to_owned()])
    });
    page.table("contestant | versions | properties and `headers` that it writes", introduced);
    for (row, results) in &rows {
        page.block(&format!("### {row}"));
        page.plot(row, bars(row, results)?);
        page.table(COLUMNS, results.iter().map(cells));
        let absent = CONTESTANTS.iter().map(|contestant| contestant.name);
        let absent: Vec<_> =
            absent.filter(|name| results.iter().all(|found| found.name != *name)).collect();
        if !absent.is_empty() {
            page.block(&format!("Without this job: {}.", absent.join(", ")));
        }
    }
    Ok(())
}

pub(crate) fn cells(result: &PeerResult) -> Vec<String> {
    let PeerResult { name, lacks, remark, score, .. } = result;
    let spread = |Estimate { median, low, high, .. }, show: fn(f64) -> String| {
        format!("**{}** ({} to {})", show(median), show(low), show(high))
    };
    let ratio = |estimate| spread(estimate, |ratio| format!("{ratio:.2}"));
    let amount = |value, unit| format!("{} {unit}", number(value));
    let numbers = match score {
        Ok(score) => [
            spread(score.messages_per_second, number),
            ratio(score.over_raw),
            ratio(score.over_acemq),
            amount(score.cpu_ms_per_thousand, "ms"),
            amount(score.peak_megabytes, "MB"),
        ],
        Err(reason) => [&format!("**failed**: {reason}"), "", "", "", ""].map(str::to_owned),
    };
    [name.clone()].into_iter().chain(numbers).chain([lacks.clone(), remark.clone()]).collect()
}

fn bars(row: &str, results: &[PeerResult]) -> Result<String> {
    let label = |PeerResult { name, lacks, score, .. }: &PeerResult| match score {
        Err(_) => format!("{name} (failed)"),
        Ok(_) if lacks.is_empty() => name.clone(),
        Ok(_) => format!("{name} (fewer guarantees)"),
    };
    let labels: Vec<_> = results.iter().map(label).collect();
    let groups = results.iter().zip(&labels).map(|(result, label)| Group {
        label,
        bars: vec![result.score.as_ref().ok().map(|score| score.over_raw.into())],
    });
    let series = ["throughput over raw's (longer is faster)"];
    plot::grouped_bars(row, &series, &groups.collect::<Vec<_>>())
}
