//! Tests of at-most-once delivery, keys and rollouts, run against the whole state machine.

use std::collections::HashMap;

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;

use super::*;
use crate::{
    commands::{
        Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeUp, OpenSession, SessionChange,
        command_from_proto, command_to_proto, level_of,
    },
    limits::{COMMANDS_OF_DEVICE, ROLLOUT_RETURN_GRACE},
    model::{
        device_command::{
            DeviceCommand, DeviceCommandOptions, DeviceCommandRequest, DeviceCommandResult,
            DeviceCommandState as Is,
            rollout::{Rollout, RolloutCounts, RolloutPlan, RolloutStatus},
        },
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceCommandId, DeviceKey, Incarnation,
            InstanceId, NodeId, RegistrationCounter, StorageId,
        },
        invariants::device_commands_are_indexed,
        node::Addresses,
        profile::Profile,
    },
};

const DEVICES: usize = 8;
const WAIT: u64 = 60_000;
const GRACE: u64 = ROLLOUT_RETURN_GRACE.as_millis() as u64;
const EXPIRY: u64 = 1 << 40;

fn key(device: usize) -> DeviceKey {
    DeviceKey::new("", &format!("d{device}"))
}

fn request(key: &str, options: DeviceCommandOptions) -> DeviceCommandRequest {
    DeviceCommandRequest {
        namespace: "default".into(),
        group: "all".into(),
        action: "install".into(),
        key: key.into(),
        payload: Bytes::new(),
        content_type: "".into(),
        metadata: Vec::new(),
        timeout: None,
        max_attempts: 10,
        created_at: UnixMillis(1),
        expires_at: UnixMillis(EXPIRY),
        sender: "".into(),
        sender_address: "".into(),
        options: Some(DeviceCommandOptions { content_digest: 1, ..options }),
    }
}

fn store(request: DeviceCommandRequest, devices: usize) -> DeviceCommandChange {
    let devices = (0..devices).map(|device| key(device).device).collect();
    DeviceCommandChange::Store { request: StoredRequest::New(Box::new(request)), devices }
}

/// A cluster of one node, whose commands all have the key `k`.
struct World {
    state: State,
    now: u64,
    batches: u64,
    /// A device that has a session but shows no sign of life.
    silent: Option<usize>,
}

