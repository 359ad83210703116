//! The report as a page.

use super::{Entry, Origin, Report, cells, number};
use crate::{
    distance,
    finding::{Finding, Verdict},
    peers,
};

const MEDIANS: &str = "messages | CPU per 1,000";

/// A page of Markdown.
pub(crate) struct Page {
    pub(super) text: String,
}

impl Page {
    pub(super) fn of(report: &Report) -> Self {
        let mut page = Self { text: "# Benchmark report\n".to_owned() };
        summary(&mut page, report);
        failures(&mut page, report);
        comparisons(&mut page, report);
        peers::section(&mut page, report);
        figures(&mut page, report);
        descriptions(&mut page, report);
        page
    }

    /// Adds a heading or a paragraph.
    pub(crate) fn block(&mut self, text: &str) {
        self.text.extend(["\n", text, "\n"]);
    }

    /// The names of the columns have `|` between them.
    pub(crate) fn table(&mut self, columns: &str, rows: impl IntoIterator<Item = Vec<String>>) {
        self.block(&format!("| {columns} |\n|{}", "---|".repeat(columns.split('|').count())));
        for cells in rows {
            for cell in cells {
                self.text.extend(["| ", &cell.replace('|', r"\|").replace('\n', " "), " "]);
            }
            self.text.push_str("|\n");
        }
    }
}

fn summary(page: &mut Page, report: &Report) {
    let Origin { command, commit, at, machine, servers } = &report.origin;
    page.block(&format!(
        "Written by one run of `{command}`, at commit {commit}, starting at {at}. It ran on {machine}, \
         beside {servers}. [README.md](README.md) explains the results, and [the last section](#rows) \
         describes each row."
    ));
    let verdicts = report.findings(Finding::verdict);
    let counts = [Verdict::Kept, Verdict::Unclear, Verdict::Broken].map(|verdict| {
        let rows = verdicts.iter().filter(|(_, found)| **found == verdict);
        let rows: Vec<_> = rows.map(|&(row, _)| row).collect();
        let count = format!("**{} {verdict}**", rows.len());
        let named = |same: &[&str]| match same.len() {
            1 => same[0].to_owned(),
            limits => format!("{limits} of {}", same[0]),
        };
        let rows: Vec<_> = rows.chunk_by(PartialEq::eq).map(named).collect();
        match verdict == Verdict::Kept || rows.is_empty() {
            true => count,
            false => format!("{count} ({})", rows.join(", ")),
        }
    });
    let reasons = "See [how the limits are set](../../tools/bench/README.md#method).";
    page.block(&format!("Limits: {}. {reasons}", counts.join(", ")));
}

fn failures(page: &mut Page, report: &Report) {
    let found = report.findings(|finding| match finding {
        Finding::Failure(reason) => Some(reason),
        _ => None,
    });
    if !found.is_empty() {
        page.block("## Rows that failed");
        page.table("row | reason", found.iter().map(|&(row, why)| named(row, vec![why.clone()])));
    }
}

fn comparisons(page: &mut Page, report: &Report) {
    let found = report.findings(|finding| match finding {
        Finding::Comparison(comparison) => Some(comparison),
        _ => None,
    });
    if found.is_empty() {
        return;
    }
    page.block("## Against the reference");
    page.block(
        "A ratio is acemq's over the reference's. Where a cell has two numbers, they are \
         acemq's / the reference's.",
    );
    let rows = found.iter().map(|(row, found)| named(row, cells::comparison(found)));
    page.table(&format!("row | ratio | limit | {MEDIANS}"), rows);
}

fn figures(page: &mut Page, report: &Report) {
    let found = report.findings(|finding| match finding {
        Finding::Figure(figure) => Some(figure),
        _ => None,
    });
    if !found.is_empty() {
        page.block("## Against fixed limits");
        let rows = found.iter().map(|(row, found)| named(row, cells::figure(found)));
        page.table("row | figure | value | limit", rows);
    }
}

fn descriptions(page: &mut Page, report: &Report) {
    page.block("## Rows");
    let rows = report.rows.iter().map(|entry| {
        vec![
            entry.row.clone(),
            entry.rounds.to_string(),
            number(entry.messages as f64),
            format!("{:.1}", entry.seconds),
            description(report, entry),
        ]
    });
    page.table("row | rounds | messages | seconds | description", rows);
}

/// Refers to the first row with the same workload, instead of repeating its description.
fn description(report: &Report, entry: &Entry) -> String {
    let distant = entry.about.split_once(distance::ABOUT);
    let workload = distant.map_or(&*entry.about, |(_, workload)| workload);
    match report.rows.iter().find(|other| other.about == workload) {
        Some(first) if first.row != entry.row => {
            entry.about.replace(workload, &format!("as `{}`", first.row))
        }
        _ => entry.about.clone(),
    }
}

fn named(row: &str, mut cells: Vec<String>) -> Vec<String> {
    cells.insert(0, row.to_owned());
    cells
}
