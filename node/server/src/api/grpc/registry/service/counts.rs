//! `CountDevices`: counts the matching devices of the local replica by the values of a label.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
};

use compact_str::CompactString;
use rollcall_proto::api::{CountDevicesRequest, CountDevicesResponse, DeviceCounts, LabelValueCount};
use rollcall_registry::{Registrar, model::profile::Profile};

use super::RegistryApi;
use crate::{
    api::{
        error::Refusal,
        grpc::{
            consistency::{cluster_id, fresh},
            registry::device_search,
        },
    },
    calls::{InvalidField, validate},
    limits::MAX_PAGE_SIZE,
    natural_order,
};

/// The number of label keys in a response. Devices choose their keys.
const LABEL_KEYS: usize = 100;

impl RegistryApi {
    pub(super) async fn count(&self, request: CountDevicesRequest) -> Result<CountDevicesResponse, Refusal> {
        let query = request.query.unwrap_or_default();
        self.check_filters(&query)?;
        validate::name("label", &request.label)?;
        if !query.health.is_empty() {
            return Err(InvalidField::new("health", "is not supported when counting by label").into());
        }
        let index = fresh(&self.cluster, query.consistency, query.min_index).await?;
        let _turn = self.router.listing_turn().await.map_err(|failure| Refusal::from(&failure))?;
        let view = self.cluster.view();
        let mut tally = Tally::default();
        if let Some(filter) = device_search::filter(view, &query) {
            view.visit_devices(&query.namespace, &filter, |device| {
                let missing = view.is_missing(&device);
                if missing || !query.missing_only {
                    let connected = device.session.is_some().into();
                    let one = DeviceCounts { devices: 1, connected, missing: missing.into() };
                    tally.add(&device.profile, &request.label, one);
                }
            });
        }
        let response = tally.finish(!request.label.is_empty());
        Ok(CountDevicesResponse { index: index.0, cluster_id: cluster_id(&self.cluster), ..response })
    }
}

#[derive(Default)]
struct Tally {
    total: DeviceCounts,
    unlabelled: DeviceCounts,
    values: HashMap<CompactString, DeviceCounts>,
    keys: BTreeSet<CompactString>,
}

impl Tally {
    fn add(&mut self, profile: &Profile, label: &str, counts: DeviceCounts) {
        add(&mut self.total, counts);
        match profile.label(label) {
            Some(value) => add(self.values.entry(value.into()).or_default(), counts),
            None => add(&mut self.unlabelled, counts),
        }
        for (key, _) in &profile.labels {
            if !self.keys.contains(key) && self.keys.insert(key.clone()) && self.keys.len() > LABEL_KEYS {
                self.keys.pop_last();
            }
        }
    }

    fn finish(self, has_label: bool) -> CountDevicesResponse {
        let mut values = Vec::from_iter(self.values);
        values.sort_by_cached_key(|(value, counts)| (Reverse(counts.devices), natural_order::key(value)));
        let mut others = DeviceCounts::default();
        values.drain(values.len().min(MAX_PAGE_SIZE)..).for_each(|(_, counts)| add(&mut others, counts));
        let row = |(value, counts): (CompactString, _)| LabelValueCount {
            value: value.into(),
            counts: Some(counts),
        };
        CountDevicesResponse {
            total: Some(self.total),
            values: values.into_iter().map(row).collect(),
            other_values: has_label.then_some(others),
            unlabelled: has_label.then_some(self.unlabelled),
            label_keys: self.keys.into_iter().map(String::from).collect(),
            ..CountDevicesResponse::default()
        }
    }
}

fn add(sum: &mut DeviceCounts, counts: DeviceCounts) {
    sum.devices += counts.devices;
    sum.connected += counts.connected;
    sum.missing += counts.missing;
}
