//! Collects samples, compares them with their goals, and outputs the results as a table or as JSON.

use std::{borrow::Cow, process::ExitCode, time::Instant};

use clap::{Args, ValueEnum};
use rollcall_cluster_tests::build_under_test;
use serde_json::{Value, json};

use crate::{size_table::SizeTable, stats::Spread};

/// Output format of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// A human-readable table.
    Table,
    /// JSON on standard output. Progress still goes to standard error.
    Json,
}

/// Output options shared by the benchmarks.
#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    output: Output,
}

impl ReportOptions {
    /// Starts a report, noting the build under test and the machine's load.
    pub(crate) fn begin(&self, title: &'static str, figures: Vec<Figure>) -> anyhow::Result<Report> {
        let mut report = Report::new(title, figures);
        report.output = self.output;
        report.note(build_under_test()?);
        let cores = std::thread::available_parallelism()?;
        report.note(format!(
            "all processes share {cores} cores; load average at the start: {}",
            load_average()
        ));
        Ok(report)
    }
}

/// The limit that a goal sets on a figure.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

impl Bound {
    fn holds(self, value: f64) -> bool {
        match self {
            Self::AtLeast(bound) => value >= bound,
            Self::AtMost(bound) => value <= bound,
        }
    }

    fn text(self) -> String {
        match self {
            Self::AtLeast(bound) => format!(">= {}", number(bound)),
            Self::AtMost(bound) => format!("<= {}", number(bound)),
        }
    }
}

#[derive(Debug)]
struct Goal {
    /// The figure to divide by, sample by sample, or `None` if the bound applies to the figure
    /// itself.
    against: Option<&'static str>,
    bound: Option<Bound>,
}

/// A quantity that is measured repeatedly, with its samples and goals.
#[derive(Debug)]
pub(crate) struct Figure {
    name: Cow<'static, str>,
    unit: &'static str,
    samples: Vec<f64>,
    goals: Vec<Goal>,
}

impl Figure {
    pub(crate) fn new(name: impl Into<Cow<'static, str>>, unit: &'static str) -> Self {
        Self { name: name.into(), unit, samples: Vec::new(), goals: Vec::new() }
    }

    /// Adds a goal for the ratio of this figure to `other`.
    pub(crate) fn against(mut self, other: &'static str, bound: Bound) -> Self {
        self.goals.push(Goal { against: Some(other), bound: Some(bound) });
        self
    }

    /// Reports the ratio of this figure to `other`, without a goal.
    pub(crate) fn beside(mut self, other: &'static str) -> Self {
        self.goals.push(Goal { against: Some(other), bound: None });
        self
    }

    /// Adds a goal for the figure's absolute value.
    pub(crate) fn goal(mut self, bound: Bound) -> Self {
        self.goals.push(Goal { against: None, bound: Some(bound) });
        self
    }
}

/// All figures of a run.
#[derive(Debug)]
pub(crate) struct Report {
    title: &'static str,
    started: Instant,
    notes: Vec<String>,
    figures: Vec<Figure>,
    tables: Vec<SizeTable>,
    missing: Vec<String>,
    output: Output,
}

impl Report {
    fn new(title: &'static str, figures: Vec<Figure>) -> Self {
        let (started, output) = (Instant::now(), Output::Table);
        let (notes, tables, missing) = Default::default();
        Self { title, started, notes, figures, tables, missing, output }
    }

