//! Chooses the next scenario: one that lacks valid runs, and that ends in time.

use std::{cmp::Ordering, collections::BTreeMap, time::Duration};

use super::Scenario;
use crate::{results::RunStats, testbed::Environment};

/// Rounds in which scenarios get the valid runs that they need: scenarios of one environment run together, because setting up another one
/// takes seconds. An even number, so that scenarios with two environments run in both equally often.
const ROUNDS: f64 = 4.0;
/// How long a run is expected to take before there has been one.
const FIRST_RUN: Duration = Duration::from_secs(15);
/// Inconclusive runs count as valid ones after so many, so that a scenario whose fault has no effect here does not take the time of the
/// others.
const INCONCLUSIVE_PER_VALID: u32 = 3;
/// The time for a run that takes longer than others.
const UNHURRIED: Duration = Duration::from_secs(150);

/// The next run.
#[derive(Debug, Clone, Copy)]
pub struct NextRun<'a> {
    /// The scenario to run.
    pub scenario: &'a Scenario,
    /// Its environment.
    pub environment: Environment,
    /// True if this is the last run that the scenario needs, and there is time for one that takes longer.
    pub is_unhurried: bool,
}

/// Chooses scenarios, and remembers how long they take.
#[derive(Debug)]
pub struct Schedule<'a> {
    scenarios: &'a [&'a Scenario],
    /// Runs and their time, by the scenario's number.
    took: BTreeMap<u8, (u32, Duration)>,
    set: Option<Environment>,
}

impl<'a> Schedule<'a> {
    /// Of these scenarios.
    pub fn new(scenarios: &'a [&'a Scenario]) -> Self {
        Self { scenarios, took: BTreeMap::new(), set: None }
    }

    /// The next run if this much time is left; nothing if no scenario would end in it.
    ///
    /// Scenarios that lack valid runs come first; among them, the scenario with the smallest share of the runs it needs.
    /// Within a round, scenarios of the current environment come first. Scenarios that this machine does not permit are left out.
    pub fn next(&mut self, run_stats: &RunStats, left: Duration) -> Option<NextRun<'a>> {
        let playable = self
            .scenarios
            .iter()
            .copied()
            .filter(|scenario| run_stats.scenario_stats(scenario.number).not_run.is_none());
        let in_time = playable.filter(|scenario| self.typical(scenario) <= left);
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

    /// Records how long a run took, with the setup of its test bed.
    pub fn took(&mut self, scenario: &Scenario, took: Duration) {
        let (runs, all) = self.took.entry(scenario.number).or_default();
        (*runs, *all) = (*runs + 1, *all + took);
    }

    /// How long a run of this scenario takes.
    pub fn typical(&self, scenario: &Scenario) -> Duration {
        self.took.get(&scenario.number).map_or(FIRST_RUN, |(runs, all)| *all / (*runs).max(1))
    }

    /// How long the missing valid runs will take, if runs go on to take as long.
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
    fn every_scenario_gets_its_runs_before_any_gets_more() {
        let scenarios: Vec<_> = SCENARIOS.iter().collect();
        let (mut run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        let all: u32 = scenarios.iter().map(|scenario| scenario.valid_runs_wanted).sum();
        for _ in 0..all {
            let next_run = schedule.next(&run_stats, HOUR).expect("there is time");
            let is_last = run_stats.scenario_stats(next_run.scenario.number).valid + 1
                == next_run.scenario.valid_runs_wanted;
            assert_eq!(next_run.is_unhurried, is_last, "scenario {}", next_run.scenario.number);
            add_valid(&mut run_stats, next_run.scenario);
        }
        for scenario in &scenarios {
            assert_eq!(
                run_stats.scenario_stats(scenario.number).valid,
                scenario.valid_runs_wanted,
                "scenario {}",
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
    fn the_environments_of_a_scenario_take_turns() -> anyhow::Result<()> {
        let scenarios = [scenario(6)?];
        let (mut run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        let mut on = BTreeMap::<u8, u32>::new();
        while run_stats.scenario_stats(6).valid < scenarios[0].valid_runs_wanted {
            let next_run = schedule.next(&run_stats, HOUR).expect("there is time");
            *on.entry(next_run.environment as u8).or_default() += 1;
            add_valid(&mut run_stats, next_run.scenario);
        }
        assert_eq!(on.into_values().collect::<Vec<_>>(), [10, 10]);
        Ok(())
    }

    #[test]
    fn a_scenario_that_would_not_end_in_time_does_not_begin() -> anyhow::Result<()> {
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
    fn a_scenario_without_effect_starves_nobody() -> anyhow::Result<()> {
        let scenarios = [scenario(11)?, scenario(12)?];
        let (mut run_stats, mut schedule) = (RunStats::default(), Schedule::new(&scenarios));
        while run_stats.scenario_stats(12).valid < scenarios[1].valid_runs_wanted {
            let next_run = schedule.next(&run_stats, HOUR).expect("there is time");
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
