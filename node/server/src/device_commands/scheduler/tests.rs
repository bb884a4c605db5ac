//! Property tests and unit tests of the scheduler, run against a model of the registry, the rules
//! and the devices.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use rollcall_registry::model::{
    device_command::{DeviceCommandOptions, DeviceCommandRequest, DeviceCommandState},
    ids::UnixMillis,
};

use super::{
    device::HEAD_START,
    lines::{BURST, PACE},
    *,
};

/// The action that the `deny` rule matches.
const DENIED: &str = "denied";
/// The action that the `limit` rule matches.
const LIMITED: &str = "limited";
/// The action that no rule matches.
const FREE: &str = "free";
const RETRY: Duration = Duration::from_secs(1);

/// The model state that the scheduler reads.
#[derive(Debug, Default)]
struct World {
    /// Epoch and capacity.
    sessions: BTreeMap<DeviceKey, (Epoch, u32)>,
    open: BTreeMap<DeviceKey, Vec<Arc<DeviceCommand>>>,
    elsewhere: BTreeSet<DeviceCommandId>,
    disconnected: BTreeSet<Epoch>,
    denies: bool,
    /// The `limit` rule refuses this many times, and then admits.
    refusals: u64,
    admission_requests: u64,
    quota: Option<u64>,
}

impl Context for World {
    type Permit = ();

    fn queue(&self, device: &DeviceKey) -> Option<Queue> {
        let (epoch, capacity) = *self.sessions.get(device)?;
        Some(Queue { epoch, capacity, commands: self.open.get(device).cloned().unwrap_or_default() })
    }

    fn takes_calls(&self, epoch: Epoch) -> bool {
        !self.disconnected.contains(&epoch)
    }

    fn is_elsewhere(&self, command: &DeviceCommand) -> bool {
        self.elsewhere.contains(&command.id)
    }

    fn is_asleep(&self, _epoch: Epoch) -> bool {
        false
    }

    fn is_denied(&self, command: &DeviceCommand) -> bool {
        self.denies && command.request.action == DENIED
    }

    fn matches(&self, _rule: &str, command: &DeviceCommand) -> bool {
        command.request.action == LIMITED
    }

    fn admit(&mut self, command: &DeviceCommand) -> Result<(), Refusal> {
        self.admission_requests += 1;
        if command.request.action != LIMITED || self.refusals == 0 {
            return Ok(());
        }
        self.refusals -= 1;
        Err(Refusal { rule: "limit".into(), retry_after: RETRY })
    }

    fn quota(&mut self, _namespace: &str) -> Option<u64> {
        self.quota
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Counted,
    Withdrawn,
    Released,
    Started(Instant),
    Replied,
}

/// Drives a scheduler and checks each of its effects.
struct Simulation {
    scheduler: Scheduler,
    world: World,
    now: Instant,
    last_id: u64,
    /// Oldest first.
    attempts: Vec<(Arc<DeviceCommand>, Stage)>,
    /// Commands whose handlers have started in any attempt.
    started: BTreeSet<DeviceCommandId>,
    held: BTreeSet<DeviceCommandId>,
    /// The options of the commands that are stored from now on.
    options: Option<DeviceCommandOptions>,
}

impl Simulation {
    fn new(slots: u64) -> Self {
        Self {
            scheduler: Scheduler::new(slots),
            world: World::default(),
            now: Instant::now(),
            last_id: 0,
            attempts: Vec::new(),
            started: BTreeSet::new(),
            held: BTreeSet::new(),
            options: None,
        }
    }

    fn wake(&mut self, device: &DeviceKey) {
        self.scheduler.wake(device, &self.world, self.now);
        self.poll();
    }

    fn attach(&mut self, device: &DeviceKey, capacity: u32) {
        self.last_id += 1;
        self.world.sessions.insert(device.clone(), (Epoch(self.last_id), capacity));
        self.wake(device);
    }

