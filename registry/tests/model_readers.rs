//! Tests that concurrent readers see each row atomically, and that the applied index never runs
//! ahead of the rows.

use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use rollcall_registry::{
    RegistryView,
    commands::{
        Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeDown, NodeDownReason, NodeUp,
        OpenSession, SessionChange,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceKey, Epoch, Incarnation, InstanceId,
            LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        node::Addresses,
        profile::Profile,
        state::State,
    },
    view::{DeviceSelector, Route},
};

const ENTRIES: u64 = 3_000;

#[test]
fn readers_see_atomic_rows_consistent_with_applied_index() {
    let mut state = founded();
    state.apply(LogIndex(3), &open(3));
    let done = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..2)
        .map(|_| {
            let (view, done) = (state.view(), Arc::clone(&done));
            thread::spawn(move || read(&view, &done))
        })
        .collect();
    let mut views = Vec::new();
    for index in 4..ENTRIES {
        state.apply(LogIndex(index), &open(index));
        if index.is_multiple_of(100) {
            views.push((state.digest(), state.snapshot()));
        }
    }
    done.store(true, Ordering::Release);
    for reader in readers {
        reader.join().unwrap();
    }
    assert!(views.iter().all(|(digest, view)| view.digest() == *digest));
}

/// Returns a cluster with one live node.
fn founded() -> State {
    let mut state = State::new();
    let node = NodeId(1);
    let (storage, addresses) = (StorageId(1), Addresses::default());
    let member = FoundingMember { node, name: "n1".into(), storage, addresses: addresses.clone() };
    let found = FoundCluster {
        cluster_id: ClusterId(1),
        members: vec![member],
        token_key: [0; 32],
        epoch_base: 0,
        registration: Default::default(),
    };
    let (boot, registration) = (BootCounter(1), RegistrationCounter(1));
    let (version, at, feature_level) = ("1".into(), UnixMillis(1), FeatureLevel::NEWEST);
    let up = NodeUp { node, storage, boot, registration, addresses, version, at, feature_level };
    state.apply(LogIndex(1), &Command::FoundCluster(found));
    state.apply(LogIndex(2), &Command::NodeUp(up));
    state
}

const CONNECTED: u64 = 300;

#[test]
fn visit_enabled_is_consistent_with_single_log_index() {
    let mut state = founded();
    (3..3 + CONNECTED).for_each(|index| drop(state.apply(LogIndex(index), &swap(index, false))));
    let done = Arc::new(AtomicBool::new(false));
    // Cover both paths: the group index, and the scan of all rows.
    let readers = [Some("sign"), None].map(|group| {
        let (view, done) = (state.view(), Arc::clone(&done));
        thread::spawn(move || scan_until_done(&view, group, &done))
    });
    for index in 3 + CONNECTED..ENTRIES {
        state.apply(LogIndex(index), &swap(index, true));
    }
    done.store(true, Ordering::Release);
    for reader in readers {
        assert!(reader.join().unwrap() > 0, "reader should complete at least one scan");
    }
}

#[test]
fn connected_devices_are_selected_by_group_labels_and_holder() {
    let mut state = founded();
    state.apply(LogIndex(3), &swap(3, false));
    let view = state.view();
    let seen = |group, labels: &[(&str, &str)]| {
        let mut seen = Vec::new();
        let selector = DeviceSelector { namespace: "", group, labels };
        let index = view.visit_enabled(&selector, |device, is_connected| {
            if !is_connected {
                return ControlFlow::Continue(());
            }
            seen.push(device.to_owned());
            ControlFlow::Continue(())
        });
        (index.0, seen)
    };
    assert_eq!(seen(Some("sign"), &[]), (3, vec!["d3".to_owned()]));
    assert_eq!(seen(None, &[("site", "hz1")]).1, ["d3"]);
    assert!(seen(None, &[("site", "moon")]).1.is_empty() && seen(Some("other"), &[]).1.is_empty());
    let (node, incarnation, at) = (NodeId(1), Incarnation(2), UnixMillis(1));
    let down =
        NodeDown { node, incarnation, reason: NodeDownReason::LeaseLapsed, min_log_position: None, at };
    state.apply(LogIndex(4), &Command::NodeDown(down));
    assert_eq!(seen(Some("sign"), &[]), (4, Vec::new()));
}

