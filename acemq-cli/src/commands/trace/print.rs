//! Prints a story.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;

use super::story::{Entry, Kind, Story, Tone};
use crate::{
    failure::Result,
    output::{Line, Output, when},
};

/// The length of the longest state.
const STATE_WIDTH: usize = "not handled yet".len();
/// Deeper follow-ups are not indented further.
const MAX_DEPTH: usize = 8;

pub(super) fn print(story: &Story, took: Duration, output: &Output) -> Result {
    let Story { entries, searched, gaps, fixes } = story;
    if output.is_json() {
        entries.iter().try_for_each(|entry| output.object(entry))?;
        return output.object(&json!({
            "kind": "summary",
            "complete": gaps.is_empty(),
            "searched": searched,
            "not_searched": gaps,
            "fixes": fixes,
            "seconds": took.as_secs_f64(),
        }));
    }
    for entry in entries {
        print_entry(entry, output)?;
        output.line("")?;
    }
    output.line(Line::new().strong("Searched"))?;
    searched.iter().try_for_each(|it| output.line(Line::new().text("  ").faint(it)))?;
    if !gaps.is_empty() {
        output.line(Line::new().doubtful("Not searched"))?;
        gaps.iter().try_for_each(|it| output.line(Line::new().text("  ").text(it)))?;
    }
    for fix in fixes {
        output.line("")?;
        output.line(Line::new().good("help: ").text(&fix.advice))?;
        output.line(Line::new().text("  ").strong(&fix.command))?;
    }
    Ok(())
}

fn print_entry(entry: &Entry, output: &Output) -> Result {
    let indent = "    ".repeat(entry.depth.min(MAX_DEPTH));
    let start = |extra: usize| Line::new().text(&indent).text(" ".repeat(extra));
    let label = match entry.kind {
        Kind::Saga => "saga",
        Kind::Message => entry.message_type.as_deref().unwrap_or("message"),
    };
    output.line(start(0).strong(label).text(" ").strong(entry.name()))?;
    let matched = entry.matched.as_ref().map(|it| format!("matches {it}"));
    let cause = entry.unshown_cause().map(|id| format!("caused by {id}"));
    matched.iter().chain(&cause).try_for_each(|it| output.line(start(2).faint(it)))?;
    for step in &entry.steps {
        let state = format!("{:STATE_WIDTH$}  ", step.state);
        let line = match step.tone {
            Tone::Good => start(2).good(state),
            Tone::Pending => start(2).strong(state),
            Tone::Unknown => start(2).doubtful(state),
            Tone::Bad => start(2).bad(state),
        };
        let at = step.at.map(|at| format!("  {}", when(to_millis(at)))).unwrap_or_default();
        output.line(line.text(step.place.name()).faint(at))?;
        step.details.iter().try_for_each(|it| output.line(start(STATE_WIDTH + 4).text(it)))?;
    }
    entry.notes.iter().try_for_each(|it| output.line(start(2).doubtful("note: ").text(it)))
}

fn to_millis(at: SystemTime) -> SystemTime {
    let fraction = at.duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos();
    at - Duration::from_nanos((fraction % 1_000_000).into())
}
