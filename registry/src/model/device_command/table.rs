//! The table of device commands and its indexes.
//!
//! The table's memory is bounded. Ended commands are evicted to make room for new ones; commands
//! that have not ended, called *open* commands, are never evicted. An evicted command leaves its
//! key behind, which counts as open until it expires.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use compact_str::CompactString;
use hashbrown::HashMap;

use super::{
    DeviceCommand, DeviceCommandRequest, SpentKey,
    rollout::Rollout,
    usage::{Footprint, Usage},
};
use crate::{
    limits::{
        COMMANDS_OF_DEVICE, DEVICE_COMMAND_BYTES, DEVICE_COMMAND_HEAD_BYTES, ROLLOUTS, ROLLOUTS_OF_NAMESPACE,
        SPENT_KEY_BYTES,
    },
    model::{
        ids::{DeviceCommandId, DeviceKey, RolloutId, UnixMillis},
        policy::Share,
        sharded_map::ShardedMap,
    },
};

const SPENT_KEY: Footprint = Footprint { open: SPENT_KEY_BYTES, ended: 0 };

/// All device commands. Snapshots contain only the first three fields; the others are derived.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeviceCommandTable {
    all: ShardedMap<DeviceCommandId, DeviceCommand>,
    pub(crate) rollouts: BTreeMap<RolloutId, Arc<Rollout>>,
    spent_keys: ShardedMap<[u8; 16], SpentKey>,
    /// The digests of `spent_keys`, by expiry time.
    key_expiry: BTreeSet<(UnixMillis, [u8; 16])>,
    /// Each device's commands, sorted by id and therefore by creation order.
    by_device: BTreeMap<DeviceKey, Vec<DeviceCommandId>>,
    /// Commands that have not ended, by expiry time.
    open: BTreeSet<(UnixMillis, DeviceCommandId)>,
    /// Commands that have ended, by the start of their retention period.
    ended: BTreeSet<(UnixMillis, DeviceCommandId)>,
    /// The number of commands that share each request, keyed by the request's memory address. The
    /// `Arc`'s reference count cannot be used: readers hold clones, so the count would differ
    /// between replicas.
    shared: HashMap<usize, Sharers>,
    usage: Usage,
}

/// The policy for choosing an ended command to evict when the table is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eviction {
    /// Evict the command that ended first, in any namespace. Used below feature level 7.
    Oldest,
    /// Evict the command that ended first in the namespace whose ended commands use the most
    /// memory.
    LargestNamespace,
}

/// Counts the commands that share a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Sharers {
    open: u32,
    ended: u32,
}

impl Sharers {
    fn of(&mut self, command: &DeviceCommand) -> &mut u32 {
        if command.state.has_ended() { &mut self.ended } else { &mut self.open }
    }

    /// Returns the footprint of the shared request, plus that of `command` if given. The request
    /// counts as open while any of its commands is open.
    fn footprint(self, request_bytes: u64, command: Option<&DeviceCommand>) -> Footprint {
        let mut footprint = match self {
            Self { open: 0, ended: 0 } => Footprint::default(),
            Self { open: 0, .. } => Footprint { open: 0, ended: request_bytes },
            Self { .. } => Footprint { open: request_bytes, ended: 0 },
        };
        match command {
            Some(command) if command.state.has_ended() => footprint.ended += bytes_without_request(command),
            Some(command) => footprint.open += bytes_without_request(command),
            None => {}
        }
        footprint
    }
}

impl DeviceCommandTable {
    /// Returns the copy-on-write map of all commands, which is cheap to clone for a snapshot.
    pub(crate) fn all(&self) -> &ShardedMap<DeviceCommandId, DeviceCommand> {
        &self.all
    }

    /// Returns the number of commands that have not ended.
    pub(crate) fn open(&self) -> usize {
        self.open.len()
    }

    /// Returns the number of ended commands.
    pub(crate) fn ended(&self) -> usize {
        self.ended.len()
    }

    /// Returns the estimated memory use of all commands.
    pub(crate) fn bytes(&self) -> u64 {
        let Footprint { open, ended } = self.usage.total();
        open + ended
    }

    /// Returns the memory used by open commands, for each namespace that has any.
    pub(crate) fn open_bytes(&self) -> Vec<(CompactString, u64)> {
        let open = self.usage.iter().filter(|(_, footprint)| footprint.open > 0);
        open.map(|(namespace, footprint)| (namespace.clone(), footprint.open)).collect()
    }

