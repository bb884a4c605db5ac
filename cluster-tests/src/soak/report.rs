//! Formats soak results for the terminal and for `bench/results.md`.

use std::fmt::Write;

use anyhow::ensure;

use super::{ChurnEvent, SoakReport};
use crate::results::{
    Provenance,
    provenance::{check_facts, check_origin},
};

/// The section's heading.
pub const HEADING: &str = "Soak";
/// Prefixes of the summary lines that follow the provenance.
const FACTS: [&str; 3] = ["- seed: ", "- length: ", "- verdict: "];
/// The table's header row.
const COLUMNS: &str = "| node | resource | before | after | at most |";

/// Renders each node's usage before and after, the trends and the event counts.
pub fn report(soaked: &SoakReport) -> String {
    let mut text = format!("{COLUMNS}\n|---|---|---|---|---|\n");
    for one in &soaked.compared {
        let [before, after, most] = [one.before, one.after, one.most].map(|value| one.resource.show(value));
        let grew = if one.has_grown() { " **GREW**" } else { "" };
        let _ = writeln!(text, "| {} | {} | {before} | {after}{grew} | {most} |", one.node, one.resource);
    }
    text.push_str("\nMedians under load:\n\n");
    for trend in &soaked.trends {
        let _ = writeln!(text, "- {trend}");
    }
    text.push_str("\nWorkload during the run:\n\n");
    for (what, times) in &soaked.happened {
        let _ = writeln!(text, "- {times} {what}");
    }
    text
}

/// Renders the whole section.
pub fn section(soaked: &SoakReport, from: &Provenance) -> String {
    let minutes = soaked.churn.as_secs_f64() / 60.0;
    let facts = [from.seed.to_string(), format!("{minutes:.1} minutes"), soaked.verdict()];
    let mut text = format!(
        "Resource usage of three nodes before and after sustained device churn, calls, \
         device commands, events, streams, administrative changes and node restarts \
         ([method](../README.md#the-soak)).\n\n{}",
        from.lines()
    );
    for (fact, value) in FACTS.iter().zip(facts) {
        let _ = writeln!(text, "{fact}{value}");
    }
    let _ = write!(
        text,
        "\nBoth measurements are taken with no devices attached, no calls in flight and the same leader.\n\n{}",
        report(soaked)
    );
    text
}

/// Checks that a section is complete, and comes from a release build of a clean tree.
pub fn check_section(text: &str) -> anyhow::Result<()> {
    check_origin(text)?;
    check_facts(text, &FACTS)?;
    ensure!(text.lines().any(|line| line == COLUMNS), "the table is missing");
    for what in ChurnEvent::ALL {
        ensure!(text.contains(&what.to_string()), "the number of {what} is missing");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        results::{
            Trend, current_section,
            provenance::{ORIGIN, testing::provenance},
        },
        soak::{Comparison, Levelling, Resource},
    };

    fn memory_trend(last: u64) -> Levelling {
        Levelling {
            node: "n1".into(),
            resource: Resource::Memory,
            trend: Some(Trend { before: 10 << 20, last }),
        }
    }

    fn soaked(after: u64) -> SoakReport {
        let resource = Resource::Tasks;
        SoakReport {
            churn: Duration::from_secs(3_600),
            compared: vec![Comparison { node: "n1".into(), resource, before: 100, after, most: 120 }],
            pending: Vec::new(),
            trends: vec![memory_trend(10 << 20)],
            stalled: Vec::new(),
            happened: ChurnEvent::ALL.into_iter().map(|what| (what, 7)).collect(),
        }
    }

    #[test]
    fn section_is_accepted_only_if_complete_and_clean() -> anyhow::Result<()> {
        let whole = section(&soaked(101), &provenance());
        check_section(&whole)?;
        for fact in ORIGIN.iter().chain(&FACTS) {
            let without: Vec<_> = whole.lines().filter(|line| !line.starts_with(*fact)).collect();
            assert!(check_section(&without.join("\n")).is_err(), "{fact}");
        }
        assert!(check_section(&section(&soaked(101), &Provenance { clean: false, ..provenance() })).is_err());
        Ok(())
    }

    #[test]
    fn verdict_reports_growth_and_missing_churn_events() {
        assert!(soaked(120).verdict().starts_with("all resources levelled off"));
        assert_eq!(soaked(121).verdict(), "n1: tasks grew from 100 to 121");
        let stalled = SoakReport { stalled: vec![ChurnEvent::Tunnelled], ..soaked(100) };
        assert!(!stalled.is_green());
        assert_eq!(stalled.verdict(), "there were no completed tunnels in the last third");
        let mut idle = soaked(100);
        idle.happened.insert(ChurnEvent::Moved, 0);
        assert!(idle.verdict().contains("asked to move"), "{}", idle.verdict());
        idle.trends = vec![memory_trend(30 << 20)];
        assert!(idle.verdict().contains("resident memory grew"), "{}", idle.verdict());
    }

    #[test]
    fn committed_soak_results_are_valid() -> anyhow::Result<()> {
        current_section(HEADING)?.map_or(Ok(()), |text| check_section(&text))
    }
}
