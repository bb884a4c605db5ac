//! Formats soak results for the terminal.

use std::fmt::Write;

use super::SoakReport;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        results::Trend,
        soak::{ChurnEvent, Comparison, Levelling, Resource},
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
            compared: vec![Comparison { node: "n1".into(), resource, before: 100, after, most: 120 }],
            pending: Vec::new(),
            trends: vec![memory_trend(10 << 20)],
            stalled: Vec::new(),
            happened: ChurnEvent::ALL.into_iter().map(|what| (what, 7)).collect(),
        }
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
}
