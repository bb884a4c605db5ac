//! Writes the resource usage of the node that is never restarted to a TSV progress file.

use std::{
    fs::File,
    io::Write,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Context;
use tokio::time::{MissedTickBehavior, interval};

use super::{NodeUsage, Resource};
use crate::{Node, build_under_test, results::Trend};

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
        writeln!(file, "seconds\t{}", Resource::ALL.map(|resource| resource.to_string()).join("\t"))?;
        Ok(Self { file, begun: Instant::now(), seen: Vec::new() })
    }

    /// Starts a phase and discards earlier samples, so that trends cover only this phase.
    pub(super) fn head(&mut self, what: &str) -> anyhow::Result<()> {
        self.seen.clear();
        let line = format!("# {what}, started at {} s", self.begun.elapsed().as_secs());
        eprintln!("{line}");
        Ok(writeln!(self.file, "{line}")?)
    }

    /// Writes a sample at the interval `every`. Returns only on a write error.
    pub(super) async fn follow(&mut self, node: &Node, every: Duration) -> anyhow::Result<()> {
        let mut pace = interval(every);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pace.tick().await;
            // Skip the sample if the node is too busy to respond.
            let Ok(usage) = NodeUsage::look(node).await else { continue };
            let figures = Resource::ALL.map(|resource| usage.of(resource).to_string()).join("\t");
            let line = format!("{}\t{figures}", self.begun.elapsed().as_secs());
            writeln!(self.file, "{line}")?;
            eprintln!("{line}");
            self.seen.push(usage);
        }
    }

    /// Returns a resource's trend in the current phase, or `None` if there are too few samples.
    pub(super) fn trend(&self, resource: Resource) -> Option<Trend> {
        Trend::of(&self.seen.iter().map(|usage| usage.of(resource)).collect::<Vec<_>>())
    }
}
