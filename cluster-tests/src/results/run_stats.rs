//! Statistics of runs, scenario by scenario.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    invariants::Violation,
    scenarios::{Limit, RunReport, Scenario, Target, Validity},
};

/// Samples from which on a p99 means something; below it the maximum is told.
const ENOUGH_FOR_P99: usize = 100;
/// Reasons and violations that a scenario keeps in words; the others are counted.
const WORDS: usize = 5;

/// The result of all runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TortureResult {
    /// All scenarios have their valid runs, no invariant broke, all targets were met.
    Passed,
    /// Nothing broke, but a scenario has too few valid runs.
    Incomplete,
    /// Something broke, a target was missed, or a run could not be played.
    Failed,
}

/// What happened to one scenario.
#[derive(Debug, Clone, Default)]
pub struct ScenarioStats {
    /// Runs that came to a verdict or did not.
    pub runs: u32,
    /// Valid runs.
    pub valid: u32,
    /// Runs whose fault had no effect.
    pub inconclusive: u32,
    /// Runs in which an invariant broke.
    pub failed: u32,
    /// Runs that the harness could not play.
    pub broken: u32,
    /// Why the scenario is not run here.
    pub not_run: Option<String>,
    /// The first violations, with their seeds.
    pub wrongs: Vec<String>,
    /// The first reasons why runs were inconclusive, with their seeds.
    pub doubts: Vec<String>,
    samples: BTreeMap<&'static str, Vec<Duration>>,
    /// How many of how many, by name.
    counts: BTreeMap<&'static str, (u64, u64)>,
}

/// All scenarios of a run.
#[derive(Debug, Clone, Default)]
pub struct RunStats {
    scenarios: BTreeMap<u8, ScenarioStats>,
}

impl RunStats {
    /// A run came to its end.
    pub fn add(&mut self, scenario: &Scenario, seed: u64, outcome: &RunReport) {
        let scenario_stats = self.scenarios.entry(scenario.number).or_default();
        scenario_stats.runs += 1;
        match &outcome.validity {
            Validity::Valid => scenario_stats.valid += 1,
            Validity::Inconclusive(why) => {
                scenario_stats.inconclusive += 1;
                push_limited(&mut scenario_stats.doubts, format!("seed {seed}: inconclusive: {why}"));
            }
        }
        if let Some(first) = outcome.violations.first() {
            scenario_stats.failed += 1;
            let (count, first) = (outcome.violations.len(), short(first));
            push_limited(
                &mut scenario_stats.wrongs,
                format!("seed {seed}: {count} violations, the first: {first}"),
            );
        }
        if outcome.validity != Validity::Valid {
            // It measured what nothing was wrong with.
            return;
        }
        for sample in &outcome.samples {
            scenario_stats.samples.entry(sample.name).or_default().push(sample.took);
        }
        for count in &outcome.counts {
            let (counted, of) = scenario_stats.counts.entry(count.name).or_default();
            (*counted, *of) = (*counted + count.counted, *of + count.of);
        }
    }

    /// The harness could not play a run.
    pub fn broke(&mut self, scenario: &Scenario, seed: u64, why: &str) {
        let scenario_stats = self.scenarios.entry(scenario.number).or_default();
        scenario_stats.runs += 1;
        scenario_stats.broken += 1;
        push_limited(&mut scenario_stats.wrongs, format!("seed {seed}: the harness: {why}"));
    }

    /// This machine does not permit the scenario's environment.
    pub fn not_run(&mut self, scenario: &Scenario, why: &str) {
        self.scenarios.entry(scenario.number).or_default().not_run = Some(why.to_owned());
    }

    /// What happened to a scenario.
    pub fn scenario_stats(&self, scenario: u8) -> ScenarioStats {
        self.scenarios.get(&scenario).cloned().unwrap_or_default()
    }

    /// The result of all runs of these scenarios. A scenario that was not run has too few.
    pub fn result(&self, scenarios: &[&Scenario]) -> TortureResult {
        let tallies = || scenarios.iter().map(|scenario| (scenario, self.scenario_stats(scenario.number)));
        let wrong = tallies().any(|(scenario, scenario_stats)| {
            scenario_stats.failed + scenario_stats.broken > 0 || !scenario_stats.missed(scenario).is_empty()
        });
        let lacking =
            tallies().any(|(scenario, scenario_stats)| scenario_stats.valid < scenario.valid_runs_wanted);
        match (wrong, lacking) {
            (true, _) => TortureResult::Failed,
            (false, true) => TortureResult::Incomplete,
            (false, false) => TortureResult::Passed,
        }
    }
}

