//! Tests for the events that a watch yields when a node goes down, and for resuming from a cursor.

use std::sync::Arc;

use super::*;
use crate::{
    commands::{
        Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeDown, NodeDownReason, NodeUp,
        OpenSession, SessionChange, Sweep,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, DeviceKey, Epoch, Incarnation, InstanceId, NodeId,
            RegistrationCounter, StorageId, UnixMillis,
        },
        node::Addresses,
        profile::Profile,
        state::State,
    },
};

/// More devices than a watch copies at a time.
const DEVICES: u64 = 3 * WATCH_AHEAD as u64 / 2;

/// A replica and its watch history.
struct Replica {
    state: State,
    history: WatchHistory,
    index: LogIndex,
    numbers: [u64; 3],
}

impl Replica {
    /// Creates a cluster in which nodes 1 and 2 are up.
    fn new() -> Self {
        let state = State::new();
        let history = WatchHistory::new(state.view());
        let mut replica = Self { state, history, index: LogIndex(0), numbers: [0; 3] };
        let member = |id: u64| FoundingMember {
            node: NodeId(id),
            name: format!("n{id}").into(),
            storage: StorageId(id.into()),
            addresses: Addresses::default(),
        };
        replica.apply(Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(7),
            members: vec![member(1), member(2)],
            token_key: [0; 32],
            epoch_base: 0,
            registration: Default::default(),
        }));
        replica.up(1, 1);
        replica.up(2, 1);
        replica
    }

    fn apply(&mut self, command: Command) {
        self.index = LogIndex(self.index.0 + 1);
        let applied = self.state.apply(self.index, &command);
        self.history.applied(self.index, &applied.events);
    }

    fn up(&mut self, id: u64, registration: u64) {
        self.numbers[id as usize] = 0;
        self.apply(Command::NodeUp(NodeUp {
            node: NodeId(id),
            storage: StorageId(id.into()),
            boot: BootCounter(1),
            registration: RegistrationCounter(registration),
            addresses: Addresses::default(),
            version: "test".into(),
            at: UnixMillis(0),
            feature_level: FeatureLevel::NEWEST,
        }));
    }

    fn incarnation(&self, id: u64) -> Incarnation {
        self.state.view().node(NodeId(id)).map_or(Incarnation(0), |node| node.incarnation)
    }

    fn down(&mut self, id: u64) {
        let (node, incarnation) = (NodeId(id), self.incarnation(id));
        let (reason, at) = (NodeDownReason::LeaseLapsed, UnixMillis(0));
        self.apply(Command::NodeDown(NodeDown { node, incarnation, reason, at, min_log_position: None }));
    }

    fn batch(&mut self, id: u64, changes: Vec<SessionChange>) {
        self.numbers[id as usize] += 1;
        let number = BatchNumber(self.numbers[id as usize]);
        let (node, incarnation, at) = (NodeId(id), self.incarnation(id), UnixMillis(0));
        self.apply(Command::Batch(Batch { node, incarnation, number, changes, at }));
    }

    fn open(&mut self, id: u64, devices: impl IntoIterator<Item = u64>) {
        self.batch(id, devices.into_iter().map(opening).collect());
    }

    fn now(&self) -> Cursor {
        Cursor { cluster: ClusterId(7), index: self.index, position: END }
    }

    /// Returns all events that a watch yields after the cursor `after`.
    async fn seen(&self, after: Cursor) -> Vec<(Cursor, String)> {
        let mut watch =
            self.history.watch(Some(after)).expect("cursor should be within the retained history");
        let mut seen = Vec::new();
        while let Ok(item) = tokio::time::timeout(std::time::Duration::from_millis(200), watch.next()).await {
            let item = item.expect("watch should not fail");
            seen.push((item.cursor, describe(&item.event)));
        }
        seen
    }
}