    /// Adds a note about the whole run, and prints it as progress.
    pub(crate) fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        self.progress(&note);
        self.notes.push(note);
    }

    /// Records that `what` could not be measured, which makes the run fail.
    pub(crate) fn not_run(&mut self, what: &str, why: &str) {
        let line = format!("{what}: NOT RUN: {why}");
        self.progress(&line);
        self.missing.push(line);
    }

    /// Adds a sample to the figure `name`.
    pub(crate) fn add(&mut self, name: &str, sample: f64) {
        let Some(figure) = self.figures.iter_mut().find(|figure| figure.name == name) else {
            return self.note(format!("{name} was measured, but is not a declared figure: {sample}"));
        };
        figure.samples.push(sample);
        let line = format!("{name} {}: {} {}", ordinal(figure.samples.len()), number(sample), figure.unit);
        self.progress(&line);
    }

    /// Starts a new table of figures by size.
    pub(crate) fn table(&mut self, table: SizeTable) {
        self.tables.push(table);
    }

    /// Adds a row to the most recent table, and prints it as progress.
    pub(crate) fn row(&mut self, size: u64, work: f64, values: Vec<f64>) {
        if let Some(table) = self.tables.last_mut() {
            let line = table.add(size, work, values);
            self.progress(&line);
        }
    }

    /// Returns the median of the samples of `name` so far.
    pub(crate) fn median(&self, name: &str) -> Option<f64> {
        Spread::of(&self.samples(name)).map(|spread| spread.median)
    }

    /// Prints the report. Returns a failure exit code if anything could not be measured.
    pub(crate) fn finish(&mut self) -> ExitCode {
        self.note(format!("load average of the machine at the end: {}", load_average()));
        match self.output {
            Output::Table => self.print_table(),
            Output::Json => println!("{:#}", self.json()),
        }
        if self.missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn progress(&self, line: &str) {
        eprintln!("[{:4.0} s] {line}", self.started.elapsed().as_secs_f64());
    }

    fn samples(&self, name: &str) -> Vec<f64> {
        let found = self.figures.iter().find(|figure| figure.name == name);
        found.map(|figure| figure.samples.clone()).unwrap_or_default()
    }

    /// Computes ratios sample by sample, so that both sides of each ratio come from the same round.
    fn ratio(&self, figure: &Figure, against: &str) -> Option<Spread> {
        let other = self.samples(against);
        let ratios: Vec<f64> = figure.samples.iter().zip(other).map(|(mine, theirs)| mine / theirs).collect();
        Spread::of(&ratios)
    }

    fn print_table(&self) {
        println!("\n{}", self.title);
        self.notes.iter().for_each(|note| println!("  {note}"));
        self.tables.iter().for_each(|table| println!("\n{}", table.markdown()));
        if !self.figures.is_empty() {
            self.print_figures();
        }
        self.missing.iter().for_each(|missing| println!("{missing}"));
    }

    fn print_figures(&self) {
        println!("\n{:<46} {:>12}   {:<27} unit", "figure", "median", "least .. most");
        for figure in &self.figures {
            match Spread::of(&figure.samples) {
                Some(spread) => println!(
                    "{:<46} {:>12}   {:<27} {}",
                    figure.name,
                    number(spread.median),
                    range(spread),
                    figure.unit
                ),
                None => println!("{:<46} {:>12}", figure.name, "NOT RUN"),
            }
            figure.goals.iter().for_each(|goal| self.print_goal(figure, goal));
        }
    }

    fn print_goal(&self, figure: &Figure, goal: &Goal) {
        let Some((spread, verdict)) = self.check(figure, goal) else { return };
        let bound = goal.bound.map(|bound| format!("goal {}: {verdict}", bound.text())).unwrap_or_default();
        match goal.against {
            Some(other) => {
                let label = format!("    / {other}");
                println!("{label:<46} {:>12}   {:<27} {bound}", number(spread.median), range(spread));
            }
            None => println!("{:<46} {:>12}   {:<27} {bound}", "", "", ""),
        }
    }

    fn check(&self, figure: &Figure, goal: &Goal) -> Option<(Spread, &'static str)> {
        let spread = match goal.against {
            Some(other) => self.ratio(figure, other)?,
            None => Spread::of(&figure.samples)?,
        };
        let verdict = match goal.bound {
            None => "",
            Some(bound) if bound.holds(spread.median) => "reached",
            Some(_) => "MISSED",
        };
        Some((spread, verdict))
    }

    fn json(&self) -> Value {
        let goal = |figure: &Figure, goal: &Goal| {
            let checked = self.check(figure, goal);
            json!({
                "against": goal.against,
                "bound": goal.bound.map(Bound::text),
                "median": checked.map(|(spread, _)| spread.median),
                "reached": checked.filter(|_| goal.bound.is_some()).map(|(_, verdict)| verdict == "reached"),
            })
        };
        let figure = |figure: &Figure| {
            json!({
                "name": figure.name,
                "unit": figure.unit,
                "median": Spread::of(&figure.samples).map(|spread| spread.median),
                "samples": figure.samples,
                "goals": figure.goals.iter().map(|one| goal(figure, one)).collect::<Vec<_>>(),
            })
        };
        json!({
            "title": self.title,
            "notes": self.notes,
            "figures": self.figures.iter().map(figure).collect::<Vec<_>>(),
            "tables": self.tables.iter().map(SizeTable::json).collect::<Vec<_>>(),
            "not_run": self.missing,
        })
    }
}

/// Returns the machine's load average. Figures from a busy machine are less reliable.
fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_whitespace().take(3).collect::<Vec<_>>().join(" ")
}

fn ordinal(count: usize) -> String {
    format!("#{count}")
}

fn range(spread: Spread) -> String {
    format!("{} .. {}", number(spread.least), number(spread.most))
}

/// Formats `value` with a precision that suits its magnitude.
pub(crate) fn number(value: f64) -> String {
    let digits = match value.abs() {
        size if size >= 1_000.0 => return grouped(value.round() as i64),
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        _ => 2,
    };
    format!("{value:.digits$}")
}

/// Formats `value` with thousands separators.
pub(crate) fn grouped(value: i64) -> String {
    let (rest, last) = (value / 1_000, value % 1_000);
    if rest == 0 { last.to_string() } else { format!("{},{:03}", grouped(rest), last.abs()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_rounded_to_significant_digits() {
        let shown: Vec<_> = [0.6789, 12.34, 456.7, 1234.5, 1_234_567.0].map(number).to_vec();
        assert_eq!(shown, ["0.68", "12.3", "457", "1,235", "1,234,567"]);
    }

    #[test]
    fn ratio_is_computed_per_sample_pair() {
        let figures = vec![Figure::new("a", "/s").against("b", Bound::AtLeast(2.0)), Figure::new("b", "/s")];
        let mut report = Report::new("test", figures);
        for (a, b) in [(2.0, 1.0), (40.0, 20.0), (6.0, 2.0)] {
            report.add("a", a);
            report.add("b", b);
        }
        let spread = report.ratio(&report.figures[0], "b");
        assert_eq!(spread, Some(Spread { least: 2.0, median: 2.0, most: 3.0 }));
    }
}
