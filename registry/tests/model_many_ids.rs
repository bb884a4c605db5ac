//! Tests for devices that keep changing their ids. Expired ids must take no memory or snapshot
//! space, and until they expire, snapshots list them in order.

use std::{env, fs, process, sync::Arc};

use prost::Message;
use rollcall_proto::storage::{SnapshotRecord, snapshot_record::Kind};
use rollcall_registry::{
    commands::{
        Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeUp, OpenSession, RemoveExpired,
        SessionChange,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceKey, Epoch, Incarnation, InstanceId,
            LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        invariants,
        node::Addresses,
        profile::Profile,
        state::State,
    },
};

use crate::child_process;

/// The environment variable that passes the number of waves (see `Churn::wave`) to the child
/// process.
const WAVES: &str = "ROLLCALL_TEST_WAVES";
const PER_WAVE: u64 = 10_000;
const PER_ENTRY: u64 = 500;

struct Churn {
    state: State,
    index: u64,
    batches: u64,
}

impl Churn {
    fn new() -> Self {
        let (node, storage, addresses) = (NodeId(1), StorageId(1), Addresses::default());
        let member = FoundingMember { node, name: "n1".into(), storage, addresses: addresses.clone() };
        let (cluster_id, token_key) = (ClusterId(1), [0; 32]);
        let mut churn = Self { state: State::new(), index: 0, batches: 0 };
        let founding = FoundCluster {
            cluster_id,
            members: vec![member],
            token_key,
            epoch_base: 0,
            registration: Default::default(),
        };
        churn.apply(Command::FoundCluster(founding));
        let (boot, registration, at) = (BootCounter(1), RegistrationCounter(1), UnixMillis(1));
        let (version, feature_level) = ("1".into(), FeatureLevel::NEWEST);
        let up = NodeUp { node, storage, boot, registration, addresses, version, at, feature_level };
        churn.apply(Command::NodeUp(up));
        churn
    }

    fn apply(&mut self, command: Command) -> LogIndex {
        self.index += 1;
        self.state.apply(LogIndex(self.index), &command);
        LogIndex(self.index)
    }

    fn batch(&mut self, at: u64, changes: Vec<SessionChange>) -> LogIndex {
        self.batches += 1;
        let (node, incarnation, number) = (NodeId(1), Incarnation(2), BatchNumber(self.batches));
        self.apply(Command::Batch(Batch { node, incarnation, number, changes, at: UnixMillis(at) }))
    }

    /// Runs one wave: attaches and disconnects `PER_WAVE` new devices, then expires their records.
    fn wave(&mut self, wave: u64) {
        let ids: Vec<DeviceKey> =
            (0..PER_WAVE).map(|number| DeviceKey::new("", &format!("phone-{wave:08}-{number:08}"))).collect();
        for devices in ids.chunks(PER_ENTRY as usize) {
            let opened = self.batch(wave, devices.iter().map(open).collect());
            let close = |(position, device): (u32, &DeviceKey)| SessionChange {
                device: device.clone(),
                kind: ChangeKind::Close(Epoch::new(0, opened, position), Default::default()),
            };
            self.batch(wave + 1, (0..).zip(devices).map(close).collect());
        }
        assert_eq!(self.state.view().counts().devices, PER_WAVE);
        let cutoff = UnixMillis(wave + 2);
        loop {
            let found = self.state.view().expired(Some(cutoff), 5_000).records;
            for devices in found.chunks(PER_ENTRY as usize) {
                let devices = devices.to_vec();
                self.apply(Command::RemoveExpired(RemoveExpired { cutoff, at: cutoff, devices }));
            }
            if found.is_empty() {
                break;
            }
        }
        assert_eq!(self.state.view().counts().devices, 0);
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.state.snapshot().write(&mut bytes).unwrap();
        bytes
    }
}

fn open(device: &DeviceKey) -> SessionChange {
    // Give every device a unique label, to check that its profile is freed too.
    let labels = [("serial", device.device.as_str())];
    let open = OpenSession {
        instance: InstanceId(7),
        attach_number: AttachNumber(1),
        profile: Arc::new(Profile::new(["sign"], labels, ["echo"], 1)),
        remote_addr: "".into(),
        only_if: None,
    };
    SessionChange { device: device.clone(), kind: ChangeKind::Open(open) }
}

/// Returns the resident memory of this process, assuming 4 KiB pages. Larger pages only make growth
/// appear smaller.
fn resident_bytes() -> usize {
    let statm = fs::read_to_string("/proc/self/statm").unwrap();
    statm.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() * 4_096
}

/// Runs in a child process, so that the memory of other tests is not counted.
fn assert_no_leak(waves: u64) {
    let mut child = process::Command::new(env::current_exe().unwrap());
    child.args(child_process::arguments("model_many_ids::child_plays_waves")).env(WAVES, waves.to_string());
    let output = child.output().unwrap();
    let passed = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
    assert!(output.status.success() && passed, "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn child_plays_waves() {
    let Ok(waves) = env::var(WAVES) else { return };
    let waves: u64 = waves.parse().unwrap();
    let mut churn = Churn::new();
    let empty = churn.snapshot().len();
    churn.wave(1);
    let after_one = resident_bytes();
    for wave in 2..=waves {
        churn.wave(wave);
    }
    let grown = resident_bytes().saturating_sub(after_one);
    invariants::check(&churn.state).unwrap();
    assert!(churn.snapshot().len() <= empty + 16, "the snapshot has grown from {empty} bytes");
    assert!(grown < 8 << 20, "resident memory grew by {grown} bytes after {waves} waves");
}

#[test]
fn expired_ids_leak_no_memory_or_snapshot_space() {
    assert_no_leak(10);
}

#[test]
#[ignore = "takes a minute in a debug build"]
fn million_expired_ids_leak_no_memory_or_snapshot_space() {
    assert_no_leak(100);
}

#[test]
fn large_snapshot_orders_devices_by_namespace_and_id() {
    let key = |number: u64| DeviceKey::new(["shops", "banks"][number as usize % 2], &format!("d{number}"));
    let devices: Vec<DeviceKey> = (0..2_000).map(key).collect();
    let mut churn = Churn::new();
    for devices in devices.chunks(PER_ENTRY as usize) {
        churn.batch(1, devices.iter().map(open).collect());
    }
    let (snapshot, mut written) = (churn.snapshot(), Vec::new());
    let mut rest = snapshot.as_slice();
    while !rest.is_empty() {
        if let Some(Kind::Device(record)) = SnapshotRecord::decode_length_delimited(&mut rest).unwrap().kind {
            written.push((record.namespace, record.device_id));
        }
    }
    let mut expected: Vec<_> =
        devices.iter().map(|key| (key.namespace.to_string(), key.device.to_string())).collect();
    expected.sort_unstable();
    assert_eq!(written, expected);
}
