//! The benchmark report, as Markdown and JSON.

mod cells;
mod markdown;
mod origin;

use std::{fmt, fs, path::Path};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};

pub(crate) use self::{cells::number, markdown::Page, origin::Origin};
use crate::{finding::Finding, peers};

/// The latest result of every row. The text is generated from this alone.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Report {
    rows: Vec<Entry>,
}

/// One row's results.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Entry {
    pub(crate) row: String,
    pub(crate) about: String,
    pub(crate) rounds: u16,
    pub(crate) messages: usize,
    /// The row's wall time, including setup and checks.
    pub(crate) seconds: f64,
    pub(crate) origin: Origin,
    pub(crate) findings: Vec<Finding>,
}

impl Report {
    /// Reads the data of the report at `file`. Empty if there is no such report.
    pub(crate) fn read(file: &Path) -> Result<Self> {
        let file = file.with_extension("json");
        let context = || format!("read {}", file.display());
        if !file.try_exists().with_context(context)? {
            // The data is not in git. Without it, an update would drop the page's other rows.
            ensure!(
                !file.with_extension("md").exists(),
                "cannot update the report: {} is missing; run ./bench once without --update",
                file.display()
            );
            return Ok(Self::default());
        }
        serde_json::from_slice(&fs::read(&file).with_context(context)?).with_context(context)
    }

    /// Adds or replaces a row, and drops rows that are no longer in `order`.
    pub(crate) fn put(&mut self, entry: Entry, order: &[&str]) {
        let place = |entry: &Entry| order.iter().position(|&name| name == entry.row);
        self.rows.retain(|kept| kept.row != entry.row && place(kept).is_some());
        self.rows.push(entry);
        self.rows.sort_by_key(place);
    }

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
            Finding::Growth(growth) => {
                growth.points.iter().try_for_each(|it| line(&cells::point(it)))
            }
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

    fn entry(row: &str, command: &str, finding: Finding) -> Entry {
        let origin = Origin { command: command.to_owned(), ..Origin::default() };
        Entry { row: row.to_owned(), origin, findings: vec![finding], ..Entry::default() }
    }

    fn faster(times: f64) -> Finding {
        Finding::Comparison(compared(Measure::throughput_at_least(0.95), &[(times, 1.0); 6]))
    }

    #[test]
    fn report_update_requires_json_data() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("report.md");
        fs::write(&file, "results").unwrap();
        let error = Report::read(&file).map(drop).unwrap_err().to_string();
        assert!(error.contains("report.json is missing"), "{error}");
    }

    #[test]
    fn update_replaces_rows_and_keeps_other_origins() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("report.md");
        let (mut report, order) = (Report::read(&file).unwrap(), ["a", "b", "gone"]);
        for row in order {
            report.put(entry(row, "whole", faster(2.0)), &order);
        }
        report.write(&file).unwrap();

        let mut report = Report::read(&file).unwrap();
        report.put(entry("a", "update", faster(3.0)), &["a", "b"]);
        report.write(&file).unwrap();

        let rows: Vec<_> = report.rows.iter().map(|it| (&*it.row, &*it.origin.command)).collect();
        assert_eq!(rows, [("a", "update"), ("b", "whole")]);
        let text = fs::read_to_string(file).unwrap();
        for part in ["a | throughput **3.000", "b | throughput **2.000", "`update`", "`whole`"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

    #[test]
    fn repeated_description_refers_to_its_first_row() {
        let mut report = Report::default();
        for (row, about) in
            [("a", "sends"), ("b", "sends"), ("c", "at 2 ms from the servers: sends")]
        {
            let entry = Entry { about: about.to_owned(), ..entry(row, "", faster(2.0)) };
            report.put(entry, &["a", "b", "c"]);
        }
        let text = Page::of(&report).text;
        for part in ["| sends |", "| as `a` |", "| at 2 ms from the servers: as `a` |"] {
            assert_eq!(text.matches(part).count(), 1, "{part} in {text}");
        }
    }

    #[test]
    fn failed_row_shows_reason_instead_of_number() {
        let mut report = Report::default();
        report.put(entry("a", "", faster(2.0)), &["a"]);
        report.put(entry("a", "", Finding::Failure("one | was\nlost".to_owned())), &["a"]);
        let text = Page::of(&report).text;
        assert!(text.contains(r"| a | one \| was lost |") && !text.contains("2.000"), "{text}");
    }
}
