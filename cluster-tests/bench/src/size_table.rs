//! A table of measurements with one row per size, which highlights figures that grow faster than
//! the workload.

use std::fmt::Write;

use serde_json::{Value, json};

use crate::report::{grouped, number};

/// A figure is highlighted if its growth is at least this multiple of the expected growth. Smaller
/// factors can be noise from other load.
const TOO_FAST: f64 = 1.5;
/// The characters of a sparkline, from lowest to highest.
const STEPS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// How a figure is expected to scale with the workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Follows {
    /// The figure may grow in proportion to the workload.
    Work,
    /// The figure should stay constant.
    Nothing,
    /// The figure is a rate, which should not fall.
    Rate,
}

/// A figure that is measured at every size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Column {
    pub(crate) name: &'static str,
    pub(crate) unit: &'static str,
    pub(crate) follows: Follows,
}

#[derive(Debug)]
struct Row {
    size: u64,
    /// The size of the workload, relative to other rows.
    work: f64,
    values: Vec<f64>,
}

/// Measurements at increasing sizes.
#[derive(Debug)]
pub(crate) struct SizeTable {
    /// The dimension that varies, such as "devices".
    counted: &'static str,
    columns: &'static [Column],
    rows: Vec<Row>,
}

impl SizeTable {
    pub(crate) fn new(counted: &'static str, columns: &'static [Column]) -> Self {
        Self { counted, columns, rows: Vec::new() }
    }

    /// Adds a row with one value per column, and returns a one-line summary of it.
    pub(crate) fn add(&mut self, size: u64, work: f64, values: Vec<f64>) -> String {
        let figures = self.columns.iter().zip(&values);
        let figures: Vec<_> = figures
            .map(|(column, value)| format!("{} {} {}", column.name, number(*value), column.unit))
            .collect();
        self.rows.push(Row { size, work, values });
        format!("{} {}: {}", grouped(size as i64), self.counted, figures.join(", "))
    }

    /// Returns the figure's growth since the previous row, divided by its expected growth.
    fn growth(&self, row: usize, column: usize) -> Option<f64> {
        let (before, now) = (self.rows.get(row.checked_sub(1)?)?, self.rows.get(row)?);
        let grown = now.values.get(column)? / before.values.get(column)?;
        Some(match self.columns.get(column)?.follows {
            Follows::Work => grown / (now.work / before.work),
            Follows::Nothing => grown,
            Follows::Rate => 1.0 / grown,
        })
    }

    /// Renders a column's cost as a logarithmic sparkline. The highest step corresponds to the
    /// growth of the workload, or to tenfold growth if that is larger.
    fn curve(&self, column: usize) -> String {
        let is_rate = self.columns.get(column).is_some_and(|column| column.follows == Follows::Rate);
        let cost = |row: &Row| {
            let value = row.values.get(column).copied().unwrap_or(f64::NAN);
            if is_rate { 1.0 / value } else { value }
        };
        let range = |of: &dyn Fn(&Row) -> f64| {
            let least = self.rows.iter().map(of).fold(f64::INFINITY, f64::min);
            (least, self.rows.iter().map(of).fold(0.0, f64::max) / least)
        };
        let ((least, _), (_, work)) = (range(&cost), range(&|row: &Row| row.work));
        let height = |row: &Row| (cost(row) / least).ln() / work.max(10.0).ln();
        let step = |row: &Row| (height(row) * (STEPS.len() - 1) as f64).round() as usize;
        self.rows.iter().filter_map(|row| STEPS.get(step(row).min(STEPS.len() - 1))).collect()
    }

    /// Renders the table as Markdown.
    pub(crate) fn markdown(&self) -> String {
        let heads = self.columns.iter().map(|column| format!(" {}, {} |", column.name, column.unit));
        let mut text = format!("| {} |{}\n", self.counted, heads.collect::<String>());
        let _ = writeln!(text, "|{}", "---|".repeat(self.columns.len() + 1));
        for (at, row) in self.rows.iter().enumerate() {
            let cell = |(column, value): (usize, &f64)| match self.growth(at, column) {
                None => format!(" {} |", number(*value)),
                Some(growth) if growth < TOO_FAST => format!(" {} ({growth:.2}) |", number(*value)),
                Some(growth) => format!(" {} (**{growth:.2}**) |", number(*value)),
            };
            let cells: String = row.values.iter().enumerate().map(cell).collect();
            let _ = writeln!(text, "| {} |{cells}", grouped(row.size as i64));
        }
        let curves = (0..self.columns.len()).map(|column| format!(" {} |", self.curve(column)));
        let _ = writeln!(text, "| curve |{}", curves.collect::<String>());
        text
    }

    /// Renders the table as JSON.
    pub(crate) fn json(&self) -> Value {
        let value = |at: usize, column: usize, value: f64| {
            let Column { name, unit, .. } = self.columns[column];
            json!({ "name": name, "unit": unit, "value": value, "growth": self.growth(at, column) })
        };
        let row = |(at, row): (usize, &Row)| {
            let values = row.values.iter().enumerate();
            let values: Vec<_> = values.map(|(column, figure)| value(at, column, *figure)).collect();
            json!({ "size": row.size, "figures": values })
        };
        json!({ "counted": self.counted, "rows": self.rows.iter().enumerate().map(row).collect::<Vec<_>>() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[
        Column { name: "restart", unit: "s", follows: Follows::Work },
        Column { name: "call", unit: "µs", follows: Follows::Nothing },
        Column { name: "attaches", unit: "/s", follows: Follows::Rate },
    ];

    #[test]
    fn table_highlights_figures_growing_faster_than_workload() {
        let mut table = SizeTable::new("devices", COLUMNS);
        let summary = table.add(1_000, 1_000.0, vec![1.0, 500.0, 4_000.0]);
        assert_eq!(summary, "1,000 devices: restart 1.00 s, call 500 µs, attaches 4,000 /s");
        table.add(10_000, 10_000.0, vec![5.0, 550.0, 4_000.0]);
        table.add(100_000, 100_000.0, vec![100.0, 550.0, 1_000.0]);
        let text = table.markdown();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "| devices | restart, s | call, µs | attaches, /s |");
        assert_eq!(lines[1], "|---|---|---|---|");
        assert_eq!(lines[2], "| 1,000 | 1.00 | 500 | 4,000 |");
        assert_eq!(lines[3], "| 10,000 | 5.00 (0.50) | 550 (1.10) | 4,000 (1.00) |");
        assert_eq!(lines[4], "| 100,000 | 100 (**2.00**) | 550 (1.00) | 1,000 (**4.00**) |");
        assert_eq!(lines[5], "| curve | ▁▃█ | ▁▁▁ | ▁▁▃ |");
        assert_eq!(table.json()["rows"][2]["figures"][0]["growth"], 2.0);
    }

    #[test]
    fn single_row_shows_no_growth() {
        let mut table = SizeTable::new("nodes", COLUMNS);
        table.add(3, 1.0, vec![1.0, 0.0, 4_000.0]);
        assert!(table.markdown().contains("| 3 | 1.00 | 0.00 | 4,000 |\n| curve | ▁ | ▁ | ▁ |"));
    }
}
