//! Tables that fit the terminal.

use std::iter::{once, repeat_n};

use comfy_table::{CellAlignment, ColumnConstraint, ContentArrangement, presets};
use unicode_width::UnicodeWidthStr as _;

use super::escape;

/// Between two columns.
const GAP: usize = 2;
/// A table is not squeezed into columns narrower than this on average: it becomes a list.
const MIN_WIDTH: usize = 14;

/// Rows under headings.
///
/// In a pipe, each row is one line. On a terminal, cells wrap, and a table that would be too narrow
/// becomes a list.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    headings: Vec<&'static str>,
    /// The right-aligned columns.
    numbers: Vec<usize>,
    rows: Vec<Vec<String>>,
    form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Plain,
    /// The first column is not wrapped.
    Keyed,
    /// A list, however much room there is.
    Fields,
}

impl Table {
    pub(crate) fn new<const N: usize>(headings: [&'static str; N]) -> Self {
        Self {
            headings: headings.to_vec(),
            numbers: Vec::new(),
            rows: Vec::new(),
            form: Form::Plain,
        }
    }

    /// One thing, as a line for each field. Empty fields are left out.
    pub(crate) fn fields<const N: usize>(fields: [(&'static str, String); N]) -> Self {
        let (headings, row) = fields
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| (*name, escape::one_line(value).into_owned()))
            .unzip();
        Self { headings, numbers: Vec::new(), rows: vec![row], form: Form::Fields }
    }

    /// Keeps the cells of the first column on one line: ids, which people copy.
    #[must_use]
    pub(crate) fn keyed(mut self) -> Self {
        self.form = Form::Keyed;
        self
    }

    /// Which columns hold numbers, counted from 0.
    #[must_use]
    pub(crate) fn numbers(mut self, columns: &[usize]) -> Self {
        self.numbers = columns.to_vec();
        self
    }

    /// Adds a row, of as many cells as there are headings.
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(N, self.headings.len(), "a cell for each heading");
        self.rows.push(cells.iter().map(|cell| escape::one_line(cell).into_owned()).collect());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn render(&self, width: Option<usize>) -> String {
        let columns = self.headings.len();
        let natural: usize = (0..columns).map(|column| self.width_of(column) + GAP).sum();
        let least = match self.form {
            Form::Plain => columns * MIN_WIDTH,
            Form::Keyed => self.width_of(0) + GAP + (columns - 1) * MIN_WIDTH,
            Form::Fields => return self.as_list(width.unwrap_or(usize::MAX)),
        };
        match width {
            Some(width) if natural > width + GAP && least > width => self.as_list(width),
            Some(width) => self.as_table(width),
            None => self.as_lines(),
        }
    }

    fn width_of(&self, column: usize) -> usize {
        let cells = self.rows.iter().map(|row| row[column].width());
        cells.chain([self.headings[column].width()]).max().unwrap_or_default()
    }

    /// One line for each row. A pipe may take very many, and the layout engine is slow for those.
    fn as_lines(&self) -> String {
        let widths = Vec::from_iter((0..self.headings.len()).map(|column| self.width_of(column)));
        let headings = Vec::from_iter(self.headings.iter().map(|&heading| heading.to_owned()));
        let mut text = String::new();
        for row in once(&headings).chain(&self.rows) {
            for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
                let spare = width - cell.width();
                let before = if self.numbers.contains(&column) { spare } else { 0 };
                text.extend(repeat_n(' ', before));
                text.push_str(cell);
                text.extend(repeat_n(' ', spare - before + GAP));
            }
            text.push('\n');
        }
        trimmed(&text)
    }

    fn as_table(&self, width: usize) -> String {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING).set_header(&self.headings).add_rows(&self.rows);
        table.set_content_arrangement(ContentArrangement::Dynamic);
        table.set_width(width.try_into().unwrap_or(u16::MAX));
        for (index, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, GAP as u16));
            if index == 0 && self.form == Form::Keyed {
                column.set_constraint(ColumnConstraint::ContentWidth);
            }
            if self.numbers.contains(&index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        trimmed(&table.to_string())
    }

    /// A block of lines for each row: `heading  cell`.
    fn as_list(&self, width: usize) -> String {
        let mut blocks = Vec::with_capacity(self.rows.len());
        for row in &self.rows {
            let mut table = comfy_table::Table::new();
            table
                .load_style(presets::NOTHING)
                .set_content_arrangement(ContentArrangement::Dynamic)
                .set_width(width.try_into().unwrap_or(u16::MAX))
                .add_rows(
                    self.headings.iter().zip(row).map(|(heading, cell)| [*heading, cell.as_str()]),
                );
            for column in table.column_iter_mut() {
                column.set_padding((0, GAP as u16));
            }
            blocks.push(trimmed(&table.to_string()));
        }
        blocks.join("\n\n")
    }
}

/// Without the blanks at the end of lines.
fn trimmed(table: &str) -> String {
    let lines: Vec<&str> = table.lines().map(str::trim_end).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use unicode_width::UnicodeWidthStr as _;

    use super::Table;

    fn table() -> Table {
        let mut table = Table::new(["queue", "messages", "reason"]).numbers(&[1]);
        table.row(["orders 漢字.dlq".to_owned(), "12".to_owned(), "no such customer".to_owned()]);
        table.row([
            "a\x1b[31m".to_owned(),
            "3".to_owned(),
            "the card was refused\nby the bank".to_owned(),
        ]);
        table
    }

    #[test]
    fn unbounded_table_has_one_line_per_row() {
        assert_eq!(
            table().render(None),
            "queue            messages  reason\n\
             orders 漢字.dlq        12  no such customer\n\
             a\\x1b[31m               3  the card was refused\\nby the bank"
        );
    }

    #[test]
    fn unbounded_table_equals_table_on_wide_terminal() {
        let mut table = table();
        table.row([String::new(), "1234567890".to_owned(), String::new()]);
        table.row([" e\u{301} 👍".to_owned(), String::new(), "last ".to_owned()]);
        assert_eq!(table.render(None), table.render(Some(1_000)));
    }

    #[test]
    fn table_lines_fit_terminal_width() {
        for width in [20, 40, 50, 60, 80, 200] {
            let text = table().render(Some(width));
            for line in text.lines() {
                assert!(line.width() <= width, "{width}: {line:?} in\n{text}");
            }
            // In the narrowest a word is broken where it has to be.
            for word in ["refused", "customer", "12"] {
                assert!(width < 40 || text.contains(word), "{width}: {word} is missing in\n{text}");
            }
        }
    }
}
