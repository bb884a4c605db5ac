//! Decides which device command is sent next, and when.
//!
//! The scheduler does no I/O and reads no clock. Its inputs are method calls, it reads the registry
//! and the policies through a [`Context`], and its outputs are [`Effect`]s.
//!
//! Each device has one queue: its open (unfinished) commands, in the order in which they were
//! stored. A command passes through these steps:
//!
//! 1. **Line.** A device that has a command to send waits in the line of that command's group.
//!    Lines move at a fixed pace (`lines`), and only while the group has a free slot (`slots`).
//! 2. **Turn.** The scheduler walks the queue from its head. It skips a command that is denied.
//!    It also skips a concurrent command that a rule throttles, and every later command that the same
//!    rule matches. Nothing overtakes any other command.
//! 3. **Attempt.** The first admitted command gets [`Effect::Begin`], and its attempt is counted in
//!    the registry. Only the attempts of concurrent commands overlap.
//! 4. **Release.** Attempts are sent to the device in order (`device`), each once the previous one
//!    has replied or is known to be running. If one fails, those behind it are withdrawn.
//!
//! A busy device is not polled: the released attempt waits in the router's queue. Devices that a
//! `limit`, `breaker` or `priority` rule refuses wait in a separate throttled line, so the cost of
//! retrying does not depend on the number of devices.

mod device;
mod lines;
mod slots;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use rollcall_registry::model::{
    device_command::DeviceCommand,
    ids::{DeviceCommandId, DeviceKey, Epoch, GroupKey},
};
use tokio::time::Instant;

use self::{device::Device, lines::Lines, slots::Slots};

/// The maximum number of turns per [`Scheduler::poll`], so that its task can read inputs in
/// between.
const TURNS_PER_POLL: usize = 256;

/// The scheduler's view of the registry, the sessions and the policies.
pub(super) trait Context {
    /// A guard that counts an admitted command against the limits of its group until it is dropped.
    type Permit;

    /// The queue of a device; `None` unless this node holds its session, or while it is parked at its gate.
    fn queue(&self, device: &DeviceKey) -> Option<Queue>;
    /// Returns whether the session has a connection that takes calls.
    fn takes_calls(&self, epoch: Epoch) -> bool;
    /// Returns whether another node has an attempt of the command in flight.
    fn is_elsewhere(&self, command: &DeviceCommand) -> bool;
    /// Returns whether the session seems to have slept through its last call. The owner's periodic scan
    /// notices when that changes.
    fn is_asleep(&self, epoch: Epoch) -> bool;
    /// Returns whether a `deny` or `allow` rule refuses the command, or its sender is revoked. The
    /// result changes only when the policies or the access rules do.
    fn is_denied(&self, command: &DeviceCommand) -> bool;
    /// Returns whether the `limit`, `breaker` or `priority` rule named `rule` matches the command.
    fn matches(&self, rule: &str, command: &DeviceCommand) -> bool;
    /// Checks the command against the rules of its group.
    fn admit(&mut self, command: &DeviceCommand) -> Result<Self::Permit, Refusal>;
    /// Returns the namespace's `commands_in_flight` quota.
    fn quota(&mut self, namespace: &str) -> Option<u64>;
}

/// The commands that could be delivered to a device.
#[derive(Debug)]
pub(super) struct Queue {
    pub(super) epoch: Epoch,
    /// How many calls the device takes concurrently.
    pub(super) capacity: u32,
    /// The open commands, oldest first, excluding expired ones and those of groups that the device
    /// has left.
    pub(super) commands: Vec<Arc<DeviceCommand>>,
}

/// A rule's temporary refusal of a command.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) rule: Arc<str>,
    pub(super) retry_after: Duration,
}

/// An action that the scheduler's owner must perform.
#[derive(Debug)]
pub(super) enum Effect<P> {
    /// Record a new attempt in the registry, but do not send it yet. Report its end with
    /// [`Scheduler::ended`].
    Begin { command: Arc<DeviceCommand>, epoch: Epoch, permit: P },
    /// Send the attempt to the device once the registry has recorded it.
    Release(DeviceCommandId),
    /// End the attempt without sending it.
    Withdraw(DeviceCommandId),
    /// Record the rule that holds a command back.
    Held { command: DeviceCommandId, rule: Arc<str> },
}

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// The command needs no further attempt.
    Finished,
    /// The command is sent again after this backoff, or when the device has a new session.
    Retry(Duration),
}

