//! Prints a story.

use std::time::Duration;

use serde_json::json;
use unicode_width::UnicodeWidthStr as _;

use super::{
    rows::{Row, Timeline, timelines},
    story::{Place, Story, Tone},
};
use crate::{
    failure::Result,
    output::{Line, Output, counted, timestamp_in_seconds},
    store::age,
};

const TIME_WIDTH: usize = "00:00:00".len();
/// The width to which redirected output is laid out.
const DEFAULT_WIDTH: usize = 120;

pub(super) fn print(story: &Story, took: Duration, show_searched: bool, output: &Output) -> Result {
    if output.is_json() {
        story.entries.iter().try_for_each(|entry| output.object(entry))?;
        return output.object(&json!({
            "kind": "summary",
            "headline": story.headline,
            "complete": story.gaps.is_empty(),
            "looser_matches": story.looser,
            "searched": story.searched,
            "not_searched": Vec::from_iter(story.gaps.iter().map(ToString::to_string)),
            "fixes": story.fixes,
            "seconds": took.as_secs_f64(),
        }));
    }
    output.line(toned(Line::new(), story.tone, &story.headline))?;
    let timelines = Vec::from_iter(timelines(&story.entries));
    let states =
        timelines.iter().flat_map(|timeline| &timeline.rows).map(|row| row.state.as_str().len());
    let state_width = states.max().unwrap_or_default();
    let mut printer = Printer { output, state_width, date: String::new(), matched: String::new() };
    timelines.iter().try_for_each(|timeline| printer.timeline(timeline))?;
    let footer = footer(story, show_searched);
    if !footer.is_empty() {
        output.line("")?;
    }
    footer.into_iter().try_for_each(|line| output.line(line))
}

fn footer(story: &Story, show_searched: bool) -> Vec<Line> {
    let mut lines = Vec::new();
    if story.looser > 0 {
        let looser = counted(story.looser, "looser result");
        lines.push(Line::new().faint(format!("{looser} not shown; add --loose")));
    }
    if story.is_by_id {
        let hint = "found by id; add --since 24h to search published records for it as text too";
        lines.push(Line::new().faint(hint));
    }
    if show_searched || story.entries.is_empty() {
        lines.push(Line::new().strong("Searched"));
        lines.extend(story.searched.iter().map(|source| Line::new().text("  ").faint(source)));
    }
    for gap in &story.gaps {
        lines.push(Line::new().doubtful("incomplete: ").text(gap.to_string()));
    }
    for fix in &story.fixes {
        lines.push(Line::new().good("help: ").text(&fix.advice));
        lines.push(Line::new().text("  ").strong(&fix.command));
    }
    lines
}

struct Printer<'a> {
    output: &'a Output,
    state_width: usize,
    /// The date of the last row. Rows have only the time of day.
    date: String,
    /// The last match, which is not repeated.
    matched: String,
}

impl Printer<'_> {
    fn timeline(&mut self, timeline: &Timeline<'_>) -> Result {
        self.output.line("")?;
        // The rows show an id anyway.
        let matched = timeline.matched.filter(|found| !found.is_id());
        if let Some(matched) = matched.map(ToString::to_string).filter(|text| *text != self.matched)
        {
            self.output.line(Line::new().faint(format!("matches {matched}")))?;
            self.matched = matched;
        }
        timeline.rows.iter().try_for_each(|row| self.row(row))
    }

    fn row(&mut self, row: &Row<'_>) -> Result {
        let stamp = row.at.map(timestamp_in_seconds).unwrap_or_default();
        let (date, time) = stamp.trim_end_matches('Z').split_once('T').unwrap_or_default();
        if let Some(at) = row.at.filter(|_| date != self.date) {
            let age =
                if at.elapsed().is_ok() { format!(", {} ago", age(at)) } else { String::new() };
            self.output.line(Line::new().faint(format!("{date} UTC{age}")))?;
            date.clone_into(&mut self.date);
        }
        let state = format!("{:1$}  ", row.state, self.state_width);
        let indent = "  ".repeat(row.depth);
        let (name, rest) = subject(row);
        let margin = TIME_WIDTH + 2 + state.len() + indent.len();
        let line = toned(Line::new().faint(format!("{time:TIME_WIDTH$}  ")), row.tone, &state);
        let line = line.text(indent);
        let line = if row.entry.is_some() { line.strong(&name) } else { line.text(&name) };
        let line = line.faint(&rest);
        let details = row.details.join("; ");
        let width = margin + name.width() + rest.width() + 2 + details.width();
        if details.is_empty() {
            self.output.line(line)
        } else if width <= self.output.width().unwrap_or(DEFAULT_WIDTH) {
            self.output.line(line.text(": ").text(details))
        } else {
            self.output.line(line)?;
            let below = |detail| Line::new().text(" ".repeat(margin + 2)).text(detail);
            row.details.iter().try_for_each(|detail| self.output.line(below(detail)))
        }
    }
}

/// What a row is about, and the less important rest.
fn subject(row: &Row<'_>) -> (String, String) {
    let Some(entry) = row.entry else {
        return (row.place.map(Place::name).unwrap_or_default(), String::new());
    };
    let mut rest = format!(" {}", entry.name());
    rest.extend(row.database().map(|database| format!(" in {database}")));
    rest.extend(entry.unshown_cause().map(|cause| format!(", caused by {cause}")));
    (entry.label().to_owned(), rest)
}

fn toned(line: Line, tone: Tone, text: &str) -> Line {
    match tone {
        Tone::Good => line.good(text),
        Tone::Gone => line.text(text),
        Tone::Pending => line.strong(text),
        Tone::Unknown => line.doubtful(text),
        Tone::Bad => line.bad(text),
    }
}
