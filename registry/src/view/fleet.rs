//! Counts the connected and offline devices of each group.

use std::sync::Arc;

use super::{RegistryView, missing::INTERMITTENT};
use crate::model::profile::Profile;

/// Enabled devices that share a namespace and a profile, and are all connected or all offline.
#[derive(Debug)]
pub struct Cohort<'a> {
    pub namespace: &'a str,
    pub profile: &'a Profile,
    pub connected: u32,
    /// The devices that have been connected, and whose absence is neither dismissed nor usual.
    pub offline: u32,
}

impl RegistryView {
    /// Passes each cohort to `visit`, once for each of its groups. The cost depends on the number of
    /// device classes, not on the number of devices.
    pub fn visit_cohorts(&self, mut visit: impl FnMut(&str, Cohort<'_>)) {
        let tables = self.tables.load();
        let groups: Vec<(_, Vec<_>)> = {
            let index = tables.groups.read();
            index
                .all()
                .map(|(name, group)| (name.clone(), group.classes().map(Arc::clone).collect()))
                .collect()
        };
        for (group, classes) in &groups {
            for class in classes.iter().filter(|class| class.enabled && class.count() > 0) {
                // A device that has never attached has announced no groups.
                let is_expected = !class.own.groups.is_empty()
                    && !class.is_dismissed
                    && !class.profile.carries([INTERMITTENT]);
                let (connected, offline) = match class.valid_holder() {
                    Some(_) => (class.count(), 0),
                    None => (0, if is_expected { class.count() } else { 0 }),
                };
                visit(
                    group,
                    Cohort { namespace: &class.namespace, profile: &class.profile, connected, offline },
                );
            }
        }
    }
}