/// The key of a throttled line. Rules can limit each action and each caller separately, so each
/// combination has its own line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ThrottleKey {
    group: GroupKey,
    action: CompactString,
    sender: CompactString,
}

impl ThrottleKey {
    fn of(command: &DeviceCommand) -> Self {
        let request = &command.request;
        Self { group: group_of(command), action: request.action.clone(), sender: request.sender.clone() }
    }
}

/// The delivery state of this node's devices.
#[derive(Debug)]
pub(super) struct Scheduler {
    /// Only devices that are in a line, have attempts in flight or wait for a retry.
    devices: HashMap<DeviceKey, Device>,
    ready: Lines<GroupKey>,
    throttled: Lines<ThrottleKey>,
    slots: Slots,
    /// When to wake a device again.
    timers: BTreeSet<(Instant, DeviceKey)>,
}

impl Scheduler {
    /// Creates a scheduler that shares `slots` attempts in flight among namespaces and groups.
    pub(super) fn new(slots: u64) -> Self {
        Self {
            devices: HashMap::new(),
            ready: Lines::default(),
            throttled: Lines::default(),
            slots: Slots::new(slots),
            timers: BTreeSet::new(),
        }
    }

    /// Re-evaluates a device whose queue or session may have changed.
    pub(super) fn wake(&mut self, key: &DeviceKey, context: &impl Context, now: Instant) {
        let queue = context.queue(key).filter(|queue| !queue.commands.is_empty());
        self.line_up(key, queue.as_ref(), context, now);
    }

    /// Retries all lines after a policy change. The owner must also wake every device that has
    /// commands.
    pub(super) fn policies_changed(&mut self, now: Instant) {
        self.ready.unblock();
        self.throttled.resume_all(now);
    }

    /// Records that the handler of `command` has started.
    pub(super) fn started(&mut self, command: &DeviceCommand, now: Instant) {
        self.update(command, now, |device| device.started(command.id, now));
    }

    /// Records that `command` has a result, which is not stored yet.
    pub(super) fn replied(&mut self, command: &DeviceCommand, now: Instant) {
        self.update(command, now, |device| device.replied(command.id));
    }

    /// Records that an attempt has ended and that the registry has stored its end. Like the other
    /// inputs, this only sets a timer, so that all effects come from [`Self::poll`].
    pub(super) fn ended(&mut self, command: &DeviceCommand, end: End, now: Instant) {
        self.slots.release(&group_of(command));
        self.ready.unblock();
        // Retry the throttled line now, because the attempt may have freed a slot of a `limit` rule
        // or closed a breaker.
        self.throttled.set_next_at(&ThrottleKey::of(command), now);
        self.update(command, now, |device| device.ended(command.id, end, now));
    }

    fn update(&mut self, command: &DeviceCommand, now: Instant, change: impl FnOnce(&mut Device)) {
        let key = command.device_key();
        if let Some(device) = self.devices.get_mut(&key) {
            change(device);
            self.timers.insert((now, key));
        }
    }

