//! Runs searches against a model of the holders, which follows `sessions::local_calls`.

use proptest::{collection::vec, prelude::*, sample::select};
use rollcall_testkit::{golden, package_path};

use super::*;
use crate::{
    links::outbound::unreachable,
    model::outcome::Outcome,
    placement::affinity::KeyHash,
    sessions::{device::Refusal, failures},
};

/// The state of a device, from worst to best as its holder sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Unsubscribed,
    Ejected,
    QueueFull,
    Busy,
    /// The device has room, but refuses the call itself.
    RefusesAsBusy,
    RefusesSize,
    RefusesEpoch,
    Idle,
}

const STATES: [State; 8] = [
    State::Unsubscribed,
    State::Ejected,
    State::QueueFull,
    State::Busy,
    State::RefusesAsBusy,
    State::RefusesSize,
    State::RefusesEpoch,
    State::Idle,
];

#[derive(Debug, Clone)]
struct Device {
    id: String,
    node: NodeId,
    state: State,
}

impl Device {
    fn fitness(&self) -> State {
        self.state.min(State::RefusesAsBusy)
    }

    fn offer(&self, queueing: Queueing) -> Result<(), Failure> {
        let refuse = |reason| Failure::not_executed(reason, "");
        let failure = match self.state {
            State::Idle => return Ok(()),
            State::Busy if queueing == Queueing::Allowed => return Ok(()),
            State::QueueFull if queueing == Queueing::Allowed => {
                failures::not_admitted(Refusal::QueueFull, None)
            }
            State::Busy | State::QueueFull | State::RefusesAsBusy => refuse(Reason::DeviceBusy),
            State::Unsubscribed => refuse(Reason::ActionUnknown),
            State::Ejected => failures::ejected(),
            State::RefusesSize => refuse(Reason::PayloadTooLarge),
            State::RefusesEpoch => refuse(Reason::StaleRoute),
        };
        Err(failure.on_device(&self.id))
    }
}

/// A group's devices, in the order of the key if there is one.
#[derive(Debug, Default)]
struct Group {
    devices: Vec<Device>,
    key: Option<KeyHash>,
    unreachable: Option<NodeId>,
    is_saturated: bool,
}

#[derive(Debug)]
struct Run {
    result: Result<Device, Failure>,
    log: Vec<String>,
}

impl Group {
    /// Names the devices so that the key, if any, ranks them in the given order.
    fn new(devices: &[(u64, State)], is_keyed: bool) -> Self {
        let key = KeyHash::new("key");
        let mut ids: Vec<_> = (0..devices.len()).map(|number| format!("d{number}")).collect();
        if is_keyed {
            ids.sort_by_key(|id| std::cmp::Reverse(key.score(id)));
        }
        let device = |(id, &(node, state))| Device { id, node: NodeId(node), state };
        Self {
            devices: ids.into_iter().zip(devices).map(device).collect(),
            key: is_keyed.then_some(key),
            ..Self::default()
        }
    }

    fn best(&self, skip: Skip<'_>) -> Result<(Best, Option<&Device>), Failure> {
        let key = self.key.filter(|_| skip.attempts() < crate::limits::AFFINITY_ATTEMPTS);
        let is_skipped =
            |it: &Device| key.map_or(skip.node(it.node), |key| skip.device(it.node, key.score(&it.id)));
        let mut left: Vec<_> = self.devices.iter().filter(|it| !is_skipped(it)).collect();
        let missing = if left.is_empty() { crate::calls::choose::no_device() } else { unreachable() };
        left.retain(|it| Some(it.node) != self.unreachable);
        let first = *left.first().ok_or(missing)?;
        let is_only =
            if key.is_some() { left.len() == 1 } else { left.iter().all(|it| it.node == first.node) };
        let session = key.map(|_| (Epoch(1), InstanceId(1)));
        Ok((Best { node: first.node, session, is_only }, key.map(|_| first)))
    }