impl World {
    fn new() -> Self {
        let mut world = Self { state: State::new(), now: 1, batches: 0, silent: None };
        let (node, storage) = (NodeId(1), StorageId(1));
        let member = FoundingMember { node, name: "n1".into(), storage, addresses: Addresses::default() };
        world.apply(&Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(1),
            members: vec![member],
            token_key: [0; 32],
            epoch_base: 0,
            registration: Default::default(),
        }));
        world.apply(&Command::NodeUp(NodeUp {
            node,
            storage,
            boot: BootCounter(1),
            registration: RegistrationCounter(1),
            addresses: Addresses::default(),
            version: "1".into(),
            at: UnixMillis(1),
            feature_level: FeatureLevel::NEWEST,
        }));
        world
    }

    /// Starts a rollout to devices that are all offline.
    fn with_rollout(percentages: &[u32], max_failed: u64, max_failed_ppm: u32) -> Self {
        let mut world = Self::new();
        world.change(DeviceCommandChange::CreateRollout(Box::new(request("k", Default::default()))));
        let options = DeviceCommandOptions { rollout_id: world.rollout().id.0, ..Default::default() };
        world.change(store(request("k", options), DEVICES));
        let waves_ppm = percentages.iter().map(|percent| percent * 10_000).collect();
        let plan = RolloutPlan { waves_ppm, max_failed, max_failed_ppm, wait_ms: WAIT, ..Default::default() };
        world.control(RolloutChange::Plan(plan));
        world
    }

    /// Applies `command` as it would be read from the log.
    fn apply(&mut self, command: &Command) {
        let decoded = command_from_proto(command_to_proto(command)).unwrap();
        self.state.apply(LogIndex(self.state.applied_index().0 + 1), &decoded);
    }

    fn change(&mut self, change: DeviceCommandChange) {
        self.apply(&ChangeDeviceCommands { at: UnixMillis(self.now), changes: vec![change] }.into());
    }

    fn control(&mut self, change: RolloutChange) {
        self.change(DeviceCommandChange::ChangeRollout { rollout: self.rollout().id, change });
    }

    fn session(&mut self, device: usize, kind: ChangeKind) {
        self.batches += 1;
        self.apply(&Command::Batch(Batch {
            node: NodeId(1),
            incarnation: Incarnation(2),
            number: BatchNumber(self.batches),
            at: UnixMillis(self.now),
            changes: vec![SessionChange { device: key(device), kind }],
        }));
    }

    fn attach(&mut self, device: usize, instance: u64) {
        self.detach(device);
        let open = OpenSession {
            instance: InstanceId(instance),
            attach_number: AttachNumber(self.batches + 1),
            profile: Arc::new(Profile::new(["all"], [("floor", "1")], ["install"], 1)),
            remote_addr: "".into(),
            only_if: None,
        };
        self.session(device, ChangeKind::Open(open));
    }

    fn detach(&mut self, device: usize) {
        if let Some(session) = self.state.view().device(&key(device)).and_then(|it| it.session) {
            self.session(device, ChangeKind::Close(session.epoch, Default::default()));
        }
    }

    fn rollout(&self) -> Arc<Rollout> {
        self.state.view().rollouts().remove(0)
    }

    fn command(&self, device: usize) -> Arc<DeviceCommand> {
        self.state.view().device_command_of_key(&key(device), "k").unwrap()
    }

    /// Lets time pass, and runs the leader's survey.
    fn tick(&mut self, millis: u64) {
        self.now += millis;
        let draft = self.state.view().survey(&self.rollout(), UnixMillis(self.now));
        let alive = draft.due.iter().take_while(|it| Some(it.device_key()) != self.silent.map(key)).count();
        let survey = draft.finish(alive);
        // A repeated entry must have no further effect.
        (0..2).for_each(|_| self.control(RolloutChange::Observe(survey)));
    }

    /// Returns whether a new attempt was recorded.
    fn send(&mut self, device: usize) -> bool {
        let Some(session) = self.state.view().device(&key(device)).and_then(|it| it.session) else { return false };
        let (command, after) = (self.command(device).id, self.command(device).last_attempt_id());
        self.change(DeviceCommandChange::Send { command, epoch: session.epoch, after });
        self.command(device).last_attempt_id() != after
    }

    fn end_attempt(&mut self, device: usize, not_executed: bool) {
        let (command, attempt) = (self.command(device).id, self.command(device).last_attempt_id());
        self.change(DeviceCommandChange::EndAttempt { command, attempt, not_executed, failure: Bytes::new() });
    }

    fn finish(&mut self, device: usize, succeeds: bool) {
        let result = if succeeds { DeviceCommandResult::Response } else { DeviceCommandResult::Failure };
        self.change(DeviceCommandChange::Finish { command: self.command(device).id, result: result(Bytes::new()) });
    }

    /// Connects the devices, and returns those that are sent the command.
    fn offer(&mut self, devices: std::ops::Range<usize>) -> Vec<usize> {
        devices.clone().for_each(|device| self.attach(device, 1));
        self.tick(1);
        devices.filter(|device| self.send(*device)).collect()
    }

    fn assert_survives_snapshot(&self) {
        let mut bytes = Vec::new();
        let records = self.state.snapshot().write(&mut bytes).unwrap();
        assert_eq!(records, self.state.snapshot().records());
        let restored = State::restore(&mut &bytes[..]).unwrap();
        assert_eq!(restored.digest(), self.state.digest());
        assert_eq!(restored.view().rollouts(), self.state.view().rollouts());
        assert_eq!(restored.view().device_command_counts(), self.state.view().device_command_counts());
        device_commands_are_indexed(&self.state).unwrap();
    }
}

#[test]
fn decoded_entry_has_no_spare_capacity() -> anyhow::Result<()> {
    let changes = vec![DeviceCommandChange::Cancel(DeviceCommandId(1))];
    let bytes = ChangeDeviceCommands { at: UnixMillis(1), changes }.to_proto().encode_to_vec();
    let decoded = ChangeDeviceCommands::from_proto(proto::ChangeDeviceCommands::decode(&bytes[..])?)?;
    assert_eq!(decoded.changes.capacity(), 1);
    Ok(())
}

