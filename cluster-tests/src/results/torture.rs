//! The report that `torture` prints.

use std::{fmt::Write, time::Duration};

use super::{RunStats, ScenarioStats};
use crate::scenarios::Scenario;

/// The table's header row.
const COLUMNS: &str = "| row | event | runs | valid | wanted | inconclusive | failed | harness | measured (n, p50, p99, max) | target |";

/// Renders the table of each scenario's runs, violations, timings and targets, followed by its first
/// failed and inconclusive runs.
pub fn table(run_stats: &RunStats, scenarios: &[&Scenario]) -> String {
    let mut text = format!("{COLUMNS}\n|---|---|---|---|---|---|---|---|---|---|\n");
    for scenario in scenarios {
        let scenario_stats = run_stats.scenario_stats(scenario.number);
        let measured = match &scenario_stats.not_run {
            Some(why) => format!("NOT RUN: {why}"),
            None => measured(&scenario_stats),
        };
        let target = target(scenario, &scenario_stats);
        let _ = writeln!(
            text,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {measured} | {target} |",
            scenario.number,
            scenario.event,
            scenario_stats.runs,
            scenario_stats.valid,
            scenario.valid_runs_wanted,
            scenario_stats.inconclusive,
            scenario_stats.failed,
            scenario_stats.broken
        );
    }
    for scenario in scenarios {
        let scenario_stats = run_stats.scenario_stats(scenario.number);
        for message in scenario_stats.wrongs.iter().chain(&scenario_stats.doubts) {
            let _ = writeln!(text, "- scenario {}: {message}", scenario.number);
        }
    }
    text
}

/// Renders the last column, which states whether the valid runs met the scenario's targets.
fn target(scenario: &Scenario, scenario_stats: &ScenarioStats) -> String {
    let missed = scenario_stats.missed(scenario);
    match scenario.targets {
        _ if !missed.is_empty() => format!("MISSED: {}", missed.join("; ")),
        _ if scenario_stats.failed > 0 => "BROKEN".to_owned(),
        _ if scenario_stats.valid == 0 => "not measured".to_owned(),
        [] => "no violation".to_owned(),
        targets => {
            let all: Vec<_> = targets.iter().map(ToString::to_string).collect();
            format!("met: {}", all.join("; "))
        }
    }
}

fn measured(scenario_stats: &ScenarioStats) -> String {
    let counts = scenario_stats.counts().map(|(name, counted, of)| format!("{name}: {counted} of {of}"));
    scenario_stats.spreads().into_iter().map(spread).chain(counts).collect::<Vec<_>>().join("; ")
}

fn spread((name, n, p50, p99, most): (&str, usize, Duration, Option<Duration>, Duration)) -> String {
    let p99 = p99.map_or_else(|| "-".to_owned(), |p99| format!("{p99:.1?}"));
    format!("{name}: {n}, {p50:.1?}, {p99}, {most:.1?}")
}

/// Summarizes all runs in one line, listing any failures and missing runs.
pub fn verdict(run_stats: &RunStats, scenarios: &[&Scenario]) -> String {
    let wrong = scenarios.iter().filter_map(|scenario| {
        let scenario_stats = run_stats.scenario_stats(scenario.number);
        let of = |count: u32, what: &str| (count > 0).then(|| format!("{what} {count} times"));
        let lacking = (scenario_stats.valid < scenario.valid_runs_wanted)
            .then(|| format!("{} of {} valid runs", scenario_stats.valid, scenario.valid_runs_wanted));
        let missed = scenario_stats.missed(scenario).into_iter().map(|target| format!("missed {target}"));
        let all: Vec<_> =
            [lacking, of(scenario_stats.failed, "failed"), of(scenario_stats.broken, "harness failed")]
                .into_iter()
                .flatten()
                .chain(missed)
                .collect();
        (!all.is_empty()).then(|| format!("scenario {}: {}", scenario.number, all.join(", ")))
    });
    match wrong.collect::<Vec<_>>() {
        wrong if wrong.is_empty() => {
            "every fault took effect as often as required, no invariant broke, every target was met"
                .to_owned()
        }
        wrong => wrong.join("; "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        invariants::Violation,
        scenarios::{RunReport, SCENARIOS, Validity, scenario},
    };

    #[test]
    fn each_scenario_requires_minimum_number_of_valid_runs() {
        let wanted = |scenario: &Scenario| match scenario.number {
            2 => 100,
            10..=13 => 5,
            _ => 20,
        };
        let fewer = SCENARIOS.iter().filter(|scenario| scenario.valid_runs_wanted < wanted(scenario));
        let fewer: Vec<_> = fewer.map(|scenario| scenario.number).collect();
        assert!(fewer.is_empty(), "{fewer:?}");
    }

    #[test]
    fn verdict_reports_too_few_runs_and_missed_targets() -> anyhow::Result<()> {
        let (mut run_stats, scenarios) = (RunStats::default(), [scenario(11)?]);
        assert_eq!(verdict(&run_stats, &scenarios), "scenario 11: 0 of 5 valid runs");
        let took = |seconds| {
            RunReport::new(Validity::Valid, Vec::new()).measured("ready", [Duration::from_secs(seconds)])
        };
        (0..5).for_each(|seed| run_stats.add(scenarios[0], seed, &took(1)));
        assert!(verdict(&run_stats, &scenarios).starts_with("every fault took effect"));
        run_stats.add(scenarios[0], 5, &took(60));
        assert!(
            verdict(&run_stats, &scenarios).contains("missed ready"),
            "{}",
            verdict(&run_stats, &scenarios)
        );
        Ok(())
    }

    #[test]
    fn table_reports_only_measured_results() -> anyhow::Result<()> {
        let target_column = |scenario: &Scenario, outcomes: &[RunReport]| {
            let mut run_stats = RunStats::default();
            outcomes.iter().for_each(|outcome| run_stats.add(scenario, 1, outcome));
            target(scenario, &run_stats.scenario_stats(scenario.number))
        };
        let (with_target, without) = (scenario(11)?, scenario(1)?);
        let valid = || RunReport::new(Validity::Valid, Vec::new());
        let inconclusive = RunReport::new(Validity::Inconclusive("no".into()), Vec::new());
        let broken = RunReport::new(Validity::Valid, vec![Violation::of("no_call_fails", "a call failed")]);
        for scenario in [with_target, without] {
            assert_eq!(target_column(scenario, &[]), "not measured");
            assert_eq!(target_column(scenario, std::slice::from_ref(&inconclusive)), "not measured");
        }
        assert_eq!(target_column(with_target, &[valid()]), "MISSED: ready: never measured");
        let ready = valid().measured("ready", [Duration::from_secs(1)]);
        assert_eq!(target_column(with_target, &[ready]), "met: ready at most 10s");
        assert_eq!(target_column(without, &[valid()]), "no violation");
        assert_eq!(target_column(without, &[valid(), broken]), "BROKEN");
        Ok(())
    }
}
