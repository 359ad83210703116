//! A line of styled text.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};

use super::escape;

/// Its text is escaped, so only our own styles reach the terminal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Line(Vec<(Style, String)>);

impl Line {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Appends plain text.
    #[must_use]
    pub(crate) fn text(self, text: impl AsRef<str>) -> Self {
        self.styled(Style::new(), text)
    }

    /// Appends emphasized text.
    #[must_use]
    pub(crate) fn strong(self, text: impl AsRef<str>) -> Self {
        self.styled(Style::new().bold(), text)
    }

    /// Appends dimmed text.
    #[must_use]
    pub(crate) fn faint(self, text: impl AsRef<str>) -> Self {
        self.styled(Style::new().dimmed(), text)
    }

    #[must_use]
    pub(crate) fn good(self, text: impl AsRef<str>) -> Self {
        self.styled(AnsiColor::Green.on_default(), text)
    }

    #[must_use]
    pub(crate) fn doubtful(self, text: impl AsRef<str>) -> Self {
        self.styled(AnsiColor::Yellow.on_default(), text)
    }

    #[must_use]
    pub(crate) fn bad(self, text: impl AsRef<str>) -> Self {
        self.styled(AnsiColor::Red.on_default().bold(), text)
    }

    fn styled(mut self, style: Style, text: impl AsRef<str>) -> Self {
        self.0.push((style, escape::one_line(text.as_ref()).into_owned()));
        self
    }

    pub(super) fn render(&self, colours: bool) -> String {
        let mut line = String::new();
        for (style, text) in &self.0 {
            if colours {
                _ = write!(line, "{style}{text}{style:#}");
            } else {
                line.push_str(text);
            }
        }
        line
    }
}

impl<T: AsRef<str>> From<T> for Line {
    fn from(text: T) -> Self {
        Self::new().text(text)
    }
}
