//! The benchmark report, as Markdown and JSON.

mod cells;
mod markdown;
mod origin;

use std::{fmt, fs, path::Path};

use anyhow::{Context as _, Result};
use serde::Serialize;

pub(crate) use self::{cells::number, markdown::Page, origin::Origin};
use crate::{finding::Finding, peers};

/// The results of one run. The text is generated from this alone.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) origin: Origin,
    pub(crate) rows: Vec<Entry>,
}

/// One row's results.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Entry {
    pub(crate) row: String,
    pub(crate) about: String,
    pub(crate) rounds: u16,
    pub(crate) messages: usize,
    /// The row's wall time, including setup and checks.
    pub(crate) seconds: f64,
    pub(crate) findings: Vec<Finding>,
}

impl Report {
    /// Writes the text, and its data as `.json`.
    pub(crate) fn write(&self, file: &Path) -> Result<()> {
        replace(&file.with_extension("json"), &(serde_json::to_string_pretty(self)? + "\n"))?;
        replace(&file.with_extension("md"), &Page::of(self).text)
    }

    /// The findings of one kind, each with the name of its row.
    pub(crate) fn findings<T>(&self, kind: fn(&Finding) -> Option<&T>) -> Vec<(&str, &T)> {
        let of_rows = self.rows.iter().map(|entry| {
            entry.findings.iter().filter_map(kind).map(|found| (entry.row.as_str(), found))
        });
        of_rows.flatten().collect()
    }
}

/// Replaces a file atomically, so that an interrupted run leaves no partial file.
fn replace(file: &Path, text: &str) -> Result<()> {
    let partial = file.with_added_extension("partial");
    file.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(&partial, text))
        .and_then(|()| fs::rename(&partial, file))
        .with_context(|| format!("write {}", file.display()))
}

/// For the terminal.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} ({:.1} s)", self.row, self.seconds)?;
        let mut line = |cells: &[String]| writeln!(f, "    {}", cells.join("; ").replace("**", ""));
        self.findings.iter().try_for_each(|finding| match finding {
            Finding::Comparison(comparison) => line(&cells::comparison(comparison)),
            Finding::Peers(results) => {
                line(&[peers::columns(results).replace(" |", ";")])?;
                results.iter().try_for_each(|it| line(&peers::cells(it)))
            }
            Finding::Figure(figure) => line(&cells::figure(figure)),
            Finding::Failure(reason) => line(&[format!("FAILED: {reason}")]),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{Measure, tests::compared};

    fn entry(row: &str, finding: Finding) -> Entry {
        Entry { row: row.to_owned(), findings: vec![finding], ..Entry::default() }
    }

    fn faster(times: f64) -> Finding {
        Finding::Comparison(compared(Measure::throughput_at_least(0.95), &[(times, 1.0); 6]))
    }

    #[test]
    fn report_replaces_the_last_and_names_its_run() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("report.md");
        fs::write(&file, "an earlier run").unwrap();
        let origin = Origin { command: "./bench --rounds 6".to_owned(), ..Origin::default() };
        Report { origin, rows: vec![entry("a", faster(2.0))] }.write(&file).unwrap();

        let text = fs::read_to_string(file).unwrap();
        for part in ["a | throughput **2.000", "`./bench --rounds 6`"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("an earlier run"), "{text}");
    }

    #[test]
    fn repeated_description_refers_to_its_first_row() {
        let mut report = Report::default();
        for (row, about) in
            [("a", "sends"), ("b", "sends"), ("c", "at 2 ms from the servers: sends")]
        {
            report.rows.push(Entry { about: about.to_owned(), ..entry(row, faster(2.0)) });
        }
        let text = Page::of(&report).text;
        for part in ["| sends |", "| as `a` |", "| at 2 ms from the servers: as `a` |"] {
            assert_eq!(text.matches(part).count(), 1, "{part} in {text}");
        }
    }

    #[test]
    fn failed_row_shows_reason_instead_of_number() {
        let mut report = Report::default();
        report.rows.push(entry("a", Finding::Failure("one | was\nlost".to_owned())));
        let text = Page::of(&report).text;
        assert!(text.contains(r"| a | one \| was lost |"), "{text}");
    }
}
