//! Chooses the next scenario for `torture`: one that lacks valid runs and is expected to finish in
//! time.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use super::Scenario;
use crate::{results::RunStats, testbed::Environment};

/// The number of rounds over which the required runs are spread. Within a round, scenarios are
/// grouped by environment, because switching takes seconds. The number is even, so that a scenario
/// with two environments uses both equally.
const ROUNDS: f64 = 4.0;
/// The estimated duration of a scenario that has not run yet.
const FIRST_RUN: Duration = Duration::from_secs(15);
/// For scheduling, this many inconclusive runs count as one valid run, so that a scenario whose
/// fault has no effect does not starve other scenarios.
const INCONCLUSIVE_PER_VALID: u32 = 3;
/// The remaining time required for a run with long fault durations.
const UNHURRIED: Duration = Duration::from_secs(150);

/// The next run.
#[derive(Debug, Clone, Copy)]
pub struct NextRun<'a> {
    /// The scenario to run.
    pub scenario: &'a Scenario,
    pub environment: Environment,
    /// Whether to use long fault durations. Set for a scenario's last required run and all later
    /// runs, if enough time remains.
    pub is_unhurried: bool,
}

/// Selects scenarios and tracks their durations.
#[derive(Debug)]
pub struct Schedule<'a> {
    scenarios: &'a [&'a Scenario],
    /// Run count and total duration, by scenario number.
    took: BTreeMap<u8, (u32, Duration)>,
    set: Option<Environment>,
}

