//! The results of checks, and their output.
//!
//! Suggested commands are quoted for a POSIX shell. They have `…` in place of a URL, and of a name
//! with backticks, backslashes or control characters.

use std::borrow::Cow;

use serde::Serialize;

use crate::{
    exit::Exit,
    failure::{Failure, Result},
    output::{Line, Output, Table, escape::quoted},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    /// Work is stuck, or a check failed.
    Problem,
    /// It may be deliberate or temporary.
    Warning,
    /// It could not be checked.
    Unknown,
    Ok,
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) status: Status,
    pub(crate) check: &'static str,
    /// The queue, table, saga or node.
    pub(super) subject: Option<String>,
    /// Of messages, records or instances.
    pub(super) count: Option<u64>,
    pub(crate) message: String,
    pub(crate) advice: Option<String>,
    /// For a POSIX shell, in the order in which they are run.
    pub(crate) commands: Vec<String>,
    /// The exit code, if the check itself failed.
    #[serde(skip)]
    pub(super) exit: Option<Exit>,
}

impl Status {
    pub(super) fn of(self, check: &'static str, message: impl Into<String>) -> Finding {
        Finding {
            status: self,
            check,
            subject: None,
            count: None,
            message: message.into(),
            advice: None,
            commands: Vec::new(),
            exit: None,
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Problem => "PROBLEM",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Ok => "ok",
        }
    }
}

impl Finding {
    pub(crate) fn failed(check: &'static str, failure: impl Into<Failure>) -> Self {
        let failure = failure.into();
        // Other commands' advice refers to `acemq doctor`.
        let advice = failure.advice().and_then(|advice| advice.split("; `acemq doctor`").next());
        Self { exit: Some(failure.exit()), ..Status::Problem.of(check, failure.text()) }
            .advise(advice.unwrap_or("check the URL and the server log"))
    }

    pub(super) fn about(mut self, subject: &str) -> Self {
        self.subject = Some(subject.to_owned());
        self
    }

    pub(super) fn count(mut self, count: u64) -> Self {
        self.count = Some(count);
        self
    }

    pub(super) fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice = Some(advice.into());
        self
    }

    /// Adds `--config` to the suggested commands, since the file may name other servers.
    pub(crate) fn use_config(&mut self, file: &str) {
        let start = format!("acemq --config {}", quoted(file));
        for command in self.commands.iter_mut().filter(|command| command.starts_with("acemq ")) {
            *command = command.replacen("acemq", &start, 1);
        }
    }

    /// Adds a suggested command. Arguments are quoted, because queue names are untrusted.
    pub(super) fn command(mut self, start: &str, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|word| quoted(word));
        let words: Vec<_> = [Cow::from(start)].into_iter().chain(arguments).collect();
        self.commands.push(words.join(" "));
        self
    }
}

/// The first few names, and the number of the others.
pub(super) fn some_of(names: &[&str]) -> String {
    const SHOWN: usize = 5;
    match names.split_at(names.len().min(SHOWN)) {
        (shown, []) => shown.join(", "),
        (shown, rest) => format!("{} and {} more", shown.join(", "), rest.len()),
    }
}

/// Prints the findings as a table, then the advice, most urgent first. Advice is not wrapped, so
/// that commands can be copied.
pub(super) fn print(findings: &[Finding], output: &Output) -> Result {
    if output.is_json() {
        return findings.iter().try_for_each(|finding| output.object(finding));
    }
    let mut table = Table::new(["status", "check", "finding"]);
    for finding in findings {
        table.row([finding.status.label(), finding.check, &finding.message].map(str::to_owned));
    }
    output.table(&table, "")?;
    let mut by_urgency = Vec::from_iter(findings);
    by_urgency.sort_by_key(|finding| finding.status);
    // Findings with the same subject and advice share one paragraph.
    let mut paragraphs = Vec::<(_, Status, Vec<&String>)>::new();
    for finding in by_urgency {
        let Some(advice) = &finding.advice else { continue };
        let heading = (finding.subject.as_deref().unwrap_or(finding.check), advice);
        match paragraphs.iter_mut().find(|(known, ..)| *known == heading) {
            Some((.., commands)) => {
                let new =
                    Vec::from_iter(finding.commands.iter().filter(|it| !commands.contains(it)));
                commands.extend(new);
            }
            None => paragraphs.push((heading, finding.status, finding.commands.iter().collect())),
        }
    }
    if !paragraphs.is_empty() {
        output.line("")?;
    }
    for ((about, advice), status, commands) in paragraphs {
        let line = match status {
            Status::Problem => Line::new().bad(about),
            _ => Line::new().doubtful(about),
        };
        output.line(line.text(": ").text(advice))?;
        for command in commands {
            output.line(Line::new().text("  ").strong(command))?;
        }
    }
    Ok(())
}