    /// Returns a namespace's share of the memory. Ended commands do not count, because they can be
    /// evicted.
    pub(crate) fn share(&self, namespace: &str, quota: Option<u64>) -> Share {
        Share {
            capacity: DEVICE_COMMAND_BYTES,
            total_used: self.usage.total().open,
            used: self.usage.of(namespace).open,
            quota,
        }
    }

    /// Returns how much a new command for `request` would add to its namespace's usage.
    pub(crate) fn open_bytes_of_new(&self, request: &Arc<DeviceCommandRequest>) -> u64 {
        let is_counted = self.shared.get(&address(request)).is_some_and(|sharers| sharers.open > 0);
        DEVICE_COMMAND_HEAD_BYTES + if is_counted { 0 } else { request.bytes() }
    }

    pub(crate) fn get(&self, id: DeviceCommandId) -> Option<&Arc<DeviceCommand>> {
        self.all.get(&id)
    }

    /// Returns the commands of `device` in creation order.
    pub(crate) fn of_device(&self, device: &DeviceKey) -> impl Iterator<Item = &Arc<DeviceCommand>> {
        self.by_device.get(device).into_iter().flatten().filter_map(|id| self.all.get(id))
    }

    /// Returns the copy-on-write map of the keys of evicted commands.
    pub(crate) fn spent_keys(&self) -> &ShardedMap<[u8; 16], SpentKey> {
        &self.spent_keys
    }

    /// Returns what remains of the device's evicted command with `key`.
    pub(crate) fn spent_key(&self, device: &DeviceKey, key: &str) -> Option<&Arc<SpentKey>> {
        self.key_expiry.first()?;
        self.spent_keys.get(&SpentKey::digest_of(device, key))
    }

    pub(crate) fn add_spent_key(&mut self, key: SpentKey) {
        if self.spent_keys.get(&key.digest).is_none() {
            self.usage.replace(&key.namespace, Footprint::default(), SPENT_KEY, |_| ());
            self.key_expiry.insert((key.expires_at, key.digest));
            self.spent_keys.insert(key.digest, key);
        }
    }

    pub(crate) fn has_expired_key(&self, at: UnixMillis) -> bool {
        self.key_expiry.first().is_some_and(|(expires_at, _)| *expires_at <= at)
    }

    /// Deletes up to `limit` keys that have expired by `at`.
    pub(crate) fn forget_keys(&mut self, at: UnixMillis, limit: usize) {
        for _ in 0..limit {
            if self.has_expired_key(at)
                && let Some((_, digest)) = self.key_expiry.pop_first()
                && let Some(key) = self.spent_keys.remove(&digest)
            {
                self.usage.replace(&key.namespace, SPENT_KEY, Footprint::default(), |_| ());
            }
        }
    }

    pub(crate) fn rollout_of(&self, request: &DeviceCommandRequest) -> Option<&Arc<Rollout>> {
        self.rollouts.get(&request.rollout()?)
    }

    /// Returns the rollout with the namespace, group and key of `request`.
    pub(crate) fn rollout_named(&self, request: &DeviceCommandRequest) -> Option<&Arc<Rollout>> {
        self.rollouts.values().find(|rollout| {
            let own = &rollout.request;
            (&own.key, &own.group, &own.namespace) == (&request.key, &request.group, &request.namespace)
        })
    }

    /// Adds a rollout unless its name is taken. At a limit, it replaces the oldest rollout without open
    /// commands, or is dropped if there is none.
    pub(crate) fn add_rollout(&mut self, rollout: Rollout) {
        if self.rollout_named(&rollout.request).is_some() {
            return;
        }
        let is_sibling = |other: &&Arc<Rollout>| other.request.namespace == rollout.request.namespace;
        let is_namespace_full = self.rollouts.values().filter(is_sibling).count() >= ROLLOUTS_OF_NAMESPACE;
        if is_namespace_full || self.rollouts.len() >= ROLLOUTS {
            let mut candidates =
                self.rollouts.values().filter(|other| !is_namespace_full || is_sibling(other));
            let Some(oldest) = candidates.find(|other| other.open() == 0).map(|other| other.id) else {
                return;
            };
            self.rollouts.remove(&oldest);
        }
        self.rollouts.insert(rollout.id, Arc::new(rollout));
    }

