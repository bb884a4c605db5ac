//! Rate-limited FIFO queues of devices, called lines, which are served round-robin. A turn is one
//! device being dequeued so that it can begin a command.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    hash::Hash,
    time::Duration,
};

use rollcall_registry::model::ids::DeviceKey;
use tokio::time::Instant;

/// The interval between two commands of one line. At 1,000 per second, devices that reconnect
/// together do not cause a second load spike.
pub(super) const PACE: Duration = Duration::from_millis(1);
/// The burst allowance: a line may take up to `BURST / PACE` extra turns to catch up. This
/// compensates for the scheduling delay of a busy node.
pub(super) const BURST: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Line {
    devices: VecDeque<DeviceKey>,
    /// The earliest time of the next turn.
    next_at: Instant,
    /// The line's key in [`Lines::due`], or `None` if it is empty or blocked.
    due_at: Option<Instant>,
}

/// Lines by key. Each line that is not empty is in either `due` or `blocked`.
#[derive(Debug)]
pub(super) struct Lines<K> {
    lines: HashMap<K, Line>,
    due: BTreeSet<(Instant, K)>,
    blocked: Vec<K>,
}

impl<K> Default for Lines<K> {
    fn default() -> Self {
        Self { lines: HashMap::new(), due: BTreeSet::new(), blocked: Vec::new() }
    }
}

impl<K: Clone + Ord + Hash> Lines<K> {
    pub(super) fn is_empty(&self, key: &K) -> bool {
        self.lines.get(key).is_none_or(|line| line.devices.is_empty())
    }

    pub(super) fn push(&mut self, key: &K, device: DeviceKey, now: Instant) {
        let new = || Line { devices: VecDeque::new(), next_at: now, due_at: None };
        let line = self.lines.entry(key.clone()).or_insert_with(new);
        if line.devices.is_empty() {
            line.due_at = Some(line.next_at);
            self.due.insert((line.next_at, key.clone()));
        }
        line.devices.push_back(device);
    }

    /// Pops the first device of the line that has waited longest. A line for which `may_move`
    /// returns `false` is blocked until [`Self::unblock`]. The turn counts against the line's rate
    /// limit only if `charge` is called afterwards.
    pub(super) fn next(
        &mut self,
        now: Instant,
        mut may_move: impl FnMut(&K) -> bool,
    ) -> Option<(K, DeviceKey)> {
        while self.next_at()? <= now {
            let (_, key) = self.due.pop_first()?;
            let line = self.lines.get_mut(&key)?;
            line.due_at = None;
            if !may_move(&key) {
                self.blocked.push(key);
                continue;
            }
            let device = line.devices.pop_front()?;
            if !line.devices.is_empty() {
                line.due_at = Some(now);
                self.due.insert((now, key.clone()));
            }
            return Some((key, device));
        }
        None
    }

    /// Charges one turn to a line's rate limit.
    pub(super) fn charge(&mut self, key: &K, now: Instant) {
        let Some(line) = self.lines.get(key) else { return };
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        self.set_next_at(key, line.next_at.max(earliest) + PACE);
    }

    /// Sets the earliest time of a line's next turn.
    pub(super) fn set_next_at(&mut self, key: &K, at: Instant) {
        let Some(line) = self.lines.get_mut(key) else { return };
        line.next_at = at;
        if let Some(due_at) = &mut line.due_at {
            self.due.remove(&(std::mem::replace(due_at, at), key.clone()));
            self.due.insert((at, key.clone()));
        }
    }

    /// Makes every line eligible for a turn immediately.
    pub(super) fn resume_all(&mut self, now: Instant) {
        let keys: Vec<K> = self.due.iter().map(|(_, key)| key.clone()).collect();
        keys.iter().for_each(|key| self.set_next_at(key, now));
    }

    /// Unblocks all lines. The least recently served line goes first.
    pub(super) fn unblock(&mut self) {
        for key in self.blocked.drain(..) {
            if let Some(line) = self.lines.get_mut(&key) {
                line.due_at = Some(line.next_at);
                self.due.insert((line.next_at, key));
            }
        }
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn forget_idle(&mut self, now: Instant) {
        self.lines.retain(|_, line| !line.devices.is_empty() || line.next_at > now);
    }
}