#[test]
fn only_new_formats_need_feature_level_11() {
    let level = |change| {
        level_of(&command_to_proto(&ChangeDeviceCommands { at: UnixMillis(1), changes: vec![change] }.into()))
    };
    let new = request("k", Default::default());
    assert_eq!(level(store(DeviceCommandRequest { options: None, ..new.clone() }, 1)), FeatureLevel::OLDEST);
    assert_eq!(level(store(new, 1)), FeatureLevel::V0_4);
    assert_eq!(level(DeviceCommandChange::Withdraw(DeviceCommandId(1))), FeatureLevel::V0_4);
}

#[test]
fn only_idempotent_and_older_commands_reach_a_restarted_agent() {
    let once = request("k", Default::default());
    let idempotent = request("k", DeviceCommandOptions { idempotent: true, ..Default::default() });
    let older = DeviceCommandRequest { options: None, ..once.clone() };
    for (request, state) in [(once, Is::Unanswered), (idempotent, Is::Sent), (older, Is::Sent)] {
        let mut world = World::new();
        world.change(store(request, 1));
        for (instance, not_executed) in [(1, true), (2, false), (2, false)] {
            world.attach(0, instance);
            assert!(world.send(0));
            world.end_attempt(0, not_executed);
        }
        world.attach(0, 3);
        world.send(0);
        assert_eq!(world.command(0).state, state);
    }
}

#[test]
fn withdrawn_command_finishes_or_is_cancelled_if_it_never_started() {
    let mut world = World::new();
    world.change(store(request("k", Default::default()), 3));
    for device in 0..3 {
        world.attach(device, 1);
        assert!(device == 2 || world.send(device));
        world.change(DeviceCommandChange::Withdraw(world.command(device).id));
        assert!(!world.command(device).must_be_stopped());
    }
    world.assert_survives_snapshot();
    world.finish(0, true);
    world.end_attempt(1, true);
    assert_eq!([0, 1, 2].map(|device| world.command(device).state), [Is::Succeeded, Is::Cancelled, Is::Cancelled]);
}

#[test]
fn key_outlives_its_evicted_command_until_the_expiry() {
    let mut world = World::new();
    let has_command = |world: &World| world.state.view().device_command_of_key(&key(0), "k").is_some();
    world.change(store(request("k", Default::default()), 1));
    world.finish(0, true);
    for number in 0..COMMANDS_OF_DEVICE {
        world.change(store(request(&number.to_string(), Default::default()), 1));
    }
    world.change(DeviceCommandChange::Cancel(world.state.view().open_device_commands(&key(0))[0].id));
    world.change(DeviceCommandChange::ForgetKeys);
    world.change(store(request("k", Default::default()), 1));
    assert!(!has_command(&world));
    assert_eq!(world.state.view().spent_command_key(&key(0), "k").unwrap().state, Is::Succeeded);
    world.assert_survives_snapshot();
    world.now = EXPIRY;
    world.change(DeviceCommandChange::ForgetKeys);
    world.change(store(request("k", Default::default()), 1));
    assert!(has_command(&world));
}

#[test]
fn wave_waits_for_offline_devices_and_a_failure_protects_the_rest() {
    let mut world = World::with_rollout(&[25, 100], 0, 0);
    (0..3).for_each(|_| world.tick(10 * WAIT));
    assert_eq!(world.offer(3..DEVICES), [3, 4]);
    world.finish(3, false);
    assert_eq!(world.rollout().status, RolloutStatus::TooManyFailures);
    assert_eq!(world.command(4).state, Is::Sent);
    world.finish(4, true);
    world.change(DeviceCommandChange::Retry(world.command(3).id));
    assert!(!world.send(3));
    world.control(RolloutChange::Resume(1));
    assert_eq!(world.offer(0..DEVICES), [3]);
    world.finish(3, false);
    world.control(RolloutChange::Resume(1));
    assert!(world.rollout().is_paused(), "a repeated entry must not end a later pause");
    world.control(RolloutChange::Resume(2));
    world.tick(1);
    world.tick(WAIT);
    assert_eq!(world.offer(0..DEVICES), [0, 1, 2, 5, 6, 7]);
}

