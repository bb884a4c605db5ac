//! Tests that a restored cluster continues the device commands in the backup.

use super::*;
use crate::{
    commands::{ChangeDeviceCommands, DeviceCommandChange, RolloutChange, StoredRequest},
    model::{
        device_command::{
            DeviceCommandOptions, DeviceCommandRequest, DeviceCommandState,
            rollout::{RolloutPlan, RolloutStatus},
        },
        ids::AttemptId,
    },
};

fn request(options: Option<DeviceCommandOptions>) -> DeviceCommandRequest {
    DeviceCommandRequest {
        namespace: "default".into(),
        group: "all".into(),
        action: "echo".into(),
        key: "k".into(),
        payload: vec![7; 100].into(),
        content_type: "".into(),
        metadata: Vec::new(),
        timeout: None,
        max_attempts: 2,
        created_at: UnixMillis(1),
        expires_at: UnixMillis(1_000),
        sender: "".into(),
        sender_address: "".into(),
        options,
    }
}

fn store(request: DeviceCommandRequest) -> DeviceCommandChange {
    let devices = vec![device(1).device, device(2).device];
    DeviceCommandChange::Store { request: StoredRequest::New(Box::new(request)), devices }
}

/// Applies `change` as the next log entry.
fn apply(state: &mut State, change: DeviceCommandChange) {
    let index = LogIndex(state.applied_index().0 + 1);
    let command = ChangeDeviceCommands { at: UnixMillis(2), changes: vec![change] };
    state.apply(index, &Command::ChangeDeviceCommands(command));
}

#[test]
fn restored_cluster_resends_sent_command() {
    let directory = tempfile::tempdir().unwrap();
    let mut old = state(&[vec![1]]);
    apply(&mut old, store(request(None)));
    let command = old.view().open_device_commands(&device(1))[0].id;
    let send =
        |state: &State, after| DeviceCommandChange::Send { command, epoch: highest_epoch(state), after };
    let first = send(&old, AttemptId(0));
    apply(&mut old, first);
    let sent = old.view().device_command(command).unwrap();
    assert_eq!((sent.state, sent.attempts), (DeviceCommandState::Sent, 1));

    let new = restore(&saved(directory.path(), &old), &target(directory.path())).unwrap();
    let (mut state, _) = restored_state(&directory.path().join("data"));
    assert_eq!(state.view().device_command(command), Some(Arc::clone(&sent)));
    assert_eq!(state.view().device_command_counts(), old.view().device_command_counts());

    let up = NodeUp {
        node: new.node,
        storage: state.view().nodes()[0].storage,
        boot: BootCounter(1),
        registration: RegistrationCounter(1),
        addresses: Addresses::default(),
        version: "1".into(),
        at: UnixMillis(1),
        feature_level: FeatureLevel::NEWEST,
    };
    state.apply(LogIndex(new.index.0 + 1), &Command::NodeUp(up));
    let batch = Batch {
        node: new.node,
        incarnation: Incarnation(new.index.0 + 1),
        number: BatchNumber(1),
        at: UnixMillis(1),
        changes: vec![open(1, 100)],
    };
    state.apply(LogIndex(new.index.0 + 2), &Command::Batch(batch));
    let second = send(&state, sent.last_attempt_id());
    apply(&mut state, second);
    let again = state.view().device_command(command).unwrap();
    assert_eq!((again.state, again.attempts), (DeviceCommandState::Sent, 2));
    assert!(
        again.last_attempt_id() > sent.last_attempt_id(),
        "attempt id should not be reused after a restore"
    );
}

#[test]
fn restore_pauses_a_rollout_and_ends_its_commands_unless_they_are_idempotent() {
    for (idempotent, expected, failed) in
        [(false, DeviceCommandState::Unanswered, 2), (true, DeviceCommandState::Queued, 0)]
    {
        let directory = tempfile::tempdir().unwrap();
        let mut old = state(&[vec![1]]);
        let options = DeviceCommandOptions { idempotent, ..Default::default() };
        apply(&mut old, DeviceCommandChange::CreateRollout(Box::new(request(Some(options)))));
        let rollout = old.view().rollouts()[0].id;
        apply(&mut old, store(request(Some(DeviceCommandOptions { rollout_id: rollout.0, ..options }))));
        let change = RolloutChange::Plan(RolloutPlan { waves_ppm: vec![1], ..Default::default() });
        apply(&mut old, DeviceCommandChange::ChangeRollout { rollout, change });

        restore(&saved(directory.path(), &old), &target(directory.path())).unwrap();
        let (state, _) = restored_state(&directory.path().join("data"));
        assert_eq!(state.view().device_command_of_key(&device(1), "k").unwrap().state, expected);
        let rollout = state.view().rollout(rollout).unwrap();
        assert_eq!(
            (rollout.status, rollout.counts.failed, rollout.devices()),
            (RolloutStatus::Restored, failed, 2)
        );
    }
}