    /// Returns the effects that are due. Call this after every input, and at [`Self::next_at`].
    pub(super) fn poll<C: Context>(&mut self, context: &mut C, now: Instant) -> Vec<Effect<C::Permit>> {
        let mut effects = Vec::new();
        while self.timers.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, key)) = self.timers.pop_first()
        {
            self.release(&key, now, &mut effects);
            if self.devices.get(&key).is_some_and(Device::may_begin) {
                self.wake(&key, context, now);
            }
        }
        for _ in 0..TURNS_PER_POLL {
            let has_slot = |group: &GroupKey| self.slots.allows(group, context.quota(&group.namespace));
            if let Some((_, key)) = self.ready.next(now, has_slot) {
                self.take_turn(&key, context, now, &mut effects);
            } else if let Some((line_key, key)) = self.throttled.next(now, |_| true) {
                self.throttled.charge(&line_key, now);
                if let Some(device) = self.devices.get_mut(&key) {
                    device.throttled_in.retain(|other| *other != line_key);
                    device.is_retrying = true;
                }
                self.wake(&key, context, now);
            } else {
                break;
            }
        }
        effects
    }

    /// Returns when [`Self::poll`] must be called if no further input arrives.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let timer = self.timers.first().map(|(at, _)| *at);
        [timer, self.ready.next_at(), self.throttled.next_at()].into_iter().flatten().min()
    }

    /// The attempts in flight, for each namespace that has some.
    pub(super) fn in_flight(&self) -> Vec<(CompactString, u64)> {
        self.slots.by_namespace()
    }

    /// Drops the rate limit state of empty lines.
    pub(super) fn forget_idle_lines(&mut self, now: Instant) {
        self.ready.forget_idle(now);
        self.throttled.forget_idle(now);
    }

    /// Puts a device in the line of its next command, or forgets the device if it is idle.
    fn line_up(&mut self, key: &DeviceKey, queue: Option<&Queue>, context: &impl Context, now: Instant) {
        if let Some(queue) = queue {
            let device = self.devices.entry(key.clone()).or_default();
            device.observe(queue.epoch, now);
            let next = device.candidates(queue, context).next().map(|next| group_of(next));
            if let Some(next) = next.filter(|_| !device.is_in_line) {
                device.is_in_line = true;
                self.ready.push(&next, key.clone(), now);
            }
        }
        if self.devices.get(key).is_some_and(|device| device.is_idle(now)) {
            self.devices.remove(key);
        }
    }

    /// Begins an attempt of the first command of a device that the rules admit.
    fn take_turn<C: Context>(
        &mut self,
        key: &DeviceKey,
        context: &mut C,
        now: Instant,
        effects: &mut Vec<Effect<C::Permit>>,
    ) {
        let Some(device) = self.devices.get_mut(key) else { return };
        device.is_in_line = false;
        let is_retrying = std::mem::take(&mut device.is_retrying);
        let Some(queue) = context.queue(key) else { return self.line_up(key, None, context, now) };
        device.observe(queue.epoch, now);
        let candidates: Vec<_> = device.candidates(&queue, context).collect();
        if let Some(first) = candidates.first().filter(|_| !context.takes_calls(queue.epoch)) {
            self.timers.insert((device.not_ready(first.id, now), key.clone()));
            return;
        }
        let mut refused: Vec<(GroupKey, Arc<str>)> = Vec::new();
        let mut is_ordered = false;
        for command in candidates {
            // A throttled command is overtaken only if it and the later command are concurrent.
            is_ordered |= !command.request.is_concurrent();
            if is_ordered && !refused.is_empty() {
                break;
            }
            let group = group_of(command);
            // Preserve order: the rule that just refused an earlier command might admit this one by
            // now.
            let earlier = refused.iter().find(|(of, rule)| *of == group && context.matches(rule, command));
            if let Some((_, rule)) = earlier {
                effects.extend(held(command, rule));
                continue;
            }
            match context.admit(command) {
                Err(Refusal { rule, retry_after }) => {
                    effects.extend(held(command, &rule));
                    refused.push((group, rule));
                    let line_key = ThrottleKey::of(command);
                    // New arrivals must not postpone the retry of devices that are already waiting.
                    let postpones = is_retrying || self.throttled.is_empty(&line_key);
                    if !device.throttled_in.contains(&line_key) {
                        self.throttled.push(&line_key, key.clone(), now);
                        device.throttled_in.push(line_key.clone());
                    }
                    if postpones {
                        self.throttled.set_next_at(&line_key, now + retry_after);
                    }
                }
                // The device was dequeued from another group's line, but a rule blocks that group's
                // command. This command's group has no free slot, so queue the device in its line.
                Ok(_) if !self.slots.allows(&group, context.quota(&group.namespace)) => {
                    device.is_in_line = true;
                    return self.ready.push(&group, key.clone(), now);
                }
                Ok(permit) => {
                    device.begin(command);
                    self.slots.take(&group);
                    self.ready.charge(&group, now);
                    effects.push(Effect::Begin { command: Arc::clone(command), epoch: queue.epoch, permit });
                    self.release(key, now, effects);
                    return self.line_up(key, Some(&queue), context, now);
                }
            }
        }
        self.line_up(key, None, context, now);
    }

    /// Releases or withdraws a device's waiting attempts, and sets its next timer.
    fn release<P>(&mut self, key: &DeviceKey, now: Instant, effects: &mut Vec<Effect<P>>) {
        if let Some(at) = self.devices.get_mut(key).and_then(|device| device.advance(now, effects)) {
            self.timers.insert((at, key.clone()));
        }
    }
}

/// Returns the effect that records `rule` as blocking `command`, or `None` if the registry already
/// has that record.
fn held<P>(command: &DeviceCommand, rule: &Arc<str>) -> Option<Effect<P>> {
    let is_new = command.held_by.as_ref() != Some(rule);
    is_new.then(|| Effect::Held { command: command.id, rule: Arc::clone(rule) })
}

fn group_of(command: &DeviceCommand) -> GroupKey {
    GroupKey { namespace: command.request.namespace.clone(), group: command.request.group.clone() }
}