#[test]
fn update_that_takes_its_devices_down_does_not_pass() {
    for (has_replied, returns) in [(true, false), (false, false), (true, true)] {
        let mut world = World::with_rollout(&[10, 100], 0, 0);
        assert_eq!(world.offer(0..DEVICES), [0]);
        if has_replied {
            world.finish(0, true);
        }
        world.tick(1);
        world.detach(0);
        world.tick(WAIT);
        assert!(!world.send(1));
        if returns {
            world.attach(0, 2);
        }
        world.tick(GRACE);
        assert_eq!(world.send(1), returns);
        assert_eq!(world.rollout().status == RolloutStatus::DevicesLost, !returns);
    }
}

#[test]
fn limit_protects_devices_that_connect_after_the_last_wave() {
    let mut world = World::with_rollout(&[100], 0, 0);
    assert_eq!(world.offer(0..1), [0]);
    world.finish(0, true);
    world.tick(1);
    world.tick(WAIT);
    assert_eq!(world.rollout().wave(), None);
    assert_eq!(world.offer(1..2), [1]);
    world.finish(1, false);
    assert!(world.offer(2..DEVICES).is_empty());
}

#[test]
fn session_without_a_sign_of_life_does_not_pass_a_wave_and_only_resuming_accepts_its_loss() {
    let mut world = World::with_rollout(&[10, 100], 0, 0);
    assert_eq!(world.offer(0..DEVICES), [0]);
    world.finish(0, true);
    world.silent = Some(0);
    (0..5).for_each(|_| world.tick(WAIT));
    assert!(!world.send(1) && !world.rollout().is_paused());
    world.detach(0);
    for (change, continues) in [(RolloutChange::Retry(1), false), (RolloutChange::Resume(2), true)] {
        (0..2).for_each(|_| world.tick(GRACE));
        assert_eq!(world.rollout().status, RolloutStatus::DevicesLost);
        world.control(change);
        world.tick(1);
        assert_eq!(world.send(1), continues);
    }
}

#[test]
fn devices_that_die_one_by_one_after_the_last_wave_add_up() {
    let mut world = World::with_rollout(&[100], 1, 0);
    for device in 0..4 {
        assert_eq!(world.offer(device..device + 1), [device]);
        world.finish(device, true);
        if device < 2 {
            // These outlive the waiting time, and are switched off later.
            (0..2).for_each(|_| world.tick(WAIT));
        }
        world.detach(device);
        (0..3).for_each(|_| world.tick(WAIT));
    }
    assert_eq!((world.rollout().status, world.rollout().progress.lost), (RolloutStatus::DevicesLost, 2));
    assert!(world.offer(4..DEVICES).is_empty());

    world.control(RolloutChange::Retry(1));
    assert!(!world.send(4) && world.offer(4..DEVICES).is_empty() && !world.rollout().is_paused());
    assert_eq!(world.offer(3..5), [4], "one lost device has returned, and the other is within the limit");
}

#[test]
fn first_wave_without_a_surviving_success_pauses_within_the_limit() {
    for (succeeds, status) in [(false, RolloutStatus::TooManyFailures), (true, RolloutStatus::DevicesLost)] {
        let mut world = World::with_rollout(&[10, 100], 3, 0);
        assert_eq!(world.offer(0..DEVICES), [0]);
        world.finish(0, succeeds);
        world.detach(0);
        (0..3).for_each(|_| world.tick(WAIT));
        assert_eq!(world.rollout().status, status);
        world.control(RolloutChange::Resume(1));
        (0..2).for_each(|_| world.tick(WAIT));
        assert!(world.send(1));
    }
}

#[test]
fn percentage_refers_to_the_connected_devices() {
    for (connected, is_paused) in [(DEVICES, false), (3, true)] {
        let mut world = World::with_rollout(&[100], 0, 250_000);
        (0..connected).for_each(|device| world.attach(device, 1));
        assert_eq!(world.offer(0..1), [0]);
        world.finish(0, false);
        assert_eq!(world.rollout().is_paused(), is_paused);
    }
}