    /// Returns the devices that have commands (including ended ones) in key order, starting at
    /// `from`.
    pub(crate) fn devices_from(&self, from: Bound<&DeviceKey>) -> impl Iterator<Item = &DeviceKey> {
        self.by_device.range::<DeviceKey, _>((from, Bound::Unbounded)).map(|(device, _)| device)
    }

    /// Returns the open commands that have expired by `at`, oldest first.
    pub(crate) fn overdue(&self, at: UnixMillis) -> impl Iterator<Item = DeviceCommandId> {
        self.open.iter().take_while(move |(expires_at, _)| *expires_at <= at).map(|(_, id)| *id)
    }

    /// Returns the commands that ended before `before`, oldest first.
    pub(crate) fn ended_before(&self, before: UnixMillis) -> impl Iterator<Item = DeviceCommandId> {
        self.ended.iter().take_while(move |(ended_at, _)| *ended_at < before).map(|(_, id)| *id)
    }

    /// Adds a new command, evicting ended ones as needed. Returns `None` if there is no capacity
    /// for it.
    pub(crate) fn add(&mut self, command: DeviceCommand, eviction: Eviction) -> Option<Arc<DeviceCommand>> {
        let device = command.device_key();
        if self.by_device.get(&device).map_or(0, Vec::len) >= COMMANDS_OF_DEVICE {
            let ended = self.of_device(&device).find(|other| other.state.has_ended())?.id;
            self.evict(ended);
        }
        while self.bytes() + self.bytes_of_new(&command) > DEVICE_COMMAND_BYTES {
            self.evict(self.next_to_evict(eviction, command.id)?);
        }
        Some(self.put(command, eviction))
    }

    /// Inserts or replaces a command. If its result pushes the table over the memory limit, other
    /// ended commands are evicted; the command itself is always kept.
    pub(crate) fn put(&mut self, command: DeviceCommand, eviction: Eviction) -> Arc<DeviceCommand> {
        let id = command.id;
        let command = self.insert(command);
        while self.bytes() > DEVICE_COMMAND_BYTES
            && let Some(evicted) = self.next_to_evict(eviction, id)
        {
            self.evict(evicted);
        }
        command
    }

    fn next_to_evict(&self, eviction: Eviction, keep: DeviceCommandId) -> Option<DeviceCommandId> {
        match eviction {
            Eviction::Oldest => self.ended.first().map(|(_, id)| *id).filter(|id| *id != keep),
            Eviction::LargestNamespace => self.usage.eviction_order().find(|id| *id != keep),
        }
    }

    /// Inserts or replaces a command without evicting. Used directly when restoring a snapshot.
    pub(crate) fn insert(&mut self, command: DeviceCommand) -> Arc<DeviceCommand> {
        match self.all.get(&command.id).cloned() {
            Some(previous) => self.remove_from_indexes(&previous),
            None => self.by_device.entry(command.device_key()).or_default().push(command.id),
        }
        self.add_to_indexes(&command);
        let command = Arc::new(command);
        self.all.insert_shared(command.id, Arc::clone(&command));
        command
    }

    /// Removes a command, but remembers its key.
    pub(crate) fn evict(&mut self, id: DeviceCommandId) {
        let key = self.get(id).and_then(|command| SpentKey::of(command));
        self.remove(id);
        if let Some(key) = key {
            self.add_spent_key(key);
        }
    }

    /// Removes a command. Returns `false` if it does not exist.
    pub(crate) fn remove(&mut self, id: DeviceCommandId) -> bool {
        let Some(command) = self.all.remove(&id) else { return false };
        self.remove_from_indexes(&command);
        let device = command.device_key();
        if let Some(ids) = self.by_device.get_mut(&device) {
            ids.retain(|other| *other != id);
            if ids.is_empty() {
                self.by_device.remove(&device);
            }
        }
        true
    }

    /// Returns a copy with all indexes rebuilt, for
    /// [`crate::model::invariants::device_commands_are_indexed`].
    pub(crate) fn reindexed(&self) -> Self {
        let mut table = Self { rollouts: self.rollouts.clone(), ..Self::default() };
        self.spent_keys.iter().for_each(|(_, key)| table.add_spent_key(SpentKey::clone(key)));
        for (_, command) in self.all.sorted() {
            table.insert(DeviceCommand::clone(command));
        }
        table
    }