#[test]
fn batched_lookups_match_single_lookups() {
    let mut state = founded();
    (3..3 + CONNECTED).for_each(|index| drop(state.apply(LogIndex(index), &swap(index, false))));
    let view = state.view();
    let ids: Vec<String> = (0..2 * CONNECTED).map(|number| format!("d{}", number * 7 % 500)).collect();
    for asked in [&ids[..0], &ids[..1], &ids[..16], &ids[..17], &ids[..]] {
        let mut routes = Vec::new();
        view.routes_to(asked.iter().map(|id| ("", id.as_str())), |at, route| routes.push((at, route)));
        let expected: Vec<_> = asked.iter().map(|id| view.route("", id)).enumerate().collect();
        assert_eq!(routes, expected);
    }
    let mut same = 0;
    view.routes_to([("", "d3"); 40].into_iter(), |_, route| {
        same += usize::from(route == view.route("default", "d3"))
    });
    assert_eq!(same, 40);
}

#[test]
fn batched_lookups_do_not_starve_writer() {
    let mut state = founded();
    (3..3 + CONNECTED).for_each(|index| drop(state.apply(LogIndex(index), &swap(index, false))));
    let done = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = (0..2)
        .map(|_| {
            let (view, done) = (state.view(), Arc::clone(&done));
            // Each reader repeatedly locks the shard of the last device.
            let ids: Vec<String> = (0..64).map(|number| format!("d{}", 3 + number % 5)).collect();
            thread::spawn(move || {
                while !done.load(Ordering::Acquire) {
                    view.routes_to(ids.iter().map(|id| ("", id.as_str())), |_, _| ());
                }
            })
        })
        .collect();
    for index in 3 + CONNECTED..ENTRIES {
        state.apply(LogIndex(index), &swap(index, true));
    }
    done.store(true, Ordering::Release);
    readers.into_iter().for_each(|reader| reader.join().unwrap());
}

/// Returns the entry at `index`, which opens a session for the device `d<index>` and, if `close` is
/// set, closes the oldest session.
fn swap(index: u64, close: bool) -> Command {
    let Command::Batch(mut batch) = open(index) else { panic!("expected a batch command") };
    batch.changes[0].device = DeviceKey::new("", &format!("d{index}"));
    if close {
        let previous = index - CONNECTED;
        // The session was opened at position 0 of its batch.
        let epoch = Epoch::new(0, LogIndex(previous), 0);
        let device = DeviceKey::new("", &format!("d{previous}"));
        batch.changes.push(SessionChange { device, kind: ChangeKind::Close(epoch, Default::default()) });
    }
    Command::Batch(batch)
}

fn scan_until_done(view: &RegistryView, group: Option<&str>, done: &AtomicBool) -> usize {
    let selector = DeviceSelector { namespace: "", group, labels: &[] };
    let mut scans = 0;
    while !done.load(Ordering::Acquire) {
        let mut seen = Vec::new();
        let index = view.visit_enabled(&selector, |device, is_connected| {
            if !is_connected {
                return ControlFlow::Continue(());
            }
            seen.push(device[1..].parse::<u64>().unwrap());
            ControlFlow::Continue(())
        });
        seen.sort_unstable();
        let expected: Vec<u64> = (index.0 + 1 - CONNECTED..=index.0).collect();
        assert_eq!(seen, expected, "wrong connected devices at index {index}");
        scans += 1;
    }
    scans
}

/// Returns the entry at `index`, which opens a session for the device `d` with a capacity equal to
/// `index`.
fn open(index: u64) -> Command {
    let profile = Profile::new(["sign"], [("site", "hz1")], ["echo"], index as u32);
    let open = OpenSession {
        instance: InstanceId(index),
        attach_number: AttachNumber(1),
        profile: Arc::new(profile),
        remote_addr: "".into(),
        only_if: None,
    };
    Command::Batch(Batch {
        node: NodeId(1),
        incarnation: Incarnation(2),
        number: BatchNumber(index - 2),
        changes: vec![SessionChange { device: DeviceKey::new("", "d"), kind: ChangeKind::Open(open) }],
        at: UnixMillis(1),
    })
}

fn read(view: &RegistryView, done: &AtomicBool) {
    let mut newest = Epoch(0);
    while !done.load(Ordering::Acquire) {
        let applied = view.applied_index();
        let Route::Held { session, profile } = view.route("", "d") else {
            panic!("device should have a holder")
        };
        assert_eq!(session.instance.0, u64::from(profile.capacity));
        assert!(session.epoch >= newest && session.epoch >= Epoch::new(0, applied, 0));
        newest = session.epoch;
    }
}