    fn store(&mut self, device: &DeviceKey, group: &str, action: &str) -> DeviceCommandId {
        self.last_id += 1;
        let request = DeviceCommandRequest {
            namespace: device.namespace.clone(),
            group: group.into(),
            action: action.into(),
            key: "".into(),
            payload: Bytes::new(),
            content_type: "".into(),
            metadata: Vec::new(),
            timeout: None,
            max_attempts: 100,
            created_at: UnixMillis(0),
            expires_at: UnixMillis(u64::MAX),
            sender: "".into(),
            sender_address: "".into(),
            options: self.options,
        };
        self.world.open.entry(device.clone()).or_default().push(Arc::new(DeviceCommand {
            id: DeviceCommandId(self.last_id),
            device: device.device.clone(),
            request: Arc::new(request),
            state: DeviceCommandState::Queued,
            attempts: 0,
            last_attempt: None,
            ended_at: UnixMillis(0),
            result: None,
            held_by: None,
            is_withdrawn: false,
            is_retry: false,
        }));
        self.wake(device);
        DeviceCommandId(self.last_id)
    }

    /// Attaches `devices` new devices, and stores a command for each.
    fn roll_out(&mut self, namespace: &str, group: &str, action: &str, devices: usize) {
        for _ in 0..devices {
            let device = DeviceKey::new(namespace, &format!("device-{}", self.last_id));
            self.attach(&device, 1);
            self.store(&device, group, action);
        }
    }

    fn change_policies(&mut self, change: impl FnOnce(&mut World)) {
        change(&mut self.world);
        self.scheduler.policies_changed(self.now);
        self.wake_all();
    }

    fn wake_all(&mut self) {
        let devices: Vec<_> = self.world.open.keys().cloned().collect();
        devices.iter().for_each(|device| self.wake(device));
    }

    fn poll(&mut self) {
        while self.scheduler.next_at().is_some_and(|at| at <= self.now) {
            for effect in self.scheduler.poll(&mut self.world, self.now) {
                match effect {
                    Effect::Begin { command, .. } => self.begin(command),
                    Effect::Release(command) => self.release(command),
                    Effect::Withdraw(command) => self.leave_counted(command, Stage::Withdrawn),
                    Effect::Held { command, .. } => drop(self.held.insert(command)),
                }
            }
        }
    }

    fn stage(&self, command: DeviceCommandId) -> Option<Stage> {
        self.attempts.iter().find(|(other, _)| other.id == command).map(|(_, stage)| *stage)
    }

    fn leave_counted(&mut self, command: DeviceCommandId, next: Stage) {
        let (_, stage) = self
            .attempts
            .iter_mut()
            .find(|(other, _)| other.id == command)
            .expect("command should have an attempt in progress");
        assert_eq!(std::mem::replace(stage, next), Stage::Counted);
    }

    fn begin(&mut self, command: Arc<DeviceCommand>) {
        assert_eq!(self.stage(command.id), None, "command should have at most one attempt at a time");
        assert!(!self.world.is_denied(&command) && !self.world.is_elsewhere(&command));
        let device = command.device_key();
        // A command may overtake an earlier one only if the earlier command is blocked by a rule
        // that does not match the later one.
        for earlier in self.world.open[&device].iter().filter(|earlier| earlier.id < command.id) {
            let is_throttled = earlier.request.action == LIMITED
                && (command.request.action != LIMITED || earlier.request.group != command.request.group);
            let is_held = self.world.is_denied(earlier) || is_throttled && self.held.contains(&earlier.id);
            let is_ahead = self.stage(earlier.id).is_some_and(|stage| stage != Stage::Withdrawn);
            assert!(
                is_ahead || is_held && !self.world.is_elsewhere(earlier),
                "{command:?} overtook {earlier:?}"
            );
        }
        let of_device = self.attempts.iter().filter(|(other, _)| other.device_key() == device).count() as u32;
        assert!(of_device < (self.world.sessions[&device].1 / 2).clamp(1, 4));
        let mut others = self.attempts.iter().filter(|(other, _)| other.device_key() == device);
        assert!(others.all(|(other, _)| other.request.is_concurrent() && command.request.is_concurrent()));
        self.attempts.push((command, Stage::Counted));
    }

