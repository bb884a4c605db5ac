//! The gauges of connected, offline and missing devices.
//!
//! Devices choose their groups and sites, so the number of series is limited. A series stays until the node
//! restarts, so that it drops to zero when its devices are gone.

use std::collections::HashMap;

use compact_str::CompactString;
use metrics::gauge;
use rollcall_registry::{RegistryView, view::Cohort};
use rollcall_router::SITE_LABEL;

use super::metric_names::{DEVICES_MISSING, FLEET_CONNECTED, FLEET_OFFLINE};
use crate::limits::{FLEET_GROUPS, FLEET_SITES};

const OTHER: &str = "_other";

/// The counts behind the gauges, by namespace and group.
#[derive(Debug, Default)]
pub struct FleetGauges {
    groups: HashMap<[CompactString; 2], Group>,
    /// The number of entries in the `sites` of all groups, except those for no site and for other sites.
    sites: usize,
}

#[derive(Debug, Default)]
struct Group {
    /// `None` until a device has been missing.
    missing: Option<u32>,
    /// The connected and the offline devices.
    sites: HashMap<CompactString, [u32; 2]>,
}

impl FleetGauges {
    /// Counts the devices and sets the gauges. Scans all records, so call this on a blocking thread.
    pub fn update(&mut self, view: &RegistryView) {
        for group in self.groups.values_mut() {
            group.missing = group.missing.and(Some(0));
            group.sites.values_mut().for_each(|counts| *counts = [0; 2]);
        }
        view.visit_cohorts(|group, cohort| self.add(group, &cohort));
        view.visit_missing(|device| {
            for group in &device.profile.groups {
                *self.group(&device.key.namespace, group).missing.get_or_insert(0) += 1;
            }
        });
        self.show();
    }

    fn group(&mut self, namespace: &str, group: &str) -> &mut Group {
        let key = [namespace.into(), group.into()];
        let has_series = self.groups.len() < FLEET_GROUPS || self.groups.contains_key(&key);
        self.groups.entry(if has_series { key } else { [OTHER.into(), OTHER.into()] }).or_default()
    }

    fn add(&mut self, group: &str, cohort: &Cohort<'_>) {
        let has_capacity = self.sites < FLEET_SITES;
        let sites = &mut self.group(cohort.namespace, group).sites;
        let site = cohort.profile.label(SITE_LABEL).unwrap_or_default();
        let is_new = !site.is_empty() && !sites.contains_key(site);
        let [connected, offline] =
            sites.entry(if is_new && !has_capacity { OTHER } else { site }.into()).or_default();
        *connected += cohort.connected;
        *offline += cohort.offline;
        self.sites += usize::from(is_new && has_capacity);
    }

    fn show(&self) {
        for ([namespace, name], group) in &self.groups {
            let labels = [("device_namespace", namespace.to_string()), ("group", name.to_string())];
            if let Some(missing) = group.missing {
                gauge!(DEVICES_MISSING, &labels).set(missing);
            }
            for (site, [connected, offline]) in &group.sites {
                let labels = [&labels[..], &[("site", site.to_string())]].concat();
                gauge!(FLEET_CONNECTED, &labels).set(*connected);
                gauge!(FLEET_OFFLINE, &labels).set(*offline);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::model::profile::Profile;

    use super::*;

    #[test]
    fn series_are_bounded_and_lose_no_device() {
        let mut gauges = FleetGauges::default();
        let mut add = |group: &str, site: &str| {
            let profile = Profile::new([group], [(SITE_LABEL, site)], ["echo"], 1);
            gauges.add(group, &Cohort { namespace: "default", profile: &profile, connected: 1, offline: 0 });
        };
        (0..FLEET_SITES + 5).for_each(|site| add("kiosks", &site.to_string()));
        (0..FLEET_GROUPS + 5).for_each(|group| add(&group.to_string(), "oslo"));
        let kiosks = &gauges.groups[&["default".into(), "kiosks".into()]];
        assert_eq!((kiosks.sites.len(), kiosks.sites[OTHER]), (FLEET_SITES + 1, [5, 0]));
        let series: Vec<_> = gauges.groups.values().flat_map(|group| group.sites.values()).collect();
        assert_eq!(series.len(), FLEET_SITES + FLEET_GROUPS + 1);
        assert_eq!(
            series.iter().map(|[connected, _]| *connected as usize).sum::<usize>(),
            FLEET_SITES + FLEET_GROUPS + 10
        );
    }
}
