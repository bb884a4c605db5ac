//! The section of `bench/results.md` that `torture` writes. It shows failed and inconclusive runs too.

use std::{fmt::Write, time::Duration};

use anyhow::{Context, ensure};

use super::{
    Provenance, RowStats, RunStats,
    provenance::{check_facts, check_origin},
};
use crate::scenarios::{SCENARIOS, Scenario};

/// The section's heading.
pub const HEADING: &str = "Torture";
/// The facts of the section beside where its figures come from.
const FACTS: [&str; 4] = ["- seeds: ", "- length: ", "- runs: ", "- verdict: "];
/// The columns of its table.
const COLUMNS: &str = "| row | event | runs | valid | wanted | inconclusive | failed | harness | measured (n, p50, p99, max) | target |";

/// The table: runs, violations, measured times and targets of each row.
pub fn table(run_stats: &RunStats, rows: &[&Scenario]) -> String {
    let mut text = format!("{COLUMNS}\n|---|---|---|---|---|---|---|---|---|---|\n");
    for row in rows {
        let row_stats = run_stats.row_stats(row.number);
        let measured = match &row_stats.not_run {
            Some(why) => format!("NOT RUN: {why}"),
            None => measured(&row_stats),
        };
        let target = target(row, &row_stats);
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {measured} | {target} |",
            row.number,
            row.event,
            row_stats.runs,
            row_stats.valid,
            row.valid_runs_wanted,
            row_stats.inconclusive,
            row_stats.failed,
            row_stats.broken
        );
    }
    text
}

/// The last column: whether the valid runs of a row met its targets.
fn target(row: &Scenario, row_stats: &RowStats) -> String {
    let missed = row_stats.missed(row);
    match row.targets {
        _ if !missed.is_empty() => format!("MISSED: {}", missed.join("; ")),
        _ if row_stats.failed > 0 => "BROKEN".to_owned(),
        _ if row_stats.valid == 0 => "not measured".to_owned(),
        [] => "no violation".to_owned(),
        targets => {
            let all: Vec<_> = targets.iter().map(ToString::to_string).collect();
            format!("met: {}", all.join("; "))
        }
    }
}

fn measured(row_stats: &RowStats) -> String {
    let counts = row_stats.counts().map(|(name, counted, of)| format!("{name}: {counted} of {of}"));
    row_stats.spreads().into_iter().map(spread).chain(counts).collect::<Vec<_>>().join("; ")
}

fn spread((name, n, p50, p99, most): (&str, usize, Duration, Option<Duration>, Duration)) -> String {
    let p99 = p99.map_or_else(|| "-".to_owned(), |p99| format!("{p99:.1?}"));
    format!("{name}: {n}, {p50:.1?}, {p99}, {most:.1?}")
}

/// The section.
pub fn section(run_stats: &RunStats, rows: &[&Scenario], from: &Provenance, took: Duration) -> String {
    let runs: u32 = rows.iter().map(|row| run_stats.row_stats(row.number).runs).sum();
    let most = rows.iter().map(|row| run_stats.row_stats(row.number).runs).max().unwrap_or_default();
    let last = from.seed + u64::from(most.saturating_sub(1));
    let facts = [
        format!("{} to {last}, each row from the first on", from.seed),
        format!("{:.1} minutes", took.as_secs_f64() / 60.0),
        runs.to_string(),
        verdict(run_stats, rows),
    ];
    let mut text = format!(
        "What three nodes, their callers and devices go through under each fault of the failure matrix \
         ([what the columns mean](../README.md#a-run-of-a-scenario)).\n\n{}",
        from.lines()
    );
    for (fact, value) in FACTS.iter().zip(facts) {
        let _ = writeln!(text, "{fact}{value}");
    }
    let _ = writeln!(text, "\n{}", table(run_stats, rows));
    for row in rows {
        let row_stats = run_stats.row_stats(row.number);
        for words in row_stats.wrongs.iter().chain(&row_stats.doubts) {
            let _ = writeln!(text, "- row {}: {words}", row.number);
        }
    }
    text
}

/// The result of all runs in one line: success, or what is missing.
pub fn verdict(run_stats: &RunStats, rows: &[&Scenario]) -> String {
    let wrong = rows.iter().filter_map(|row| {
        let row_stats = run_stats.row_stats(row.number);
        let of = |count: u32, what: &str| (count > 0).then(|| format!("{what} {count} times"));
        let lacking = (row_stats.valid < row.valid_runs_wanted)
            .then(|| format!("{} of {} valid runs", row_stats.valid, row.valid_runs_wanted));
        let missed = row_stats.missed(row).into_iter().map(|target| format!("missed {target}"));
        let all: Vec<_> = [lacking, of(row_stats.failed, "failed"), of(row_stats.broken, "not played")]
            .into_iter()
            .flatten()
            .chain(missed)
            .collect();
        (!all.is_empty()).then(|| format!("row {}: {}", row.number, all.join(", ")))
    });
    match wrong.collect::<Vec<_>>() {
        wrong if wrong.is_empty() => {
            "every fault took effect as often as required, no invariant broke, every target was met"
                .to_owned()
        }
        wrong => wrong.join("; "),
    }
}