impl<'a> Schedule<'a> {
    pub fn new(scenarios: &'a [&'a Scenario]) -> Self {
        Self { scenarios, took: BTreeMap::new(), set: None }
    }

    /// Returns the next run, or `None` if no scenario is expected to finish within `left`.
    ///
    /// Scenarios that lack valid runs come first, starting with the one that has completed the
    /// smallest fraction of its required runs. Within a round, the current environment is
    /// preferred. Scenarios that cannot run on this machine are skipped.
    pub fn next(&mut self, run_stats: &RunStats, left: Duration) -> Option<NextRun<'a>> {
        let runnable = self
            .scenarios
            .iter()
            .copied()
            .filter(|scenario| run_stats.scenario_stats(scenario.number).not_run.is_none());
        let in_time = runnable.filter(|scenario| self.typical(scenario) <= left);
        let ranked = in_time.map(|scenario| self.rank(scenario, run_stats));
        let least = ranked.min_by(|(one, _), (other, _)| one.partial_cmp(other).unwrap_or(Ordering::Equal));
        let (_, next_run) = least?;
        self.set = Some(next_run.environment);
        let is_last = run_stats.scenario_stats(next_run.scenario.number).valid + 1
            >= next_run.scenario.valid_runs_wanted;
        Some(NextRun { is_unhurried: is_last && left >= UNHURRIED, ..next_run })
    }

    fn rank(
        &self,
        scenario: &'a Scenario,
        run_stats: &RunStats,
    ) -> ((bool, u32, bool, u8, f64), NextRun<'a>) {
        let scenario_stats = run_stats.scenario_stats(scenario.number);
        let valid = f64::from(scenario_stats.valid)
            .max(f64::from(scenario_stats.runs) / f64::from(INCONCLUSIVE_PER_VALID));
        let progress = valid / f64::from(scenario.valid_runs_wanted.max(1));
        let round = (progress * ROUNDS) as u32;
        let environment = scenario.environments[round as usize % scenario.environments.len()];
        let is_other = Some(environment) != self.set;
        let next_run = NextRun { scenario, environment, is_unhurried: false };
        ((progress >= 1.0, round, is_other, environment as u8, progress), next_run)
    }

    /// Records the duration of a run, including the setup of its test bed.
    pub fn took(&mut self, scenario: &Scenario, took: Duration) {
        let (runs, all) = self.took.entry(scenario.number).or_default();
        (*runs, *all) = (*runs + 1, *all + took);
    }

    /// Returns the mean duration of the scenario's runs, or an estimate if there are none.
    pub fn typical(&self, scenario: &Scenario) -> Duration {
        self.took.get(&scenario.number).map_or(FIRST_RUN, |(runs, all)| *all / (*runs).max(1))
    }

    /// Estimates the time needed for all missing valid runs.
    pub fn to_do(&self, run_stats: &RunStats) -> Duration {
        let lacking = self
            .scenarios
            .iter()
            .filter(|scenario| run_stats.scenario_stats(scenario.number).not_run.is_none());
        lacking
            .map(|scenario| {
                self.typical(scenario)
                    * scenario
                        .valid_runs_wanted
                        .saturating_sub(run_stats.scenario_stats(scenario.number).valid)
            })
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::{RunReport, SCENARIOS, Validity, scenario};

    const HOUR: Duration = Duration::from_secs(3_600);

    fn add_valid(run_stats: &mut RunStats, scenario: &Scenario) {
        run_stats.add(scenario, 1, &RunReport::new(Validity::Valid, Vec::new()));
    }

    #[test]
    fn every_scenario_reaches_required_runs_before_extra_runs() {
        let scenarios: Vec<_> = SCENARIOS.iter().collect();
        let (mut run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        let all: u32 = scenarios.iter().map(|scenario| scenario.valid_runs_wanted).sum();
        for _ in 0..all {
            let next_run = schedule.next(&run_stats, HOUR).expect("a run should fit in the remaining time");
            let is_last = run_stats.scenario_stats(next_run.scenario.number).valid + 1
                == next_run.scenario.valid_runs_wanted;
            assert_eq!(
                next_run.is_unhurried, is_last,
                "only the last run of scenario {} should be unhurried",
                next_run.scenario.number
            );
            add_valid(&mut run_stats, next_run.scenario);
        }
        for scenario in &scenarios {
            assert_eq!(
                run_stats.scenario_stats(scenario.number).valid,
                scenario.valid_runs_wanted,
                "wrong number of valid runs for scenario {}",
                scenario.number
            );
        }
        let is_unhurried = |schedule: &mut Schedule<'_>, left| {
            schedule.next(&run_stats, left).map(|next_run| next_run.is_unhurried)
        };
        assert_eq!(is_unhurried(&mut schedule, HOUR), Some(true));
        assert_eq!(is_unhurried(&mut schedule, Duration::from_secs(60)), Some(false));
    }

    #[test]
    fn scenario_alternates_between_environments() -> anyhow::Result<()> {
        let scenarios = [scenario(6)?];
        let (mut run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        let mut on = BTreeMap::<u8, u32>::new();
        while run_stats.scenario_stats(6).valid < scenarios[0].valid_runs_wanted {
            let next_run = schedule.next(&run_stats, HOUR).expect("a run should fit in the remaining time");
            *on.entry(next_run.environment as u8).or_default() += 1;
            add_valid(&mut run_stats, next_run.scenario);
        }
        assert_eq!(on.into_values().collect::<Vec<_>>(), [10, 10]);
        Ok(())
    }

    #[test]
    fn scenario_exceeding_remaining_time_is_skipped() -> anyhow::Result<()> {
        let scenarios = [scenario(1)?, scenario(2)?];
        let (run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        schedule.took(scenarios[0], Duration::from_secs(30));
        schedule.took(scenarios[1], Duration::from_secs(10));
        let number = |next_run: Option<NextRun<'_>>| next_run.map(|next_run| next_run.scenario.number);
        assert_eq!(number(schedule.next(&run_stats, Duration::from_secs(20))), Some(2));
        assert_eq!(number(schedule.next(&run_stats, Duration::from_secs(5))), None);
        assert_eq!(schedule.to_do(&run_stats), Duration::from_secs(30 * 20 + 10 * 100));
        Ok(())
    }

    #[test]
    fn inconclusive_scenario_does_not_starve_others() -> anyhow::Result<()> {
        let scenarios = [scenario(11)?, scenario(12)?];
        let (mut run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        while run_stats.scenario_stats(12).valid < scenarios[1].valid_runs_wanted {
            let next_run = schedule.next(&run_stats, HOUR).expect("a run should fit in the remaining time");
            match next_run.scenario.number {
                12 => add_valid(&mut run_stats, next_run.scenario),
                _ => run_stats.add(
                    next_run.scenario,
                    1,
                    &RunReport::new(Validity::Inconclusive("no".into()), Vec::new()),
                ),
            }
        }
        assert!(run_stats.scenario_stats(11).runs <= INCONCLUSIVE_PER_VALID * scenarios[0].valid_runs_wanted);
        Ok(())
    }
}
