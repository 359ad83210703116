//! All that a command prints: data on standard output, everything else on standard error.
//!
//! Nothing that came from a message, a name or a database reaches a terminal unescaped.

mod body;
pub(crate) mod escape;
mod line;
mod message;
mod progress;
mod table;
mod when;

use std::{
    env,
    io::{self, IsTerminal as _, Write as _},
};

use anstream::{AutoStream, ColorChoice};
use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::failure::{Failure, Result};

pub(crate) use self::{
    body::{Body, size},
    line::Line,
    message::{MessageView, header_value},
    progress::Progress,
    table::Table,
    when::{elapsed, timestamp, timestamp_in_seconds, when},
};

/// The minimum width of a readable table.
const MIN_WIDTH: usize = 20;

// The global output flags.
#[derive(Args, Debug)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputArguments {
    /// Print results and errors as JSON, one object per line
    #[arg(long, global = true)]
    json: bool,
    /// Print only data and errors
    #[arg(long, short, global = true)]
    quiet: bool,
    /// When to use colours [env: NO_COLOR]
    #[arg(long, global = true, value_enum, value_name = "WHEN", default_value_t = Colours::Auto)]
    color: Colours,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Colours {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    Always,
    Never,
}

/// The format and capabilities of standard output and standard error.
#[derive(Clone, Debug)]
pub(crate) struct Output {
    json: bool,
    quiet: bool,
    terminal: bool,
    colours: bool,
    error_terminal: bool,
    error_colours: bool,
    width: Option<usize>,
}

impl Output {
    pub(crate) fn new(arguments: &OutputArguments) -> Self {
        let terminal = io::stdout().is_terminal();
        let error_terminal = io::stderr().is_terminal();
        let coloured = |detected: ColorChoice| match arguments.color {
            Colours::Always => true,
            Colours::Never => false,
            Colours::Auto => detected != ColorChoice::Never,
        };
        // COLUMNS overrides the terminal's width, as in other programs.
        let columns = env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
        let measured = || {
            let (width, _) = terminal_size::terminal_size_of(io::stdout())?;
            Some(usize::from(width.0))
        };
        Self {
            json: arguments.json,
            quiet: arguments.quiet,
            terminal,
            colours: coloured(AutoStream::choice(&io::stdout())),
            error_terminal,
            error_colours: coloured(AutoStream::choice(&io::stderr())),
            width: columns.or_else(measured).map(|width: usize| width.max(MIN_WIDTH)),
        }
    }

    /// JSON output, for errors in the arguments themselves.
    pub(crate) fn json_only() -> Self {
        Self::new(&OutputArguments { json: true, quiet: false, color: Colours::Never })
    }

    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    /// The number of columns, unless the output is redirected.
    pub(crate) fn width(&self) -> Option<usize> {
        self.width
    }

    /// Prints a line of text.
    pub(crate) fn line(&self, line: impl Into<Line>) -> Result {
        self.write(line.into().render(self.colours).as_bytes(), true)
    }

    /// Prints text of several lines, escaped but for its line breaks.
    pub(crate) fn lines(&self, text: &str) -> Result {
        self.write(escape::lines(text).as_bytes(), !text.ends_with('\n'))
    }

    /// Prints the start of a body. A hex dump fits the terminal.
    pub(crate) fn body(&self, body: &Body<'_>) -> Result {
        self.lines(&body.within(self.width).shown())
    }

    /// Prints a table, or the note `if_empty` if it has no rows.
    pub(crate) fn table(&self, table: &Table, if_empty: &str) -> Result {
        if table.is_empty() {
            self.note(if_empty);
            return Ok(());
        }
        self.write(table.render(self.width).as_bytes(), true)
    }

    /// Prints one thing, as a line for each field that is not empty.
    pub(crate) fn fields<const N: usize>(&self, fields: [(&'static str, String); N]) -> Result {
        self.write(Table::fields(fields).render(self.width).as_bytes(), true)
    }

    /// Prints an object as a line of JSON.
    pub(crate) fn object(&self, value: &impl Serialize) -> Result {
        let text = serde_json::to_string(value).map_err(io::Error::from)?;
        self.write(escape::json(&text).as_bytes(), true)
    }

    /// Prints bytes as they are, or escaped where they would reach a terminal.
    pub(crate) fn bytes(&self, bytes: &[u8], line_break: bool) -> Result {
        if self.terminal {
            return self.lines(&String::from_utf8_lossy(bytes));
        }
        self.write(bytes, line_break)
    }

    /// Prints a note on standard error, except with --json or --quiet.
    pub(crate) fn note(&self, line: impl Into<Line>) {
        if !self.quiet && !self.json {
            self.eprint(&line.into());
        }
    }

    /// Prints a warning on standard error, except with --quiet.
    pub(crate) fn warn(&self, text: impl AsRef<str>) {
        match (self.quiet, self.json) {
            (true, _) => {}
            (_, true) => self.eprint_json(&serde_json::json!({ "warning": text.as_ref() })),
            _ => self.eprint(&Line::new().doubtful("warning: ").text(text)),
        }
    }

    /// Prints a failure on standard error.
    pub(crate) fn failure(&self, failure: &Failure) {
        if failure.is_silent() {
            return;
        }
        if self.json {
            return self.eprint_json(&serde_json::json!({ "error": {
                "exit_code": failure.exit().code(),
                "kind": failure.exit().name(),
                "message": failure.text(),
                "causes": failure.causes(),
                "help": failure.advice(),
            }}));
        }
        self.eprint(&Line::new().bad("error: ").text(failure.text()));
        for cause in failure.causes() {
            self.eprint(&Line::new().faint("  because ").text(cause));
        }
        if let Some(help) = failure.advice() {
            self.eprint(&Line::new().good("  help: ").text(help));
        }
    }

    /// Starts a progress bar.
    pub(crate) fn progress(&self, total: Option<u64>, what: &'static str) -> Progress {
        Progress::new(self.error_terminal && !self.quiet && !self.json, total, what)
    }

    /// Prints a line on standard error, ignoring a closed pipe.
    pub(crate) fn eprint(&self, line: &Line) {
        writeln!(io::stderr(), "{}", line.render(self.error_colours)).ok();
    }

    pub(crate) fn eprint_json(&self, value: &serde_json::Value) {
        writeln!(io::stderr(), "{}", escape::json(&value.to_string())).ok();
    }

    fn write(&self, bytes: &[u8], line_break: bool) -> Result {
        let mut stdout = io::stdout().lock();
        stdout.write_all(bytes)?;
        if line_break {
            stdout.write_all(b"\n")?;
        }
        // Flush each line, because the reader of a pipe may be waiting for it.
        stdout.flush().map_err(Failure::from)
    }
}

/// `1 record`, `2 records`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
