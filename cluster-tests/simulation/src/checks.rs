//! Checks the recorded history against the invariants at the end of a run.

use std::collections::BTreeMap;

use rollcall_cluster_tests::{
    history::{CallOutcome, Ending, Execution, Observation},
    invariants::{
        FencedNode, Replica, SessionView, Violation, acknowledged_opens_kept, epochs_rise,
        fenced_delivers_nothing, of_history, owner_linearizable, replicas_equal, within_capacity,
    },
};
use rollcall_registry::{Registrar, model::ids::NodeId, view::Route};

use crate::{
    clients::key_of,
    cluster::Cluster,
    devices,
    isolation::LongIsolation,
    limits::{CAPACITY, CONNECTED, DEVICES, MACHINES},
    node::name_of,
    outcome::Coverage,
    scenario::{FaultMode, Scenario},
};

/// Returns all violations found in the run.
pub(crate) fn check(cluster: &Cluster, scenario: &Scenario) -> Vec<Violation> {
    let observations = cluster.clients.observations();
    let replicas: Vec<_> = (0..MACHINES).filter_map(|machine| replica(cluster, machine)).collect();
    let mut behind = Vec::new();
    let last = cluster.applied_log.last();
    for replica in replicas.iter().filter(|replica| replica.index < last.0) {
        let what =
            format!("{} is at index {}, but index {last} was already applied", replica.node, replica.index);
        behind.push(Violation::of("nothing_applied_is_lost", what));
    }
    [
        cluster.violations(),
        behind,
        epochs_rise(&observations),
        owner_linearizable(&observations),
        replicas_equal(&replicas),
        of_history(&cluster.journal, CAPACITY as usize),
        within_capacity(&by_capacity_scope(cluster), CAPACITY as usize),
        fenced_delivers_nothing(
            &cluster.journal.calls(),
            &cluster.journal.executions(),
            &fenced(cluster, scenario),
        ),
        acknowledged_opens_kept(&kept(cluster)),
    ]
    .concat()
}

/// Returns the journal's executions, attributed to capacity scopes, because capacity applies across
/// connections. The journal itself treats each connection as a separate process, because
/// simulated devices do not deduplicate calls across connections.
fn by_capacity_scope(cluster: &Cluster) -> Vec<Execution> {
    let executions = cluster.journal.executions().into_iter().zip(&cluster.devices.stats.capacity_scopes);
    executions.map(|(execution, scope)| Execution { process: *scope, ..execution }).collect()
}

/// Returns the intervals in which a node certainly had no lease: between the end of one incarnation
/// and its next registration, and during the partition described by [`LongIsolation`].
fn fenced(cluster: &Cluster, scenario: &Scenario) -> Vec<FencedNode> {
    let ids: Vec<_> =
        (0..MACHINES).map(|machine| cluster.machines[machine].inspect(|node| node.registry.node())).collect();
    let machine = |id: NodeId| ids.iter().position(|other| *other == Some(id));
    let between = cluster.applied_log.between_incarnations();
    let between = between.into_iter().filter_map(|(node, from, to)| Some((machine(node)?, from, to)));
    let (since, isolated) = (cluster.faults_since, LongIsolation::of(scenario.seed).without_lease());
    let isolated = isolated.into_iter().filter(|_| scenario.faults == FaultMode::Random);
    let isolated = isolated.map(|(machine, from, to)| (machine, since + from, since + to));
    let fenced = |(machine, from, to)| FencedNode { node: name_of(machine), from, to, serves_own: true };
    between.chain(isolated).map(fenced).collect()
}

/// Returns each replica's view of the connected devices' sessions.
fn kept(cluster: &Cluster) -> Vec<SessionView> {
    let of_machine = |machine: usize| {
        let rows = cluster.machines[machine].inspect(|node| {
            let row = |device| match node.registry.view().route("", &devices::name(device)) {
                Route::Held { session, .. } => Some(session.epoch.0),
                Route::NotConnected | Route::Disabled { .. } => None,
            };
            (0..CONNECTED).map(row).collect::<Vec<_>>()
        });
        let rows = rows.unwrap_or_default().into_iter().enumerate();
        rows.map(move |(device, row)| SessionView {
            by: name_of(machine),
            device_id: devices::name(device),
            acknowledged: cluster.devices.epoch(device),
            row,
        })
    };
    (0..MACHINES).flat_map(of_machine).collect()
}

/// Returns the state of the replica on `machine`, for comparison with the others.
fn replica(cluster: &Cluster, machine: usize) -> Option<Replica> {
    cluster.machines[machine].inspect(|node| {
        let view = node.registry.view();
        let devices = (0..DEVICES).map(|device| view.device(&key_of(device)));
        Replica {
            node: name_of(machine),
            index: view.applied_index().0,
            hash: format!(
                "{:?} {:?} {:?}",
                view.nodes(),
                devices.collect::<Vec<_>>(),
                view.registration_policy()
            ),
        }
    })
}

/// Counts how often each kind of event occurred.
pub(crate) fn coverage(cluster: &Cluster) -> Coverage {
    let observations = cluster.clients.observations();
    let count = |is: fn(&Observation) -> bool| {
        observations.iter().filter(|record| is(&record.observation)).count() as u64
    };
    let calls = cluster.journal.calls();
    let ended = |is: &dyn Fn(&Ending) -> bool| {
        calls.iter().filter(|call| call.ending().is_some_and(is)).count() as u64
    };
    let late = &cluster.devices.stats.late;
    let late = calls.iter().filter(|call| late.contains(&call.request_id));
    let mut answers: BTreeMap<&str, u64> = BTreeMap::new();
    for call in calls.iter().filter(|call| call.ending().is_some_and(Ending::is_reply)) {
        *answers.entry(&call.request_id).or_default() += 1;
    }
    for execution in &cluster.journal.executions() {
        if let Some(answers) = answers.get_mut(execution.request_id.as_str()) {
            *answers = answers.saturating_sub(1);
        }
    }
    Coverage {
        answered: ended(&Ending::is_reply),
        uncertain: ended(&|ending| matches!(ending, Ending::Refused { known: CallOutcome::Unknown, .. })),
        fenced: ended(&|ending| ending.reason() == Some("HOLDER_FENCED")),
        resumed: cluster.devices.stats.resumed,
        replayed: late.filter(|call| call.ending().is_some_and(Ending::is_reply)).count() as u64,
        joined: answers.values().sum(),
        opens: count(|observation| matches!(observation, Observation::Opened(_))),
        unknown: count(|observation| matches!(observation, Observation::MaybeOpened)),
        reads: count(|observation| matches!(observation, Observation::Read(_))),
        ..cluster.coverage()
    }
}
