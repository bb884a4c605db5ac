//! Interns device profiles.
//!
//! Most devices have the same profile as many others. Sharing one allocation lets the Raft log keep
//! that profile in memory once and write it once.

use std::sync::Arc;

use hashbrown::HashSet;
use parking_lot::Mutex;
use rollcall_registry::model::profile::Profile;

use crate::limits;

/// The profiles of recently attached devices. The set is cleared when it reaches
/// `limits::KNOWN_PROFILES`.
#[derive(Debug, Default)]
pub(crate) struct KnownProfiles(Mutex<HashSet<Arc<Profile>>>);

impl KnownProfiles {
    /// Returns the interned copy of `profile`, adding it if it is new.
    pub(crate) fn shared(&self, profile: Arc<Profile>) -> Arc<Profile> {
        let mut known = self.0.lock();
        if let Some(known) = known.get(&profile) {
            return Arc::clone(known);
        }
        if known.len() >= limits::KNOWN_PROFILES {
            known.clear();
        }
        known.insert(Arc::clone(&profile));
        profile
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(site: usize) -> Arc<Profile> {
        Arc::new(Profile::new(["sign"], [("site", site.to_string().as_str())], ["echo"], 1))
    }

    #[test]
    fn equal_profiles_are_interned_in_bounded_cache() {
        let known = KnownProfiles::default();
        let first = known.shared(profile(1));
        assert!(Arc::ptr_eq(&first, &known.shared(profile(1))));
        assert_eq!(known.shared(profile(2)), profile(2));
        (0..2 * limits::KNOWN_PROFILES).for_each(|site| drop(known.shared(profile(site))));
        assert!(known.0.lock().len() <= limits::KNOWN_PROFILES);
    }
}
