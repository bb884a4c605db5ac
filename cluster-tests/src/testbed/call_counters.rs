//! Compares the nodes' call counters with the results recorded by callers.

use std::sync::Arc;

use super::TestBed;
use crate::{
    Node,
    invariants::{Violation, outcomes_counted},
};

/// Baseline metrics from before a run's first call. The nodes must not restart during the run,
/// which would reset their counters.
#[derive(Debug)]
pub struct CallCounters {
    before: Vec<(Arc<Node>, String)>,
}

impl CallCounters {
    /// Scrapes the baseline from `nodes`.
    pub async fn read(nodes: &[Arc<Node>]) -> anyhow::Result<Self> {
        let mut before = Vec::new();
        for node in nodes {
            before.push((node.clone(), node.metrics().await?));
        }
        Ok(Self { before })
    }

    /// Checks that each call since the baseline was counted under its result. Call this after
    /// [`TestBed::check`].
    pub async fn check(&self, testbed: &TestBed) -> anyhow::Result<Vec<Violation>> {
        let calls = [testbed.journal.calls(), testbed.background.journal.calls()].concat();
        let mut found = Vec::new();
        for (node, before) in &self.before {
            found.extend(outcomes_counted(&node.name, &calls, before, &node.metrics().await?));
        }
        Ok(found)
    }
}
