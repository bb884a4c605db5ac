//! Formats text in aligned columns, without borders.

use std::iter;

use rollcall_proto::control::escape;
use unicode_width::UnicodeWidthStr;

/// The number of spaces between columns.
const GAP: usize = 2;

/// The escaped cells of a row, separated by tabs. A list of a million devices holds little more than its text.
pub(crate) struct Row(Box<str>);

impl Row {
    /// Creates a row, in which an empty cell is shown as `-`.
    pub(crate) fn new(cells: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::with_placeholder(cells, "-")
    }

    fn with_placeholder(cells: impl IntoIterator<Item = impl AsRef<str>>, placeholder: &str) -> Self {
        let mut text = String::new();
        for cell in cells {
            text += &escape(Some(cell.as_ref()).filter(|cell| !cell.is_empty()).unwrap_or(placeholder));
            text.push('\t');
        }
        text.pop();
        Self(text.as_str().into())
    }
}

/// Returns the lines of a table, without trailing spaces. The header is shown in upper case.
pub(crate) fn lines<'a>(
    header: impl IntoIterator<Item = &'a str>,
    rows: Vec<Row>,
) -> impl Iterator<Item = String> {
    let header = Row::with_placeholder(header.into_iter().map(str::to_uppercase), "");
    let mut widths = Vec::new();
    for row in iter::once(&header).chain(&rows) {
        for (column, cell) in row.0.split('\t').enumerate() {
            widths.resize(widths.len().max(column + 1), 0);
            widths[column] = cell.width().max(widths[column]);
        }
    }
    iter::once(header).chain(rows).map(move |row| {
        let mut line = String::new();
        for (cell, width) in row.0.split('\t').zip(&widths) {
            line += cell;
            line.extend(iter::repeat_n(' ', width - cell.width() + GAP));
        }
        line.truncate(line.trim_end().len());
        line
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_by_their_width_on_a_terminal() {
        let rows = [["東京", "a\tb", "x"], ["", "c", ""]].map(Row::new).into();
        let lines: Vec<_> = lines(["id", "note", "last"], rows).collect();
        assert_eq!(lines, ["ID    NOTE  LAST", "東京  a\\tb  x", "-     c     -"]);
    }
}
