//! Per-scenario statistics of a `torture` session.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    invariants::Violation,
    scenarios::{Limit, RunReport, Scenario, Target, Validity},
};

/// Minimum sample count for a meaningful p99. With fewer samples, the maximum is used.
const ENOUGH_FOR_P99: usize = 100;
/// Messages kept per scenario for failures and for inconclusive runs. Further ones are only
/// counted.
const MAX_MESSAGES: usize = 5;

/// The result of all runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TortureResult {
    /// Every scenario has enough valid runs, no invariant was violated and all targets were met.
    Passed,
    /// Nothing failed, but a scenario has too few valid runs.
    Incomplete,
    /// An invariant was violated, a target was missed, or the harness failed.
    Failed,
}

/// The statistics of one scenario.
#[derive(Debug, Clone, Default)]
pub struct ScenarioStats {
    /// All runs, regardless of their result.
    pub runs: u32,
    /// Runs whose fault took effect.
    pub valid: u32,
    /// Runs whose fault had no effect.
    pub inconclusive: u32,
    /// Runs that violated an invariant.
    pub failed: u32,
    /// Runs in which the harness failed.
    pub broken: u32,
    /// The reason why the scenario cannot run on this machine.
    pub not_run: Option<String>,
    /// The first violations, with their seeds.
    pub wrongs: Vec<String>,
    /// The first reasons why runs were inconclusive, with their seeds.
    pub doubts: Vec<String>,
    samples: BTreeMap<&'static str, Vec<Duration>>,
    /// Each count and its total, by name.
    counts: BTreeMap<&'static str, (u64, u64)>,
}

/// The statistics of all scenarios.
#[derive(Debug, Clone, Default)]
pub struct RunStats {
    scenarios: BTreeMap<u8, ScenarioStats>,
}

impl RunStats {
    /// Records a completed run.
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
            // The fault had no effect, so the samples would be misleading.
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

    /// Records a harness failure.
    pub fn broke(&mut self, scenario: &Scenario, seed: u64, why: &str) {
        let scenario_stats = self.scenarios.entry(scenario.number).or_default();
        scenario_stats.runs += 1;
        scenario_stats.broken += 1;
        push_limited(&mut scenario_stats.wrongs, format!("seed {seed}: harness error: {why}"));
    }

    /// Records that the scenario's environment is unavailable on this machine.
    pub fn not_run(&mut self, scenario: &Scenario, why: &str) {
        self.scenarios.entry(scenario.number).or_default().not_run = Some(why.to_owned());
    }

    /// Returns the statistics of the scenario with this number.
    pub fn scenario_stats(&self, scenario: u8) -> ScenarioStats {
        self.scenarios.get(&scenario).cloned().unwrap_or_default()
    }

    /// Returns the overall result for `scenarios`. A scenario that was not run makes it incomplete.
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
    /// Returns the name, count, p50, p99 (if there are at least 100 samples) and maximum of each
    /// kind of sample.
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

    /// Returns the name, value and total of each count, summed over the valid runs.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64, u64)> + '_ {
        self.counts.iter().map(|(name, (counted, of))| (*name, *counted, *of))
    }

    /// Describes the missed targets. Once the scenario has a valid run, a target without samples
    /// counts as missed.
    pub fn missed(&self, scenario: &Scenario) -> Vec<String> {
        if self.valid == 0 {
            return Vec::new();
        }
        let spreads = self.spreads();
        // Use the p99, or the maximum if there are too few samples.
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
            (reached > most).then(|| format!("{}: {reached:.1?} exceeds {most:.1?}", target.sample))
        };
        scenario.targets.iter().filter_map(miss).collect()
    }
}

fn push_limited(messages: &mut Vec<String>, message: String) {
    if messages.len() < MAX_MESSAGES {
        messages.push(message);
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
    fn p99_requires_100_samples() -> anyhow::Result<()> {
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
    fn inconclusive_runs_do_not_count_as_valid() -> anyhow::Result<()> {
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
    fn missed_or_unmeasured_target_fails_the_session() -> anyhow::Result<()> {
        let scenario = scenario(2)?;
        for (wrong, missed) in [
            (outcome(Validity::Valid, 9_000), "connect pause: 9.0s exceeds 1.5s"),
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
