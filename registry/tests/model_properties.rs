//! Property tests that apply random logs to the state machine.

#[path = "model_world/steps.rs"]
mod steps;
#[path = "model_world/world.rs"]
mod world;

use proptest::{collection::vec, prelude::*};
use rollcall_registry::{
    codec::{command_from_proto, command_to_proto},
    commands::{ChangeKind, Command},
    model::{
        event::Event,
        ids::{DeviceCommandId, LogIndex},
        invariants,
        response::Response,
        state::State,
    },
    view::{DeviceCommandFilter, DeviceView, Route},
};
use steps::{Change, Step, change, step, steps};
use world::{World, refused_positions, restored};

proptest! {
    #[test]
    fn random_logs_preserve_all_invariants(steps in steps()) {
        let mut world = World::new();
        for step in &steps {
            let (before, level) = (world.state.view().counts().devices, world.state.view().feature_level());
            let events = world.step(step).map(|applied| applied.events).unwrap_or_default();
            invariants::check(&world.state).unwrap();
            invariants::level_never_falls(level, world.state.view().feature_level()).unwrap();
            let removed = events.iter().filter(|event| matches!(event, Event::Removed { .. })).count() as u64;
            prop_assert!(world.state.view().counts().devices + removed >= before);
        }
    }

    #[test]
    fn late_close_never_removes_newer_session(steps in steps(), number in 0..steps::DEVICES, age in 0..3_usize) {
        let mut world = World::new();
        for step in &steps {
            world.step(step);
        }
        world.step(&Step::Up { node: 1, registration: steps::Registering::Next });
        let close = Change::Close { device: number, age };
        let ChangeKind::Close(epoch, _) = world.change(&close).kind else { unreachable!() };
        let before = world.views();
        let applied = world.step(&Step::Batch { node: 1, changes: vec![close] }).unwrap();
        prop_assert!(refused_positions(&applied).is_some());
        for (at, (before, after)) in before.iter().zip(world.views()).enumerate() {
            if at == usize::from(number) {
                invariants::a_late_close_removes_nothing(before.as_ref(), epoch, after.as_ref()).unwrap();
            } else {
                prop_assert_eq!(before, &after);
            }
        }
    }

    #[test]
    fn batch_equals_applying_changes_individually(steps in steps(), changes in vec(change(), 0..12)) {
        let (mut whole, mut single) = (World::new(), World::new());
        for world in [&mut whole, &mut single] {
            for step in &steps {
                world.step(step);
            }
            world.step(&Step::Up { node: 1, registration: steps::Registering::Next });
        }
        let refused = whole.step(&Step::Batch { node: 1, changes: changes.clone() });
        let refused = refused_positions(&refused.unwrap()).unwrap();
        // A node that builds a batch can only refer to epochs from earlier entries.
        let changes: Vec<_> = changes.iter().map(|change| single.change(change)).collect();
        let mut refused_singly = Vec::new();
        for (position, change) in (0_u32..).zip(changes) {
            let Command::Batch(mut batch) = single.next_batch(1) else { unreachable!() };
            batch.changes = vec![change];
            let applied = single.apply(Command::Batch(batch));
            if !refused_positions(&applied).unwrap().is_empty() {
                refused_singly.push(position);
            }
        }
        prop_assert_eq!(refused, refused_singly);
        let without_epoch = |views: Vec<Option<DeviceView>>| -> Vec<_> {
            let session = |view: &DeviceView| {
                view.session.map(|held| (held.node, held.incarnation, held.instance, held.attach_number))
            };
            views.into_iter().map(|view| view.map(|view| (session(&view), view.profile))).collect()
        };
        prop_assert_eq!(without_epoch(whole.views()), without_epoch(single.views()));
    }

    #[test]
    fn restored_snapshot_equals_original_state(steps in steps(), more in vec(step(), 0..20)) {
        let mut world = World::new();
        for step in &steps {
            world.step(step);
        }
        let view = world.state.snapshot();
        let copy = restored(&world.state);
        prop_assert_eq!(copy.digest(), world.state.digest());
        invariants::check(&copy).unwrap();
        assert_same_lookups(&copy, &world.state);
        let mut bytes = Vec::new();
        view.write(&mut bytes).unwrap();
        let digest = view.digest();
        for step in &more {
            world.step(step);
        }
        // Entries applied after a snapshot was taken must not affect it.
        let mut later = Vec::new();
        view.write(&mut later).unwrap();
        prop_assert_eq!(bytes, later);
        prop_assert_eq!(digest, view.digest());
    }

    #[test]
    fn same_log_yields_same_state_responses_and_events(steps in steps(), cut in 0..60_usize) {
        let mut world = World::new();
        for step in steps.iter().filter(|step| !matches!(step, Step::Restore | Step::Blank)) {
            world.step(step);
        }
        // One replica applies all entries, while the other starts from an intermediate snapshot.
        let (mut straight, mut rejoined) = (State::new(), State::new());
        for (at, (index, command)) in world.log.iter().enumerate() {
            let command = command_from_proto(command_to_proto(command)).unwrap();
            if at == cut {
                rejoined.install(restored(&straight));
            }
            let applied = straight.apply(*index, &command);
            if at >= cut {
                prop_assert_eq!(applied, rejoined.apply(*index, &command));
            }
        }
        prop_assert_eq!(straight.digest(), world.state.digest());
        invariants::replicas_equal(&straight, &world.state).unwrap();
        if cut < world.log.len() {
            invariants::replicas_equal(&straight, &rejoined).unwrap();
        }
    }

    #[test]
    fn reapplying_entry_is_idempotent(steps in steps()) {
        let mut world = World::new();
        for step in &steps {
            world.step(step);
            let Some((_, command)) = world.log.last().cloned() else { continue };
            let digest = world.state.digest();
            let applied = world.apply(command);
            prop_assert!(applied.events.is_empty(), "{:?}", applied);
            prop_assert_eq!(digest, world.state.digest());
        }
    }
}

