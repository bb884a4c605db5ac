//! Maps an affinity key to a device using rendezvous hashing.
//!
//! Each (key, device) pair has a score, and the device with the highest score wins (Thaler and
//! Ravishankar, "Using Name-Based Mappings to Increase Hit Rates", 1998). When a device joins or
//! leaves, only the keys that it wins are remapped.
//!
//! The score function must never change, because nodes of different versions have to map a key to
//! the same device.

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

    fn home<'a>(key: &str, devices: &'a [String]) -> &'a str {
        devices.iter().max_by_key(|device| KeyHash::new(key).score(device)).expect("a device should exist")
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
        let homes: Vec<_> = (0..10_000).map(|key| home(&format!("key-{key}"), &devices)).collect();
        let counts: Vec<_> =
            devices.iter().map(|it| homes.iter().filter(|home| *home == it).count()).collect();
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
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
    }
}