    fn to_selected(&self, selected: &Device, queueing: Queueing) -> Result<Device, Failure> {
        let Err(failure) = selected.offer(queueing) else { return Ok(selected.clone()) };
        let covered = match selected.state {
            State::RefusesAsBusy | State::RefusesSize | State::RefusesEpoch => return Err(failure),
            State::QueueFull if queueing == Queueing::Forbidden => State::Busy,
            state => state,
        };
        let following =
            self.devices.iter().filter(|it| it.node == selected.node).skip_while(|it| it.id != selected.id);
        let last = following.take_while(|it| it.fitness() <= covered).last();
        Err(failure.on_device(&last.expect("the selected device is covered").id))
    }

    fn to_node(&self, target: Target, avoided: &[&str]) -> Result<Device, Failure> {
        let is_avoided = |it: &Device| avoided.contains(&it.id.as_str());
        let local = self.devices.iter().filter(|it| it.node == target.node && !is_avoided(it));
        let Some(picked) = local.rev().max_by_key(|it| it.fitness()) else {
            return Err(Failure::not_executed(Reason::StaleRoute, ""));
        };
        picked.offer(target.queueing).map(|()| picked.clone()).map_err(|mut failure| {
            failure.device_id.take_if(|_| picked.state <= State::Busy && failure.reason != Reason::QueueFull);
            failure
        })
    }

    fn run(&self) -> Run {
        let mut search = Search { is_saturated: self.is_saturated, ..Search::default() };
        let mut log = Vec::new();
        let result = loop {
            let mut selected = None;
            let step = search.next(|skip| self.best(skip).map(|(best, device)| (best, selected = device).0));
            let target = match step {
                Step::Try(target) => target,
                Step::Wait(failure) | Step::Fail(failure) => break Err(*failure),
            };
            let (result, selection) = match (selected, self.key) {
                (Some(device), Some(key)) => {
                    (self.to_selected(device, target.queueing), Selection::Key(key, &device.id))
                }
                _ => (self.to_node(target, &search.out().avoided(target.node)), Selection::Holder),
            };
            let verb = if target.queueing == Queueing::Allowed { "queue" } else { "start" };
            let place = selected.map_or(format!("node {}", target.node), |device| self.describe(device));
            log.push(format!(
                "{verb} at {place}: {}",
                result.as_ref().map_or_else(|it| it.reason.as_str(), |_| "ok")
            ));
            match result {
                Ok(device) => break Ok(device),
                Err(mut failure) => {
                    if search.refused(target, selection, &mut failure) == Verdict::Final {
                        break Err(failure);
                    }
                }
            }
        };
        Run { result, log }
    }

    fn describe(&self, device: &Device) -> String {
        let position = self.devices.iter().position(|it| it.id == device.id).expect("device should exist");
        format!("device {}", position + 1)
    }

    fn first(&self, state: State) -> Option<&Device> {
        self.devices.iter().find(|it| it.state == state && Some(it.node) != self.unreachable)
    }
}

#[test]
fn script() {
    golden::check_blocks(&package_path!("src/calls/choose/search/script.txt"), |lines| {
        let (options, devices): (Vec<&str>, Vec<&str>) = lines.iter().partition(|line| !line.contains(':'));
        let device = |line: &&str| {
            let (node, state) =
                line.trim_start_matches("node ").split_once(": ").expect("line should be a device");
            let state = STATES.into_iter().find(|it| format!("{it:?}") == state).expect("state should exist");
            (node.parse().expect("node should be a number"), state)
        };
        let group = Group {
            unreachable: options.contains(&"node 2 is unreachable").then_some(NodeId(2)),
            is_saturated: options.contains(&"saturated"),
            ..Group::new(&devices.iter().map(device).collect::<Vec<_>>(), options.contains(&"key"))
        };
        let Run { result, mut log } = group.run();
        log.push(result.map_or_else(
            |it| format!("fails with {}", it.reason),
            |it| format!("reaches {}", group.describe(&it)),
        ));
        log.join("\n")
    });
}

