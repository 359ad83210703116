//! The commands that complete an incomplete trace.

use super::{
    question::{MAX_LIMIT, Question},
    sources::Sources,
    story::{Fix, Gap, Remedy},
};
use crate::output::{escape::quoted, timestamp};

/// One trace with the flags that close its gaps, and then the searches that only other commands do.
/// `named` are the queues to which the trace was limited.
pub(super) fn fixes(
    gaps: &[Gap],
    question: &Question,
    sources: &Sources,
    named: &[&str],
) -> Vec<Fix> {
    let mut advice = Vec::new();
    let mut flags = Vec::<Vec<String>>::new();
    let mut searches = Vec::new();
    let ends = gaps.iter().filter_map(|gap| match gap.remedy {
        Remedy::Until(end) => Some(end),
        _ => None,
    });
    let until = ends.max().map(timestamp).unwrap_or_default();
    let limit = MAX_LIMIT.to_string();
    for gap in gaps {
        let (step, words): (_, &[&str]) = match &gap.remedy {
            Remedy::None => continue,
            Remedy::Search(search) => {
                searches.push(search.clone());
                continue;
            }
            Remedy::Repeat => ("resolve what kept it from searching", &[]),
            Remedy::Broker => ("name the broker", &["--url", "…"]),
            Remedy::Database => ("name each service's database", &["--database", "…"]),
            Remedy::Management => (
                "name a reachable management API (or pass --queue and --delay)",
                &["--management", "…"],
            ),
            Remedy::Queue(queue) => ("add the other queues", &["--queue", queue]),
            Remedy::ReadQuorum => (
                "read the quorum queues too (that can reorder their dead letters)",
                &["--read-quorum"],
            ),
            Remedy::Limit if question.limit < MAX_LIMIT => {
                ("raise the limit", &["--limit", &limit])
            }
            Remedy::Limit => ("search shorter periods", &["--since", "…", "--until", "…"]),
            Remedy::Until(_) => ("search the earlier records", &["--until", &until]),
        };
        let words = Vec::from_iter(words.iter().map(|word| quoted(word).into_owned()));
        if !advice.contains(&step) {
            advice.push(step);
        }
        if !words.is_empty() && !flags.contains(&words) {
            flags.push(words);
        }
    }
    if advice.is_empty() {
        return searches;
    }
    let mut words = question.command_line.clone().unwrap_or_else(|| line(question, sources, named));
    if gaps.iter().any(|gap| matches!(gap.remedy, Remedy::Broker | Remedy::Management)) {
        words.retain(|word| word != "--no-management");
    }
    flags.retain(|flag| !words.windows(flag.len()).any(|given| given == flag));
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.splice(end..end, flags.concat());
    let trace = Fix {
        advice: format!("to complete the trace, {}", advice.join(", and ")),
        command: format!("acemq {}", words.join(" ")),
    };
    [trace].into_iter().chain(searches).collect()
}

/// The arguments with which the CLI asks what the console was asked.
fn line(question: &Question, sources: &Sources, named: &[&str]) -> Vec<String> {
    let mut words = vec!["trace".to_owned()];
    if question.has_period {
        let window = question.window();
        words.extend(["--since".to_owned(), timestamp(window.since)]);
        words.extend(
            window.until.into_iter().flat_map(|end| ["--until".to_owned(), timestamp(end)]),
        );
    }
    let mut flags = sources.trace_flags();
    flags.extend(named.iter().flat_map(|queue| ["--queue", queue]));
    flags.extend(question.is_loose.then_some("--loose"));
    flags.extend(["--", question.term.typed()]);
    words.extend(flags.into_iter().map(|word| quoted(word).into_owned()));
    words
}
