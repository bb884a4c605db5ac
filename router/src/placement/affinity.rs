//! Maps an affinity key to a device using rendezvous hashing with bounded load.
//!
//! Each (key, device) pair has a score, and the device with the highest score wins (Thaler and
//! Ravishankar, "Using Name-Based Mappings to Increase Hit Rates", 1998). When a device joins or
//! leaves, only the keys that it wins are remapped.
//!
//! The score function must never change, because nodes of different versions have to map a key to
//! the same device.

use std::collections::BinaryHeap;

use crate::model::delivery::Queueing;

/// Whether a device is worth trying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    /// The device may have spare capacity.
    Open,
    /// The device is known to be at capacity.
    Busy,
    /// The device is known to refuse calls, for example because it is ejected.
    Unusable,
    /// The device's holder is unreachable, or has reported that the device cannot receive the call.
    Away,
}

/// The next device to try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    /// Index into the list of members.
    pub(crate) member: usize,
    /// Whether the call may queue at this device.
    pub(crate) queueing: Queueing,
}

/// Iterates over a group's devices in descending score order for one call.
///
/// Busy devices are skipped while alternatives remain. On the last attempt, or when no untried
/// device is left, the call queues at the highest-ranked usable device (`home`).
#[derive(Debug)]
pub(crate) struct AffinitySearch {
    order: BinaryHeap<(u64, usize)>,
    attempts: u32,
    home: Option<usize>,
    /// An unusable device, which is tried if there is no other, so that the caller learns the cause.
    last_resort: Option<usize>,
    over: bool,
}

impl AffinitySearch {
    /// Starts a search for `key` over the device IDs `members`, with at most `attempts` steps.
    pub(crate) fn new<'a>(key: KeyHash, members: impl Iterator<Item = &'a str>, attempts: u32) -> Self {
        let scored = members.enumerate().map(|(member, device)| (key.score(device), member));
        Self { order: scored.collect(), attempts, home: None, last_resort: None, over: false }
    }

    /// Returns the next device to try, or `None` if the search is exhausted or no device is
    /// reachable.
    pub(crate) fn next(&mut self, availability: impl Fn(usize) -> Availability) -> Option<Step> {
        if self.over {
            return None;
        }
        while self.attempts > 1
            && let Some((member, availability)) = self.next_usable(&availability)
        {
            let alone = self.home.is_none() && self.order.is_empty();
            self.home.get_or_insert(member);
            if availability == Availability::Open && !alone {
                self.attempts -= 1;
                return Some(Step { member, queueing: Queueing::Forbidden });
            }
        }
        self.over = true;
        let reachable = |member: &usize| availability(*member) != Availability::Away;
        let home = self.home.filter(reachable).or_else(|| Some(self.next_usable(&availability)?.0));
        let member = home.or(self.last_resort.filter(reachable))?;
        Some(Step { member, queueing: Queueing::Allowed })
    }

    /// Records that `member` refuses calls, so that the call queues at another device.
    pub(crate) fn mark_unusable(&mut self, member: usize) {
        self.home.take_if(|home| *home == member);
        self.last_resort.get_or_insert(member);
    }

    /// Undoes the step to `member`, which turned out not to be a candidate.
    pub(crate) fn retract(&mut self, member: usize) {
        self.home.take_if(|home| *home == member);
        self.attempts += 1;
    }

    fn next_usable(
        &mut self,
        availability: &impl Fn(usize) -> Availability,
    ) -> Option<(usize, Availability)> {
        while let Some((_, member)) = self.order.pop() {
            match availability(member) {
                usable @ (Availability::Open | Availability::Busy) => return Some((member, usable)),
                Availability::Unusable => self.mark_unusable(member),
                Availability::Away => {}
            }
        }
        None
    }
}

/// The FNV-1a hash of an affinity key, from which the scores of all devices can be computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyHash(pub(crate) u64);

impl KeyHash {
    pub(crate) fn new(key: &str) -> Self {
        // 0xff never occurs in UTF-8, so the separator distinguishes ("ab", "c") from ("a", "bc").
        Self(fnv(0xcbf2_9ce4_8422_2325, key.bytes().chain([0xff])))
    }

