//! State shared by all components of a router: configuration, metrics, load and history.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    config::RouterConfig,
    history::{activity::ActivityLog, device_log::DeviceLog},
    load::{
        call_count::CallCount, listings::Listings, monitor::LoadMonitor, reply_memory::ReplyMemory,
        round::Round,
    },
    metrics::Metrics,
};

pub(crate) struct RouterContext {
    pub(crate) config: RouterConfig,
    pub(crate) metrics: Metrics,
    /// Calls in flight with this node as their origin.
    pub(crate) calls: CallCount,
    /// Number of calls to local devices, in any phase.
    pub(crate) device_calls: AtomicU64,
    pub(crate) load_monitor: LoadMonitor,
    pub(crate) round: Round,
    pub(crate) listings: Listings,
    pub(crate) reply_memory: ReplyMemory,
    /// Call statistics for the last few minutes.
    pub(crate) activity: Mutex<ActivityLog>,
    /// Recent session ends and failed calls, by device.
    pub(crate) device_log: DeviceLog,
    /// The origin of the clock that `Ack` frames report.
    pub(crate) started_at: Instant,
    draining: AtomicBool,
    /// Set at the end of a drain, from when new calls are refused.
    pub(crate) stopped: AtomicBool,
}

impl RouterContext {
    /// Creates the context and registers the metrics. The metrics recorder must already be
    /// installed.
    pub(crate) fn new(config: RouterConfig) -> Self {
        Self {
            reply_memory: ReplyMemory::new(config.reply_memory_bytes, config.memory.clone()),
            config,
            metrics: Metrics::new(),
            calls: CallCount::default(),
            device_calls: 0.into(),
            load_monitor: LoadMonitor::default(),
            round: Round::new(Instant::now()),
            listings: Listings::new(),
            activity: Mutex::new(ActivityLog::new(Instant::now())),
            device_log: DeviceLog::default(),
            started_at: Instant::now(),
            draining: false.into(),
            stopped: false.into(),
        }
    }

    /// Returns `true` if the node is moving its devices to other nodes before it stops.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Marks the node as draining, after which it refuses new devices.
    pub(crate) fn start_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Closes the current interval of the activity log if it has elapsed.
    pub(crate) fn sample_activity(&self, now: Instant, devices: impl FnOnce() -> [u64; 2]) {
        let mut activity = self.activity.lock();
        if activity.is_due(now) {
            activity.end_interval(now, self.load_monitor.totals(), devices());
        }
    }
}