/// Checks that a section is complete, and comes from a release build of a clean tree.
pub fn check_section(text: &str) -> anyhow::Result<()> {
    check_origin(text)?;
    check_facts(text, &FACTS)?;
    ensure!(text.lines().any(|said| said == COLUMNS), "the table is missing");
    let has = |row: &Scenario| {
        let begin = format!("| {} | {} |", row.number, row.event);
        text.lines().any(|line| line.starts_with(&begin))
    };
    // Rows that are newer than the measurement are not in it.
    let measured = SCENARIOS.iter().rposition(&has).context("the table has no rows")?;
    for row in &SCENARIOS[..measured] {
        ensure!(has(row), "row {} is missing", row.number);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        invariants::Violation,
        results::{
            current_section,
            provenance::{ORIGIN, testing::provenance},
        },
        scenarios::{RunReport, Validity, scenario},
    };

    fn written(from: &Provenance) -> String {
        section(&RunStats::default(), &SCENARIOS.iter().collect::<Vec<_>>(), from, Duration::from_secs(60))
    }

    #[test]
    fn a_written_section_is_accepted() -> anyhow::Result<()> {
        check_section(&written(&provenance()))
    }

    #[test]
    fn each_row_needs_as_many_valid_runs_as_the_matrix_wants() {
        let wanted = |row: &Scenario| match row.number {
            2 => 100,
            10..=13 => 5,
            _ => 20,
        };
        let fewer = SCENARIOS.iter().filter(|row| row.valid_runs_wanted < wanted(row));
        let fewer: Vec<_> = fewer.map(|row| row.number).collect();
        assert!(fewer.is_empty(), "{fewer:?}");
    }

    #[test]
    fn a_section_without_one_of_its_facts_is_rejected() {
        let whole = written(&provenance());
        for fact in ORIGIN.iter().chain(&FACTS) {
            let without: Vec<_> = whole.lines().filter(|line| !line.starts_with(*fact)).collect();
            assert!(check_section(&without.join("\n")).is_err(), "{fact}");
        }
        assert!(check_section(&whole.replace(&"ab".repeat(32), "ab")).is_err());
        assert!(check_section(&whole.replace(&"cd".repeat(32), "cd")).is_err());
        assert!(check_section(&whole.replace("- profile: release", "- profile: debug")).is_err());
        assert!(check_section("# Results\n\nAll well.\n").is_err());
    }

    #[test]
    fn a_section_that_leaves_a_row_out_is_rejected() {
        let whole = written(&provenance());
        for row in &SCENARIOS[..SCENARIOS.len() - 1] {
            let begin = format!("| {} |", row.number);
            let without: Vec<_> = whole.lines().filter(|line| !line.starts_with(&begin)).collect();
            assert!(check_section(&without.join("\n")).is_err(), "row {}", row.number);
        }
    }

    #[test]
    fn a_run_that_shows_too_little_says_so() -> anyhow::Result<()> {
        let (mut run_stats, rows) = (RunStats::default(), [scenario(11)?]);
        assert_eq!(verdict(&run_stats, &rows), "row 11: 0 of 5 valid runs");
        let took = |seconds| {
            RunReport::new(Validity::Valid, Vec::new()).measured("ready", [Duration::from_secs(seconds)])
        };
        (0..5).for_each(|seed| run_stats.add(rows[0], seed, &took(1)));
        assert!(verdict(&run_stats, &rows).starts_with("every fault took effect"));
        run_stats.add(rows[0], 5, &took(60));
        assert!(verdict(&run_stats, &rows).contains("missed ready"), "{}", verdict(&run_stats, &rows));
        Ok(())
    }

    #[test]
    fn the_table_claims_nothing_that_was_not_measured() -> anyhow::Result<()> {
        let says = |row: &Scenario, outcomes: &[RunReport]| {
            let mut run_stats = RunStats::default();
            outcomes.iter().for_each(|outcome| run_stats.add(row, 1, outcome));
            target(row, &run_stats.row_stats(row.number))
        };
        let (with_target, without) = (scenario(11)?, scenario(1)?);
        let valid = || RunReport::new(Validity::Valid, Vec::new());
        let inconclusive = RunReport::new(Validity::Inconclusive("no".into()), Vec::new());
        let broken = RunReport::new(Validity::Valid, vec![Violation::of("no_call_fails", "one did")]);
        for row in [with_target, without] {
            assert_eq!(says(row, &[]), "not measured");
            assert_eq!(says(row, std::slice::from_ref(&inconclusive)), "not measured");
        }
        assert_eq!(says(with_target, &[valid()]), "MISSED: ready: never measured");
        let ready = valid().measured("ready", [Duration::from_secs(1)]);
        assert_eq!(says(with_target, &[ready]), "met: ready at most 10s");
        assert_eq!(says(without, &[valid()]), "no violation");
        assert_eq!(says(without, &[valid(), broken]), "BROKEN");
        Ok(())
    }

    #[test]
    fn a_section_of_a_changed_tree_is_rejected() {
        assert!(check_section(&written(&Provenance { clean: false, ..provenance() })).is_err());
    }

    #[test]
    fn the_current_figures_come_from_torture() -> anyhow::Result<()> {
        current_section(HEADING)?.map_or(Ok(()), |text| check_section(&text))
    }
}