    /// Continues the hash with the device ID, and applies the `SplitMix64` finalizer (Steele, Lea and
    /// Flood, 2014). Without the finalizer, IDs that differ only in their last character would rank
    /// similarly for every key.
    pub(crate) fn score(self, device: &str) -> u64 {
        mix(fnv(self.0, device.bytes()))
    }
}

fn fnv(state: u64, bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(state, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The `SplitMix64` finalizer, which maps similar numbers to unrelated ones.
pub(super) fn mix(hash: u64) -> u64 {
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("phone-{number}")).collect()
    }

    fn walk(key: &str, devices: &[String], attempts: u32) -> AffinitySearch {
        AffinitySearch::new(KeyHash::new(key), devices.iter().map(String::as_str), attempts)
    }

    fn home<'a>(key: &str, devices: &'a [String]) -> &'a str {
        &devices
            [walk(key, devices, 3).next(|_| Availability::Open).expect("search should yield a device").member]
    }

    #[test]
    fn scores_are_stable() {
        let score = |key, device| KeyHash::new(key).score(device);
        assert_eq!(score("cart-7", "phone-1"), 0xc508_01f7_5371_2158);
        assert_ne!(score("ab", "c"), score("a", "bc"));
    }

    #[test]
    fn keys_spread_evenly() {
        let devices = names(10);
        let mut counts = vec![0_u32; devices.len()];
        for key in 0..10_000 {
            let step = walk(&format!("key-{key}"), &devices, 3)
                .next(|_| Availability::Open)
                .expect("search should yield a device");
            counts[step.member] += 1;
        }
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
    }

    #[test]
    fn call_without_free_capacity_queues_at_preferred_device() {
        let devices = names(5);
        let mut walk = walk("key", &devices, 3);
        let steps: Vec<_> = std::iter::from_fn(|| walk.next(|_| Availability::Open)).collect();
        assert_eq!(steps.len(), 3);
        assert_ne!(steps[0].member, steps[1].member);
        assert_eq!(steps[0].member, steps[2].member);
        let waits: Vec<_> = steps.iter().map(|step| step.queueing == Queueing::Allowed).collect();
        assert_eq!(waits, [false, false, true]);
    }

    #[test]
    fn single_device_is_tried_once() {
        let devices = names(1);
        let mut walk = walk("key", &devices, 3);
        assert_eq!(walk.next(|_| Availability::Open), Some(Step { member: 0, queueing: Queueing::Allowed }));
        assert_eq!(walk.next(|_| Availability::Open), None);
    }

    proptest! {
        #[test]
        fn removing_device_remaps_only_its_keys(count in 2..30usize, gone in 0..30usize, key: u64) {
            let (devices, key) = (names(count), key.to_string());
            let mut fewer = devices.clone();
            let gone = fewer.remove(gone % count);
            let before = home(&key, &devices);
            if before != gone {
                prop_assert_eq!(before, home(&key, &fewer));
            }
        }

        #[test]
        fn search_is_bounded_skips_unavailable_devices_and_queues_last(
            standings in prop::collection::vec(0..3u8, 0..20), attempts in 1..5u32, key: u64,
        ) {
            let availability = |member: usize| [Availability::Open, Availability::Busy, Availability::Away][usize::from(standings[member])];
            let devices = names(standings.len());
            let mut walk = walk(&key.to_string(), &devices, attempts);
            let steps: Vec<_> = std::iter::from_fn(|| walk.next(availability)).take(10).collect();
            prop_assert!(steps.len() <= attempts as usize);
            let reachable = standings.iter().any(|availability| *availability != 2);
            prop_assert_eq!(steps.last().is_some_and(|step| step.queueing == Queueing::Allowed), reachable);
            let Some((_, earlier)) = steps.split_last() else { return Ok(()) };
            for (at, step) in earlier.iter().enumerate() {
                prop_assert_eq!((step.queueing, availability(step.member)), (Queueing::Forbidden, Availability::Open));
                prop_assert!(earlier[..at].iter().all(|other| other.member != step.member), "device was tried twice");
            }
        }
    }
}