impl ScenarioStats {
    /// The samples of each name: how many, p50, p99 or nothing below 100 samples, and the maximum.
    pub fn spreads(&self) -> Vec<(&'static str, usize, Duration, Option<Duration>, Duration)> {
        let spread = |(name, samples): (&&'static str, &Vec<Duration>)| {
            let mut sorted = samples.clone();
            sorted.sort_unstable();
            let at = |part: usize| sorted[((sorted.len() * part).div_ceil(100)).max(1) - 1];
            let p99 = (sorted.len() >= ENOUGH_FOR_P99).then(|| at(99));
            (*name, sorted.len(), at(50), p99, at(100))
        };
        self.samples.iter().filter(|(_, samples)| !samples.is_empty()).map(spread).collect()
    }

    /// What was counted, over all runs: its name, how many, of how many.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64, u64)> + '_ {
        self.counts.iter().map(|(name, (counted, of))| (*name, *counted, *of))
    }

    /// Targets that the samples miss. A target without samples is missed too, once the scenario has a valid run.
    pub fn missed(&self, scenario: &Scenario) -> Vec<String> {
        if self.valid == 0 {
            return Vec::new();
        }
        let spreads = self.spreads();
        // Their p99, or their maximum while they are few.
        let worst = |sample| {
            let (.., p99, most) = spreads.iter().find(|(name, ..)| *name == sample)?;
            Some(p99.unwrap_or(*most))
        };
        let never = |sample| format!("{sample}: never measured");
        let miss = |target: &Target| {
            let most = match target.most {
                Limit::Of(most) => most,
                Limit::Times(times, other) => match worst(other) {
                    Some(other) => times * other,
                    None => return Some(never(other)),
                },
            };
            let Some(reached) = worst(target.sample) else { return Some(never(target.sample)) };
            (reached > most).then(|| format!("{}: {reached:.1?} of {most:.1?}", target.sample))
        };
        scenario.targets.iter().filter_map(miss).collect()
    }
}

fn push_limited(said: &mut Vec<String>, words: String) {
    if said.len() < WORDS {
        said.push(words);
    }
}

fn short(violation: &Violation) -> String {
    violation.to_string().chars().take(300).collect::<String>().replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::scenario;

    fn outcome(validity: Validity, took: u64) -> RunReport {
        RunReport::new(validity, Vec::new()).measured("connect pause", [Duration::from_millis(took)])
    }

    #[test]
    fn a_p99_needs_a_hundred_samples() -> anyhow::Result<()> {
        let (mut run_stats, scenario) = (RunStats::default(), scenario(2)?);
        for took in 1..=99 {
            run_stats.add(scenario, took, &outcome(Validity::Valid, took));
        }
        let ms = Duration::from_millis;
        assert_eq!(run_stats.scenario_stats(2).spreads(), [("connect pause", 99, ms(50), None, ms(99))]);
        run_stats.add(scenario, 100, &outcome(Validity::Valid, 100));
        assert_eq!(
            run_stats.scenario_stats(2).spreads(),
            [("connect pause", 100, ms(50), Some(ms(99)), ms(100))]
        );
        Ok(())
    }

    #[test]
    fn inconclusive_runs_are_not_enough() -> anyhow::Result<()> {
        let (mut run_stats, scenario) = (RunStats::default(), scenario(2)?);
        assert_eq!(run_stats.result(&[scenario]), TortureResult::Incomplete);
        run_stats.add(scenario, 1, &outcome(Validity::Inconclusive("no election".into()), 10));
        let scenario_stats = run_stats.scenario_stats(2);
        assert_eq!((scenario_stats.runs, scenario_stats.valid, scenario_stats.inconclusive), (1, 0, 1));
        assert_eq!(run_stats.result(&[scenario]), TortureResult::Incomplete);
        for seed in 1..=scenario.valid_runs_wanted {
            assert_eq!(run_stats.result(&[scenario]), TortureResult::Incomplete);
            run_stats.add(scenario, seed.into(), &outcome(Validity::Valid, 10));
        }
        assert_eq!(run_stats.result(&[scenario]), TortureResult::Passed);
        Ok(())
    }

    #[test]
    fn a_target_that_is_missed_or_was_never_measured_is_wrong() -> anyhow::Result<()> {
        let scenario = scenario(2)?;
        for (wrong, missed) in [
            (outcome(Validity::Valid, 9_000), "connect pause: 9.0s of 1.5s"),
            (RunReport::new(Validity::Valid, Vec::new()), "connect pause: never measured"),
        ] {
            let mut run_stats = RunStats::default();
            run_stats.add(scenario, 1, &wrong);
            assert_eq!(run_stats.scenario_stats(2).missed(scenario), [missed]);
            assert_eq!(run_stats.result(&[scenario]), TortureResult::Failed);
        }
        Ok(())
    }
}
