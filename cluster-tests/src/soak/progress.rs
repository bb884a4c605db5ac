//! Writes the resource usage of every node to a TSV file, as a time series.

use std::{
    fs::File,
    io::Write,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context;
use tokio::time::{MissedTickBehavior, interval};

use super::{NodeUsage, Resource};
use crate::{Node, build_under_test};

/// The progress file and the samples of the current phase.
pub(super) struct Progress {
    file: File,
    begun: Instant,
    seen: Vec<NodeUsage>,
}

impl Progress {
    /// Creates the file and writes its header.
    pub(super) fn begin(path: &Path) -> anyhow::Result<Self> {
        let mut file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        writeln!(file, "# {}", build_under_test()?)?;
        writeln!(
            file,
            "seconds\tnode\tpid\t{}",
            Resource::ALL.map(|resource| resource.to_string()).join("\t")
        )?;
        Ok(Self { file, begun: Instant::now(), seen: Vec::new() })
    }

    /// Starts a phase and discards earlier samples, so that trends cover only this phase.
    pub(super) fn head(&mut self, what: &str) -> anyhow::Result<()> {
        self.seen.clear();
        let line = format!("# {what}, started at {} s", self.begun.elapsed().as_secs());
        eprintln!("{line}");
        Ok(writeln!(self.file, "{line}")?)
    }

    /// Samples each node at the interval `every`. Returns only on a write error.
    pub(super) async fn follow(&mut self, nodes: &[Arc<Node>], every: Duration) -> anyhow::Result<()> {
        let mut pace = interval(every);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            for node in nodes {
                // Skip the sample if the node is restarting or too busy to respond.
                let Ok(usage) = NodeUsage::measure(node).await else { continue };
                let figures = Resource::ALL.map(|resource| usage.of(resource).to_string()).join("\t");
                let seconds = self.begun.elapsed().as_secs();
                writeln!(self.file, "{seconds}\t{}\t{}\t{figures}", usage.node, usage.pid)?;
                self.seen.push(usage);
            }
        }
    }

    /// Returns the samples of the current phase, oldest first.
    pub(super) fn samples(&self) -> &[NodeUsage] {
        &self.seen
    }
}
