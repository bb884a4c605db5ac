//! The instructions that a call may take in each scenario.

use std::{collections::BTreeMap, path::Path};

use anyhow::Context;

/// Budgets by scenario name.
pub(super) struct Budgets(BTreeMap<String, u32>);

impl Budgets {
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        Self::parse(
            &std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?,
        )
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let entry = |line: &str| {
            let (name, budget) = line.split_once('=')?;
            Some((name.trim().to_owned(), budget.trim().parse().ok()?))
        };
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let entries =
            lines.map(|line| entry(line).with_context(|| format!("expected SCENARIO = BUDGET: {line}")));
        entries.collect::<anyhow::Result<_>>().map(Self)
    }

    /// Fails unless the scenario `name` has a budget and was measured within it.
    pub(super) fn check(&self, name: &str, measured: Option<f64>) -> Result<(), String> {
        let budget = self.0.get(name).ok_or_else(|| format!("{name}: no budget"))?;
        let measured = measured.ok_or_else(|| format!("{name}: not measured"))?;
        if measured > f64::from(*budget) {
            return Err(format!("{name}: {measured:.0} instructions exceed the budget of {budget}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instructions::scenario::{Route, Scenario};

    #[test]
    fn every_scenario_has_a_budget_that_can_be_exceeded() -> anyhow::Result<()> {
        let budgets = Budgets::parse(include_str!("../../budgets.txt"))?;
        for name in Scenario::all(&Route::ALL).iter().map(Scenario::to_string) {
            assert_eq!(budgets.check(&name, Some(1e4)), Ok(()));
            assert!(budgets.check(&name, Some(1e6)).is_err());
            assert!(budgets.check(&name, None).is_err());
        }
        assert!(budgets.check("new scenario", Some(1e4)).is_err());
        Ok(())
    }
}