/// Returns a device name whose sort order differs from that of `number`.
fn device(number: u64) -> DeviceKey {
    let namespace = if number.is_multiple_of(3) { "b" } else { "a" };
    DeviceKey::new(namespace, &format!("d-{:x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}

fn opening(number: u64) -> SessionChange {
    let groups = vec![if number.is_multiple_of(2) { "even" } else { "odd" }.to_owned()];
    let profile = Profile::new(groups, std::collections::HashMap::new(), vec!["echo".into()], 1);
    let open = OpenSession {
        instance: InstanceId(number + 1),
        attach_number: AttachNumber(1),
        profile: Arc::new(profile),
        remote_addr: "".into(),
        only_if: None,
    };
    SessionChange { device: device(number), kind: ChangeKind::Open(open) }
}

fn describe(event: &Event) -> String {
    match event {
        Event::Closed { device, session, cause, profile } => {
            format!("closed {device} {} {cause:?} {:?}", session.epoch, profile.groups)
        }
        Event::Opened { device, session, .. } => format!("opened {device} {}", session.epoch),
        other => format!("{other:?}"),
    }
}

#[tokio::test]
async fn node_loss_closes_sessions_in_device_name_order() {
    let mut replica = Replica::new();
    replica.open(1, 0..DEVICES);
    replica.open(2, [DEVICES]);
    let before = replica.now();
    replica.down(1);
    let seen = replica.seen(before).await;
    assert_eq!(seen.len() as u64, DEVICES);
    let mut names: Vec<_> = (0..DEVICES).map(device).collect();
    names.sort_by(|a, b| (&a.namespace, &a.device).cmp(&(&b.namespace, &b.device)));
    for (position, ((cursor, text), device)) in (0..).zip(seen.iter().zip(&names)) {
        assert_eq!((cursor.index, cursor.position), (replica.index, position));
        assert!(text.starts_with(&format!("closed {device} ")) && text.contains("NodeLost"), "{text}");
    }
}

#[tokio::test]
async fn watch_resumes_within_node_loss_without_gaps_or_duplicates() {
    let mut replica = Replica::new();
    replica.open(1, 0..DEVICES);
    let before = replica.now();
    replica.down(1);
    // Most devices move to the other node before the watch reads.
    replica.open(2, 0..DEVICES - 7);
    let whole = replica.seen(before).await;
    assert_eq!(whole.len() as u64, 2 * DEVICES - 7);
    for at in (0..whole.len()).step_by(37).chain([WATCH_AHEAD - 1, WATCH_AHEAD, DEVICES as usize - 1]) {
        let mut watch =
            replica.history.watch(Some(whole[at].0)).expect("watch should resume from the cursor");
        for expected in &whole[at + 1..] {
            let item = watch.next().await.expect("resumed watch should yield the remaining events");
            assert_eq!(
                (item.cursor, describe(&item.event)),
                *expected,
                "wrong event after resuming from position {at}"
            );
        }
    }
}

#[tokio::test]
async fn watch_resumes_within_node_loss_on_another_replica() {
    let mut replicas = [Replica::new(), Replica::new()];
    for replica in &mut replicas {
        replica.open(1, 0..DEVICES);
        replica.down(1);
    }
    let start = Cursor { cluster: ClusterId(7), index: LogIndex(3), position: END };
    let one = replicas[0].seen(start).await;
    assert_eq!(one, replicas[1].seen(start).await);
    let middle = DEVICES as usize + 100;
    assert_eq!(one[middle + 1..], replicas[1].seen(one[middle].0).await);
}

#[tokio::test]
async fn registration_ends_previous_live_incarnation() {
    let mut replica = Replica::new();
    replica.open(1, 0..3);
    let before = replica.now();
    replica.up(1, 2);
    let seen = replica.seen(before).await;
    assert_eq!(seen.len(), 3);
    assert!(seen.iter().all(|(cursor, text)| cursor.index == replica.index && text.contains("NodeLost")));
}

#[tokio::test]
async fn sweeping_lost_sessions_emits_no_events() {
    let mut replica = Replica::new();
    replica.open(1, 0..4);
    let epoch = |position| Epoch::new(0, LogIndex(4), position);
    replica.down(1);
    let before = replica.now();
    replica.apply(Command::Sweep(Sweep { rows: vec![(device(0), epoch(0)), (device(1), epoch(1))] }));
    replica.batch(
        2,
        vec![SessionChange { device: device(2), kind: ChangeKind::Close(epoch(2), Default::default()) }],
    );
    replica.open(2, [3]);
    let seen = replica.seen(before).await;
    assert_eq!(seen.len(), 1, "{seen:?}");
    assert!(seen[0].1.starts_with("opened"));
}

#[tokio::test]
async fn excess_lost_sessions_expire_older_cursors() {
    let replica = Replica::new();
    let before = replica.now();
    let down = |sessions| Event::NodeDown {
        node: NodeId(1),
        incarnation: Incarnation(2),
        sessions,
        at: UnixMillis(0),
        stopped: false,
    };
    let at = |index| Cursor { index: LogIndex(index), ..before };
    replica.history.applied(LogIndex(10), &[down(WATCH_LOST_SESSIONS / 2 + 1)]);
    assert!(replica.history.watch(Some(before)).is_ok());
    replica.history.applied(LogIndex(11), &[down(WATCH_LOST_SESSIONS / 2 + 1)]);
    let old = replica.history.watch(Some(before));
    assert_eq!(old.err(), Some(WatchError::TooOld { asked: before.index, oldest: LogIndex(10) }));
    assert!(replica.history.watch(Some(at(10))).is_ok(), "newer node loss should remain in the history");
    replica.history.applied(LogIndex(12), &[down(WATCH_LOST_SESSIONS + 1)]);
    assert!(replica.history.watch(Some(at(11))).is_err());
    assert!(replica.history.watch(Some(at(12))).is_ok());
}

#[tokio::test]
async fn slow_watch_fails_during_node_loss_events() {
    let mut replica = Replica::new();
    replica.open(1, 0..DEVICES);
    let mut watch =
        replica.history.watch(Some(replica.now())).expect("watch should start at the current cursor");
    replica.down(1);
    watch.next().await.expect("watch should yield the first close event");
    let down = Event::NodeDown {
        node: NodeId(2),
        incarnation: Incarnation(3),
        sessions: WATCH_LOST_SESSIONS + 1,
        at: UnixMillis(0),
        stopped: false,
    };
    replica.history.applied(LogIndex(50), &[down]);
    let mut read = 1;
    let error = loop {
        match watch.next().await {
            Ok(_) => read += 1,
            Err(error) => break error,
        }
    };
    assert!(read <= WATCH_AHEAD && matches!(error, WatchError::TooOld { .. }), "{read} {error}");
}