fn group(states: &'static [State], nodes: u64, devices: usize) -> impl Strategy<Value = Group> {
    (vec((1..=nodes, select(states)), 1..=devices), any::<bool>(), proptest::option::weighted(0.2, 1..=nodes))
        .prop_map(|(devices, is_keyed, unreachable)| Group {
            unreachable: unreachable.map(NodeId),
            ..Group::new(&devices, is_keyed)
        })
}

/// Checks that the call starts immediately if it can, or else queues if it can, and that a key selects
/// the first such device.
fn check_finds_capacity(group: &Group) -> Result<(), TestCaseError> {
    let run = group.run();
    match (group.first(State::Idle).or(group.first(State::Busy)), &run.result) {
        (Some(best), Ok(device)) => {
            prop_assert_eq!(device.state, best.state, "{:#?}", run);
            let keeps_key = group.key.is_some() && run.log.len() <= crate::limits::AFFINITY_ATTEMPTS;
            prop_assert!(!keeps_key || device.id == best.id, "{:#?}", run);
        }
        (None, Err(_)) => {}
        _ => prop_assert!(false, "{:#?}", run),
    }
    Ok(())
}

proptest! {
    #[test]
    fn call_is_refused_only_if_no_device_has_room(group in group(&STATES, 3, 8)) {
        check_finds_capacity(&group)?;
    }

    #[test]
    fn attempts_do_not_grow_with_the_number_of_devices(
        mut group in group(&[State::Unsubscribed, State::Ejected, State::QueueFull, State::Busy], 3, 200),
        idle in proptest::option::of(any::<prop::sample::Index>()),
    ) {
        if let Some(idle) = idle {
            idle.get_mut(&mut group.devices).state = State::Idle;
        }
        check_finds_capacity(&group)?;
        // Each node refuses at most three times before the call queues, and three times afterwards.
        prop_assert!(group.run().log.len() <= 3 * 6 + 1);
    }

    #[test]
    fn every_search_is_bounded_and_reports_a_permanent_error_only_if_no_device_fits(
        group in group(&STATES, 30, 60), is_saturated: bool,
    ) {
        let group = Group { is_saturated, ..group };
        let run = group.run();
        prop_assert!(run.log.len() <= SEARCH_ATTEMPTS, "{:#?}", run);
        if let Err(failure) = &run.result {
            prop_assert_eq!(failure.outcome, Outcome::NotExecuted);
            let fits = |it: &Device| ![State::Unsubscribed, State::RefusesSize].contains(&it.state);
            let is_complete = run.log.len() < SEARCH_ATTEMPTS;
            prop_assert!(failure.retryable() || !is_complete || !group.devices.iter().any(fits), "{:#?}", run);
        }
    }
}

#[test]
fn call_that_may_have_run_is_never_repeated() {
    let target = Target { node: NodeId(1), session: None, queueing: Queueing::Forbidden };
    for reason in Reason::ALL {
        for outcome in [Outcome::Unknown, Outcome::Executed] {
            let mut failure = Failure::new(reason, outcome, "").on_device("d");
            assert_eq!(Search::default().refused(target, Selection::Holder, &mut failure), Verdict::Final);
        }
    }
}

#[test]
fn named_device_is_followed_once() {
    let mut search = Search::default();
    let verdicts = [1, 2].map(|node| {
        let target = Target {
            node: NodeId(node),
            session: Some((Epoch(node), InstanceId(1))),
            queueing: Queueing::Allowed,
        };
        search.refused(
            target,
            Selection::Name,
            &mut Failure::not_executed(Reason::StaleRoute, "").on_device("d"),
        )
    });
    assert_eq!(verdicts, [Verdict::AwaitMove, Verdict::Final]);
}