#[test]
fn nothing_is_sent_before_the_start_time() {
    let mut world = World::with_rollout(&[100], 0, 0);
    world.control(RolloutChange::Plan(RolloutPlan { start_time_unix_ms: WAIT, ..world.rollout().plan.clone() }));
    assert!(world.offer(0..1).is_empty());
    world.tick(WAIT);
    assert!(world.send(0));
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Attach { instance: u64 },
    Detach,
    Send,
    EndAttempt { not_executed: bool },
    Finish { succeeds: bool },
    Tick(u64),
    Resume,
    Retry,
    Withdraw,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (1..3_u64).prop_map(|instance| Step::Attach { instance }),
        3 => Just(Step::Detach),
        24 => Just(Step::Send),
        6 => any::<bool>().prop_map(|not_executed| Step::EndAttempt { not_executed }),
        18 => prop::bool::weighted(0.8).prop_map(|succeeds| Step::Finish { succeeds }),
        12 => prop::sample::select(vec![1, GRACE, WAIT]).prop_map(Step::Tick),
        2 => Just(Step::Resume),
        3 => Just(Step::Retry),
        1 => Just(Step::Withdraw),
    ]
}

fn recount(world: &World) -> RolloutCounts {
    let mut counts = RolloutCounts::default();
    for command in (0..DEVICES).map(|device| world.command(device)) {
        *match (command.state, command.attempts, command.is_retry) {
            (Is::Queued, 0, false) => &mut counts.unsent,
            (Is::Queued, 0, true) => &mut counts.retrying,
            (Is::Queued | Is::Sent | Is::Running, ..) => &mut counts.running,
            (Is::Succeeded, ..) => &mut counts.succeeded,
            (Is::Failed | Is::Unanswered, ..) => &mut counts.failed,
            (Is::Expired, ..) => &mut counts.expired,
            (Is::Cancelled, ..) => &mut counts.cancelled,
        } += 1;
    }
    counts
}

proptest! {
    #[test]
    fn rollout_keeps_to_its_waves_and_its_limit_and_can_always_finish(
        waves in prop::sample::subsequence(vec![1, 25, 30, 75], 0..=3),
        max_failed in 0..3_u64,
        steps in prop::collection::vec((step(), 0..DEVICES), 0..250),
    ) {
        let waves = [waves, vec![100]].concat();
        let mut world = World::with_rollout(&waves, max_failed, 0);
        // The agent process that may have started each command.
        let mut started = HashMap::new();
        // The failures that an operator has seen, and when the last attempt began.
        let (mut accepted, mut last_sent) = (0, 0);
        for (step, device) in steps {
            let (before, command) = (world.rollout(), world.command(device));
            match step {
                Step::Attach { instance } => world.attach(device, instance),
                Step::Detach => world.detach(device),
                Step::Send => if world.send(device) {
                    last_sent = world.now;
                    let instance = world.command(device).last_attempt.as_ref().unwrap().instance;
                    if command.attempts == 0 {
                        prop_assert!(!before.is_paused() && before.counts.failed <= accepted + max_failed);
                        started.insert(command.id, instance);
                    }
                    prop_assert_eq!(started[&command.id], instance);
                },
                Step::EndAttempt { not_executed } => world.end_attempt(device, not_executed),
                Step::Finish { succeeds } if command.attempts > 0 => world.finish(device, succeeds),
                Step::Finish { .. } => {}
                Step::Tick(millis) => world.tick(millis),
                Step::Resume => {
                    accepted = if before.is_paused() { before.counts.failed } else { accepted };
                    world.control(RolloutChange::Resume(before.progress.pauses));
                }
                Step::Retry => world.change(DeviceCommandChange::Retry(command.id)),
                Step::Withdraw => world.change(DeviceCommandChange::Withdraw(command.id)),
            }
            let after = world.rollout();
            prop_assert_eq!(after.counts, recount(&world));
            let share = after.wave().map_or(100, |wave| waves[wave]) as usize;
            prop_assert!(after.admitted() as usize <= (DEVICES * share).div_ceil(100));
            if after.progress.passed != before.progress.passed && before.quota() < DEVICES as u64 {
                prop_assert!(after.admitted() >= before.quota() || after.counts.unsent == 0);
                prop_assert!(world.now >= last_sent + WAIT && !before.is_paused());
            }
        }
        world.assert_survives_snapshot();

        for _ in 0..2 * waves.len() + 2 {
            world.control(RolloutChange::Resume(world.rollout().progress.pauses));
            world.offer(0..DEVICES);
            for device in 0..DEVICES {
                if world.command(device).attempts > 0 {
                    world.finish(device, true);
                }
            }
            world.tick(1);
            world.tick(WAIT);
        }
        prop_assert_eq!(world.rollout().open(), 0);
    }
}