    fn release(&mut self, id: DeviceCommandId) {
        let at = self
            .attempts
            .iter()
            .position(|(command, _)| command.id == id)
            .expect("command should have an attempt in progress");
        let command = &self.attempts[at].0;
        let device = command.device_key();
        for (earlier, stage) in self.attempts[..at].iter().filter(|(other, _)| other.device_key() == device) {
            let is_ahead = match stage {
                Stage::Started(at) => *at + HEAD_START <= self.now,
                other => *other == Stage::Replied,
            };
            assert!(is_ahead, "{id} was released while {} was {stage:?}", earlier.id);
        }
        let mut earlier = self.world.open[&device].iter().filter(|earlier| earlier.id < id);
        let overtaken = earlier.find(|earlier| {
            earlier.request.action == FREE
                && !self.started.contains(&earlier.id)
                && self.stage(earlier.id) != Some(Stage::Replied)
        });
        assert!(overtaken.is_none(), "{id} started before {overtaken:?}");
        self.leave_counted(id, Stage::Released);
    }

    /// Advances the attempt at index `at` to its next stage, without failing it.
    fn advance(&mut self, at: usize) {
        let (command, stage) = self.attempts[at].clone();
        match stage {
            Stage::Counted => {}
            Stage::Withdrawn => self.end(at, End::Retry(Duration::ZERO)),
            Stage::Released => {
                self.attempts[at].1 = Stage::Started(self.now);
                self.started.insert(command.id);
                self.scheduler.started(&command, self.now);
            }
            Stage::Started(_) => {
                self.attempts[at].1 = Stage::Replied;
                self.scheduler.replied(&command, self.now);
            }
            Stage::Replied => self.end(at, End::Finished),
        }
        self.poll();
    }

    fn end(&mut self, at: usize, end: End) {
        let (command, _) = self.attempts.remove(at);
        if end == End::Finished {
            self.world.open.entry(command.device_key()).or_default().retain(|other| other.id != command.id);
        }
        self.scheduler.ended(&command, end, self.now);
        self.poll();
    }

    fn wait(&mut self, duration: Duration) {
        let until = self.now + duration;
        while let Some(at) = self.scheduler.next_at().filter(|at| *at <= until) {
            self.now = self.now.max(at);
            self.poll();
        }
        self.now = until;
    }

    /// Lets every attempt succeed, until the scheduler has nothing left to do.
    fn finish(&mut self) {
        for _ in 0..100_000 {
            if let Some(at) = self.attempts.iter().position(|(_, stage)| *stage != Stage::Counted) {
                self.advance(at);
            } else if let Some(at) = self.scheduler.next_at() {
                self.wait(at.saturating_duration_since(self.now));
            } else {
                return;
            }
        }
        panic!("scheduler never became idle");
    }

    fn open_actions(&self) -> Vec<&str> {
        self.world.open.values().flatten().map(|command| command.request.action.as_str()).collect()
    }

