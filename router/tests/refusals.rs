//! Calls to an empty group are refused immediately and leak nothing.
//!
//! This test has its own binary because it counts the allocations of the whole process.

#![allow(clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod testbed;

use std::{
    alloc::System,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rollcall_router::{Outcome, Pipeline, Reason};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use testbed::{Cluster, call, registrar::FakeRegistrar};
use tracing::{Event, Metadata, Subscriber, span};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const REFUSALS: u64 = 10_000;
/// Allowance for memory that the rest of the process retains during the test. It is less than one
/// byte per refusal.
const ELSEWHERE_BYTES: usize = 8 * 1024;
/// Allocations allowed per refusal: the call, its names and the failure, but no table entry, timer
/// or task.
const ALLOCATIONS: usize = 8;

/// Counts log lines.
struct Lines(Arc<AtomicUsize>);

impl Subscriber for Lines {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        if event.metadata().target().starts_with("rollcall") {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// Makes `calls` calls in batches of a hundred, and checks that each is refused.
async fn refuse(pipeline: &mut Pipeline<FakeRegistrar>, calls: u64) {
    for first in (0..calls).step_by(100) {
        (first..first + 100).for_each(|tag| pipeline.start(tag, call()));
        for _ in 0..100 {
            let next = poll_fn(|cx| pipeline.poll_ended(cx));
            let ended = tokio::time::timeout(Duration::from_secs(60), next)
                .await
                .expect("timed out waiting for a call to end");
            let failure = ended.result.expect_err("call to an empty group should fail");
            assert_eq!((failure.reason, failure.outcome), (Reason::NoDevice, Outcome::NotExecuted));
        }
    }
}

#[tokio::test]
async fn calls_to_empty_group_leak_nothing() {
    let cluster = Cluster::start(1).await;
    let lines = Arc::new(AtomicUsize::new(0));
    let _logged = tracing::subscriber::set_default(Lines(Arc::clone(&lines)));
    let mut pipeline = cluster.router(1).pipeline();
    refuse(&mut pipeline, 1_000).await;

    let region = Region::new(ALLOCATOR);
    refuse(&mut pipeline, REFUSALS).await;
    let change = region.change();

    let kept = change.bytes_allocated.saturating_sub(change.bytes_deallocated);
    assert!(kept <= ELSEWHERE_BYTES, "leaked {kept} bytes: {change:?}");
    assert!(change.allocations <= ALLOCATIONS * REFUSALS as usize, "{change:?}");
    assert_eq!((pipeline.len(), cluster.router(1).calls_in_flight()), (0, 0));
    assert_eq!(lines.load(Ordering::Relaxed), 0, "refusals should not be logged");
}
