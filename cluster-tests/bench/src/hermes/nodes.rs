//! Measures the total CPU time and the peak combined memory of the nodes.

use std::{sync::Arc, time::Duration};

use rollcall_cluster_tests::{Cluster, Node};
use tokio::{task::JoinHandle, time::Instant};

use crate::{processor, router::memory};

/// Measures the CPU time and memory of all nodes until `finish` is called.
pub(super) struct ResourceMeter {
    nodes: Vec<Arc<Node>>,
    begun: Instant,
    /// CPU time used before `begun`, in seconds.
    used: f64,
    most: JoinHandle<()>,
    seen: Arc<parking_lot::Mutex<f64>>,
}

/// How often memory is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

impl ResourceMeter {
    pub(super) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let (nodes, seen) = (cluster.nodes.clone(), Arc::new(parking_lot::Mutex::new(0.0)));
        let (watched, most) = (nodes.clone(), Arc::clone(&seen));
        let most = tokio::spawn(async move {
            loop {
                let now: f64 = watched.iter().filter_map(|node| memory::of(node).ok()).sum();
                {
                    let mut most = most.lock();
                    *most = f64::max(*most, now);
                }
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        });
        Ok(Self { begun: Instant::now(), used: processor::seconds(&nodes)?, nodes, most, seen })
    }

    /// Returns the average CPU usage as a fraction of one core, and the peak memory in bytes.
    pub(super) async fn finish(self) -> anyhow::Result<(f64, f64)> {
        self.most.abort();
        let used = processor::seconds(&self.nodes)? - self.used;
        let most = *self.seen.lock();
        Ok((used / self.begun.elapsed().as_secs_f64(), most))
    }
}