    fn in_flight(&self, namespace: &str, group: &str) -> usize {
        self.attempts
            .iter()
            .filter(|(command, _)| group_of(command) == GroupKey::new(namespace, group))
            .count()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Store {
        device: u8,
        group: &'static str,
        action: &'static str,
        concurrent: bool,
    },
    /// The device moves here from another node. If `is_elsewhere` is set, that node still has the
    /// device's first command in flight.
    Attach {
        device: u8,
        capacity: u32,
        is_elsewhere: bool,
        is_connected: bool,
    },
    /// The other nodes end their attempts, and all sessions have connections.
    Heal,
    Advance(prop::sample::Index),
    Fail(prop::sample::Index),
    Cancel(prop::sample::Index),
    Deny(bool),
    Throttle(u64),
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let group = prop::sample::select(&["a", "b"][..]);
    let action = prop::sample::select(&[FREE, FREE, LIMITED, DENIED][..]);
    prop_oneof![
        12 => (0..2u8, group, action, prop::bool::weighted(0.8))
            .prop_map(|(device, group, action, concurrent)| Step::Store { device, group, action, concurrent }),
        1 => (0..2u8, 1..12u32, any::<bool>(), any::<bool>()).prop_map(
            |(device, capacity, is_elsewhere, is_connected)| Step::Attach { device, capacity, is_elsewhere, is_connected }
        ),
        2 => Just(Step::Heal),
        24 => any::<prop::sample::Index>().prop_map(Step::Advance),
        2 => any::<prop::sample::Index>().prop_map(Step::Fail),
        1 => any::<prop::sample::Index>().prop_map(Step::Cancel),
        1 => any::<bool>().prop_map(Step::Deny),
        2 => (0..4u64).prop_map(Step::Throttle),
        8 => prop_oneof![4 => 0..60u64, 1 => 0..1_500u64].prop_map(Step::Wait),
    ]
}

fn device(number: u8) -> DeviceKey {
    DeviceKey::new("", &format!("d{number}"))
}

impl Simulation {
    fn apply(&mut self, step: &Step) {
        let attempts = self.attempts.len();
        match *step {
            Step::Store { device: number, group, action, concurrent } => {
                self.options = Some(DeviceCommandOptions { concurrent, ..Default::default() });
                self.store(&device(number), group, action);
            }
            Step::Attach { device: number, capacity, is_elsewhere, is_connected } => {
                let device = device(number);
                let is_idle = self.attempts.iter().all(|(command, _)| command.device_key() != device);
                let first = self.world.open.get(&device).and_then(|commands| commands.first());
                self.world.elsewhere.extend(first.filter(|_| is_elsewhere && is_idle).map(|first| first.id));
                if !is_connected {
                    self.world.disconnected.insert(Epoch(self.last_id + 1));
                }
                self.attach(&device, capacity);
            }
            Step::Heal => {
                // Wake devices only if another node's attempt has ended. The registry reports that,
                // but does not report that a session has resumed.
                self.world.disconnected.clear();
                if !std::mem::take(&mut self.world.elsewhere).is_empty() {
                    self.wake_all();
                }
            }
            Step::Advance(_) | Step::Fail(_) | Step::Cancel(_) if attempts == 0 => {}
            Step::Advance(at) => self.advance(at.index(attempts)),
            Step::Fail(at) => self.end(at.index(attempts), End::Retry(RETRY)),
            Step::Cancel(at) => self.end(at.index(attempts), End::Finished),
            Step::Deny(denies) => self.change_policies(|world| world.denies = denies),
            Step::Throttle(refusals) => self.world.refusals = refusals,
            Step::Wait(millis) => self.wait(Duration::from_millis(millis)),
        }
    }
}

proptest! {
    /// The simulation checks the order at every effect.
    #[test]
    fn commands_start_in_order_and_are_delivered_unless_denied(
        slots in 1..12u64,
        steps in prop::collection::vec(step(), 0..200),
    ) {
        let mut simulation = Simulation::new(slots);
        (0..2).for_each(|number| simulation.attach(&device(number), 8));
        for step in &steps {
            simulation.apply(step);
            prop_assert!(simulation.attempts.len() as u64 <= slots + slots / 5);
        }
        simulation.apply(&Step::Heal);
        simulation.finish();
        prop_assert!(simulation.attempts.is_empty());
        prop_assert!(simulation.open_actions().iter().all(|action| *action == DENIED && simulation.world.denies));
        prop_assert!(simulation.scheduler.devices.is_empty(), "{:?}", simulation.scheduler);
        prop_assert_eq!(simulation.scheduler.in_flight(), []);
    }
}

#[test]
fn window_grows_to_four_slow_commands() {
    let mut simulation = Simulation::new(100);
    for _ in 0..10 {
        simulation.store(&device(1), "a", FREE);
    }
    simulation.attach(&device(1), 16);
    for window in [1, 2] {
        simulation.wait(RETRY);
        assert_eq!(simulation.attempts.len(), window);
        (0..3).for_each(|_| simulation.advance(0));
    }
    simulation.wait(RETRY);
    for at in 0..4 {
        simulation.advance(at);
        simulation.wait(HEAD_START);
    }
    assert_eq!(simulation.attempts.len(), 4);
    assert!(simulation.attempts.iter().all(|(_, stage)| matches!(stage, Stage::Started(_))));
}

#[test]
fn throttled_command_is_overtaken_only_by_unthrottled_ones() {
    let mut simulation = Simulation::new(100);
    let [first, second, free] =
        [LIMITED, LIMITED, FREE].map(|action| simulation.store(&device(1), "a", action));
    simulation.world.refusals = 1;
    simulation.attach(&device(1), 1);
    assert_eq!(simulation.stage(free), Some(Stage::Released));
    assert_eq!(simulation.held, BTreeSet::from([first, second]));
}

#[test]
fn command_is_neither_overtaken_nor_overlapped_by_default() {
    let mut simulation = Simulation::new(100);
    simulation.options = Some(DeviceCommandOptions::default());
    let [first, second, ..] =
        [LIMITED, FREE, FREE, FREE].map(|action| simulation.store(&device(1), "a", action));
    simulation.world.refusals = 1;
    simulation.attach(&device(1), 16);
    assert_eq!([first, second].map(|command| simulation.stage(command)), [None, None]);
    simulation.finish();
    assert!(simulation.open_actions().is_empty());
}

#[test]
fn slow_commands_leave_slots_for_other_groups_and_namespaces() {
    let mut simulation = Simulation::new(320);
    for group in ["a", "b", "c", "d", "e", "f"] {
        simulation.roll_out("greedy", group, FREE, 400);
        simulation.wait(RETRY);
        assert!(simulation.in_flight("greedy", group) > 0, "{group}");
    }
    assert_eq!((simulation.in_flight("greedy", "a"), simulation.in_flight("greedy", "b")), (282, 17));
    simulation.roll_out("modest", "a", FREE, 10);
    simulation.wait(RETRY);
    assert_eq!(simulation.in_flight("modest", "a"), 10);
}

#[test]
fn quota_limits_namespace_attempts_until_raised() {
    let mut simulation = Simulation::new(100);
    simulation.world.quota = Some(0);
    simulation.roll_out("tenant", "a", FREE, 5);
    simulation.roll_out("tenant", "b", FREE, 5);
    assert_eq!(simulation.scheduler.next_at(), None, "queue blocked by a quota should not be polled");
    simulation.change_policies(|world| world.quota = Some(3));
    simulation.wait(RETRY);
    assert_eq!(simulation.scheduler.in_flight(), [("tenant".into(), 3)]);
    simulation.finish();
    assert!(simulation.open_actions().is_empty());
}

#[test]
fn group_attempts_are_paced_after_initial_burst() {
    let mut simulation = Simulation::new(1_000);
    simulation.roll_out("", "a", FREE, 1);
    simulation.wait(RETRY);
    simulation.roll_out("", "a", FREE, 500);
    simulation.wait(100 * PACE);
    let burst = (BURST.as_nanos() / PACE.as_nanos()) as usize;
    assert_eq!(simulation.attempts.len(), 1 + burst + 1 + 100);
}

#[test]
fn held_commands_skip_pacing_and_are_not_polled_individually() {
    let mut simulation = Simulation::new(100);
    simulation.world = World { denies: true, refusals: u64::MAX, ..World::default() };
    simulation.roll_out("", "a", DENIED, 1_000);
    simulation.roll_out("", "a", LIMITED, 1_000);
    simulation.roll_out("", "a", FREE, 1);
    assert_eq!(simulation.attempts.len(), 1);
    simulation.world.admission_requests = 0;
    simulation.wait(10 * RETRY);
    assert_eq!(simulation.world.admission_requests, 10);
}