    /// Returns the memory that adding `command` would use. A shared request is counted only once.
    fn bytes_of_new(&self, command: &DeviceCommand) -> u64 {
        let is_shared = self.shared.contains_key(&address(&command.request));
        DEVICE_COMMAND_HEAD_BYTES + if is_shared { 0 } else { command.request.bytes() }
    }

    fn add_to_indexes(&mut self, command: &DeviceCommand) {
        let (times, time) = self.time_index_of(command);
        times.insert((time, command.id));
        let request_bytes = command.request.bytes();
        let sharers = self.shared.entry(address(&command.request)).or_default();
        let old = sharers.footprint(request_bytes, None);
        *sharers.of(command) += 1;
        let new = sharers.footprint(request_bytes, Some(command));
        self.usage.replace(&command.request.namespace, old, new, |ended| {
            if command.state.has_ended() {
                ended.insert((command.ended_at, command.id));
            }
        });
    }

    fn remove_from_indexes(&mut self, command: &DeviceCommand) {
        let (times, time) = self.time_index_of(command);
        times.remove(&(time, command.id));
        let address = address(&command.request);
        let Some(sharers) = self.shared.get_mut(&address) else { return };
        let request_bytes = command.request.bytes();
        let old = sharers.footprint(request_bytes, Some(command));
        *sharers.of(command) -= 1;
        let new = sharers.footprint(request_bytes, None);
        if *sharers == Sharers::default() {
            self.shared.remove(&address);
        }
        self.usage.replace(&command.request.namespace, old, new, |ended| {
            ended.remove(&(command.ended_at, command.id));
        });
    }

    fn time_index_of(
        &mut self,
        command: &DeviceCommand,
    ) -> (&mut BTreeSet<(UnixMillis, DeviceCommandId)>, UnixMillis) {
        if command.state.has_ended() && command.request.rollout().is_some() {
            // The rollout may still retry the command, or check its device.
            (&mut self.ended, command.ended_at.max(command.request.expires_at))
        } else if command.state.has_ended() {
            (&mut self.ended, command.ended_at)
        } else {
            (&mut self.open, command.request.expires_at)
        }
    }
}

fn address(request: &Arc<DeviceCommandRequest>) -> usize {
    Arc::as_ptr(request).addr()
}

