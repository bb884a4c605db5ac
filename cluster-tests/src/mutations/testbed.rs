//! The test bed for mutations: three nodes with fault injection, a journal, and devices that run
//! every call they receive, without the real agent's safeguards.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::Relaxed},
};

use anyhow::{bail, ensure};
use bytes::Bytes;
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::faults::Failpoint;
use tokio::task::JoinHandle;

use super::Mutation;
use crate::{
    Cluster, ClusterPlan, HEAL_TIMEOUT, NaiveDevice, Node, RawProfile, SPREAD_TIMEOUT, call,
    history::Journal,
    invariants::{self, SessionView, Violation},
    scenarios::Validity,
    testbed::{caller_ending, pending_tables, read_replica},
    wait_until,
};

/// The group of all devices.
const GROUP: &str = "mutated";
/// The default capacity of a [`RawProfile`].
const CAPACITY: usize = 1;
/// Maximum number of attempts to get a run in which the fault takes effect.
const TRIES: u32 = 3;

/// Runs the tests of mutations.
#[derive(Debug)]
pub struct MutationTestBed {
    pub cluster: Cluster,
    /// The journal of the current run.
    pub journal: Arc<Journal>,
    disabled: Vec<Failpoint>,
    runs_started: u32,
    calls: AtomicU32,
}

impl MutationTestBed {
    /// Starts a cluster with no failpoints enabled.
    pub async fn set() -> anyhow::Result<Self> {
        let plan = ClusterPlan::of(3).with_faults().flag("heartbeat-interval", "1s");
        let (cluster, journal) = (plan.start().await?, Arc::default());
        Ok(Self { cluster, journal, disabled: Vec::new(), runs_started: 0, calls: AtomicU32::new(0) })
    }

    /// Runs a mutation's test with the `disabled` failpoints set, repeating it until its fault
    /// takes effect. Returns the violations.
    pub async fn run(
        &mut self,
        mutation: &Mutation,
        disabled: &[Failpoint],
    ) -> anyhow::Result<Vec<Violation>> {
        let mut last = String::new();
        for _ in 0..TRIES {
            self.runs_started += 1;
            (self.journal, self.disabled) = (Arc::default(), disabled.to_vec());
            self.cluster.switch(disabled).await?;
            self.cluster.settled(HEAL_TIMEOUT).await?;
            let outcome = (mutation.run_once)(self).await?;
            match outcome.validity {
                Validity::Inconclusive(why) if outcome.violations.is_empty() => last = why,
                Validity::Valid | Validity::Inconclusive(_) => return Ok(outcome.violations),
            }
        }
        bail!("{}: the fault never took effect; last attempt: {last}", mutation.description)
    }

    /// Returns whether the current run applies the mutation `switch`.
    pub(super) fn is_mutated(&self, switch: Failpoint) -> bool {
        self.disabled.contains(&switch)
    }

    /// Enables `faults` on one node, in addition to the mutation.
    pub async fn fault(&self, node: &Node, faults: &[Failpoint]) -> anyhow::Result<()> {
        node.switch(&[&self.disabled, faults].concat()).await
    }

    /// Returns the profile for a new instance of this run's device.
    pub fn profile(&self) -> RawProfile {
        RawProfile::new(&self.device_id(), GROUP)
    }

    /// Returns the id of this run's device.
    pub fn device_id(&self) -> String {
        format!("device-{}", self.runs_started)
    }

    /// Attaches this run's device to a node.
    pub async fn attach(&self, node: &Node) -> anyhow::Result<NaiveDevice> {
        NaiveDevice::attach(node, &self.profile(), &self.journal).await
    }

    /// Builds a call to this run's device that takes `length_ms`, with a unique request id.
    pub fn request(&self, length_ms: u32) -> InvokeRequest {
        let number = self.calls.fetch_add(1, Relaxed);
        InvokeRequest {
            device_id: self.device_id(),
            request_id: format!("call-{}-{number}", self.runs_started),
            payload: Bytes::from(length_ms.to_string()),
            timeout: Some(prost_types::Duration { seconds: 10, nanos: 0 }),
            ..call(GROUP, "echo")
        }
    }

    /// Sends a call in the background and records it in the journal.
    pub fn send(&self, through: &Node, request: InvokeRequest) -> anyhow::Result<JoinHandle<()>> {
        let (api, journal) = (through.api()?, self.journal.clone());
        let open = journal.sent(&request, &through.name);
        Ok(tokio::spawn(async move { journal.ended(open, caller_ending(api.call(request).await)) }))
    }

    /// Reads the device's epoch from a node's local replica, and records the read.
    pub async fn read(&self, node: &Node) -> anyhow::Result<Option<u64>> {
        let replica_read = read_replica(&node.api()?, &self.journal, &self.device_id(), 0).await?;
        Ok(replica_read.epoch)
    }

    /// Waits until the call's handler has started.
    pub async fn runs(&self, request_id: &str) -> anyhow::Result<()> {
        wait_until(&format!("the handler of {request_id} has started"), SPREAD_TIMEOUT, async || {
            let executions = self.journal.executions();
            ensure!(executions.iter().any(|execution| execution.request_id == request_id));
            Ok(())
        })
        .await
    }

    /// Clears all failpoints except the mutation, waits for recovery and checks the invariants.
    pub async fn check(&self) -> anyhow::Result<Vec<Violation>> {
        self.cluster.switch(&self.disabled).await?;
        self.cluster.settled(HEAL_TIMEOUT).await?;
        self.cluster.caught_up(HEAL_TIMEOUT).await?;
        let mut found = invariants::of_history(&self.journal, CAPACITY);
        found.extend(pending_tables(&self.cluster, SPREAD_TIMEOUT).await);
        Ok(found)
    }

    /// Returns each replica's view of this run's device, which must still be connected with the
    /// epoch `acknowledged`.
    pub async fn seen(&self, acknowledged: u64) -> anyhow::Result<Vec<SessionView>> {
        let mut seen = Vec::new();
        for node in self.cluster.running() {
            let session = node.api()?.device(&self.device_id()).await?.session;
            let (by, row) = (node.name.clone(), session.map(|session| session.epoch));
            seen.push(SessionView { by, device_id: self.device_id(), acknowledged: Some(acknowledged), row });
        }
        Ok(seen)
    }
}