/// Asserts that all lookups return the same results on both states.
fn assert_same_lookups(one: &State, other: &State) {
    let (one, other) = (one.view(), other.view());
    assert_eq!((one.counts(), one.registration_policy()), (other.counts(), other.registration_policy()));
    assert_eq!((one.feature_level(), one.access_rules()), (other.feature_level(), other.access_rules()));
    assert_eq!(one.revocations(), other.revocations());
    for namespace in ["even", "odd"] {
        assert_eq!(
            one.enrolled_after(namespace, None, 100, |_| true),
            other.enrolled_after(namespace, None, 100, |_| true)
        );
    }
    assert_eq!(one.nodes(), other.nodes());
    assert_eq!((one.cluster_id(), one.token_key()), (other.cluster_id(), other.token_key()));
    assert_eq!(one.applied_index(), other.applied_index());
    assert_eq!(one.device_command_counts(), other.device_command_counts());
    for namespace in ["even", "odd"] {
        let filter = DeviceCommandFilter { namespace, ..Default::default() };
        let commands = one.device_commands_after(DeviceCommandId(0), &filter, 100);
        assert_eq!(commands, other.device_commands_after(DeviceCommandId(0), &filter, 100));
        let listed = one.devices_after(namespace, None, &Default::default(), 100);
        assert_eq!(listed, other.devices_after(namespace, None, &Default::default(), 100));
        assert_eq!(one.groups_after(namespace, None, 100), other.groups_after(namespace, None, 100));
        let policies = one.group_policies_after(namespace, None, 100);
        assert_eq!(policies, other.group_policies_after(namespace, None, 100));
        for view in listed {
            let route: Route = one.route(namespace, &view.key.device);
            assert_eq!(route, other.route(namespace, &view.key.device));
        }
    }
}

#[test]
fn batch_exceeding_epoch_position_range_is_rejected() {
    let mut world = World::new();
    let close = world.change(&Change::Close { device: 1, age: 0 });
    let Command::Batch(mut batch) = world.next_batch(1) else { unreachable!() };
    batch.changes = vec![close; 4_097];
    let applied = world.apply(Command::Batch(batch.clone()));
    assert!(matches!(applied.response, Response::Refused(_)), "{:?}", applied.response);
    batch.changes.pop();
    let applied = world.apply(Command::Batch(batch));
    assert_eq!(refused_positions(&applied).unwrap().len(), 4_096);
}

#[test]
fn existing_view_reflects_installed_snapshot() {
    let mut world = World::new();
    let open = Change::Open { device: 1, instance: 1, attach_number: 1, profile: 1, only_if: None };
    world.step(&Step::Batch { node: 1, changes: vec![open] });
    let mut late = State::new();
    let view = late.view();
    assert_eq!(view.applied_index(), LogIndex(0));
    late.install(restored(&world.state));
    assert_eq!(view.applied_index(), world.state.applied_index());
    assert_eq!(view.counts().sessions, 1);
    assert!(matches!(view.route("odd", "device-1"), Route::Held { .. }));
}