/// Returns the memory used by `command`, excluding its request.
fn bytes_without_request(command: &DeviceCommand) -> u64 {
    DEVICE_COMMAND_HEAD_BYTES + command.result.as_ref().map_or(0, |result| result.bytes())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::model::device_command::{DeviceCommandResult, DeviceCommandState};

    fn request(payload: &Bytes) -> Arc<DeviceCommandRequest> {
        Arc::new(DeviceCommandRequest {
            namespace: "default".into(),
            group: "sign".into(),
            action: "echo".into(),
            key: "k".into(),
            payload: payload.clone(),
            content_type: "".into(),
            metadata: Vec::new(),
            timeout: None,
            max_attempts: 1,
            created_at: UnixMillis(1),
            expires_at: UnixMillis(100),
            sender: "".into(),
            sender_address: "".into(),
            options: None,
        })
    }

    fn command(id: u64, device: &str, request: &Arc<DeviceCommandRequest>) -> DeviceCommand {
        DeviceCommand::new(DeviceCommandId(id), device.into(), Arc::clone(request))
    }

    fn ended(command: &DeviceCommand, at: u64) -> DeviceCommand {
        let result = DeviceCommandResult::Response(Bytes::from_static(b"ok"));
        DeviceCommand {
            state: DeviceCommandState::Succeeded,
            ended_at: UnixMillis(at),
            result: Some(Box::new(result)),
            ..command.clone()
        }
    }

    #[test]
    fn open_commands_per_device_are_limited() {
        let (mut table, request) = (DeviceCommandTable::default(), request(&Bytes::new()));
        for id in 1..=COMMANDS_OF_DEVICE as u64 {
            assert!(table.add(command(id, "d1", &request), Eviction::Oldest).is_some());
        }
        assert!(table.add(command(1_000, "d1", &request), Eviction::Oldest).is_none());
        assert!(table.add(command(1_001, "d2", &request), Eviction::Oldest).is_some());
        table.put(ended(&command(7, "d1", &request), 50), Eviction::Oldest);
        assert!(table.add(command(1_002, "d1", &request), Eviction::Oldest).is_some());
        assert!(table.get(DeviceCommandId(7)).is_none(), "ended command should have been evicted");
        assert!(table.add(command(1_003, "d1", &request), Eviction::Oldest).is_none());
        assert_eq!(table, table.reindexed());
    }

    #[test]
    fn request_shared_by_many_devices_is_counted_once() {
        let payload = Bytes::from(vec![0; 60_000]);
        let (mut table, request) = (DeviceCommandTable::default(), request(&payload));
        (1..=100).for_each(|id| drop(table.add(command(id, &format!("d{id}"), &request), Eviction::Oldest)));
        assert_eq!(table.bytes(), 100 * DEVICE_COMMAND_HEAD_BYTES + request.bytes());
        (1..=100).for_each(|id| assert!(table.remove(DeviceCommandId(id))));
        assert_eq!(table, DeviceCommandTable::default());
        assert!(!table.remove(DeviceCommandId(1)));
    }

    #[test]
    fn full_table_evicts_oldest_ended_commands_before_rejecting() {
        let payload = Bytes::from(vec![0; 64 * 1024]);
        let mut table = DeviceCommandTable::default();
        let add = |table: &mut DeviceCommandTable, id: u64| {
            table.add(command(id, &format!("d{id}"), &request(&payload)), Eviction::Oldest).is_some()
        };
        let capacity_limit = (1..).take_while(|id| add(&mut table, *id)).count() as u64;
        assert!((3_500..=4_096).contains(&capacity_limit), "{capacity_limit}");
        for (id, at) in [(3, 60), (2, 70)] {
            let open = DeviceCommand::clone(table.get(DeviceCommandId(id)).unwrap());
            table.put(ended(&open, at), Eviction::Oldest);
        }
        assert!(add(&mut table, capacity_limit + 2));
        assert!(table.get(DeviceCommandId(3)).is_none(), "command that ended first should be evicted first");
        assert!(table.get(DeviceCommandId(2)).is_some());
        assert!(add(&mut table, capacity_limit + 3));
        assert!(table.get(DeviceCommandId(2)).is_none());
        assert!(!add(&mut table, capacity_limit + 4));
        assert!(table.bytes() <= DEVICE_COMMAND_BYTES);
        assert_eq!(table, table.reindexed());
    }

    #[test]
    fn namespace_filling_memory_evicts_its_own_results() {
        let payload = Bytes::from(vec![0; 64 * 1024]);
        for (eviction, is_kept) in [(Eviction::Oldest, false), (Eviction::LargestNamespace, true)] {
            let mut table = DeviceCommandTable::default();
            let modest = DeviceCommandRequest { namespace: "modest".into(), ..(*request(&payload)).clone() };
            table.put(ended(&command(1, "d", &Arc::new(modest)), 1), eviction);
            for id in 2..5_000 {
                let new = command(id, &format!("d{id}"), &request(&payload));
                assert!(table.add(new.clone(), eviction).is_some());
                table.put(ended(&new, id), eviction);
            }
            assert_eq!(table.get(DeviceCommandId(1)).is_some(), is_kept, "{eviction:?}");
            assert!(table.get(DeviceCommandId(2)).is_none() && table.bytes() <= DEVICE_COMMAND_BYTES);
            assert_eq!(table, table.reindexed());
        }
    }

    #[test]
    fn request_counts_against_share_until_last_command_ends() {
        let (mut table, request) = (DeviceCommandTable::default(), request(&Bytes::from(vec![0; 1_000])));
        let commands = [command(1, "d1", &request), command(2, "d2", &request)];
        let mut expected = 0;
        for command in &commands {
            expected += table.open_bytes_of_new(&request);
            table.add(command.clone(), Eviction::Oldest);
            assert_eq!(table.open_bytes(), [("default".into(), expected)]);
        }
        table.put(ended(&commands[0], 5), Eviction::Oldest);
        assert_eq!(table.share("default", None).used, DEVICE_COMMAND_HEAD_BYTES + request.bytes());
        table.put(ended(&commands[1], 6), Eviction::Oldest);
        assert_eq!(table.open_bytes(), []);
    }
}
