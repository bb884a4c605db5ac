//! The columnar batch encoding: one column per field, with names and profiles deduplicated.
//! `unpack` decodes it.
//!
//! Compared with one message per change, it is much smaller and needs far fewer allocations to
//! decode.

use std::sync::Arc;

use hashbrown::HashMap;
use rollcall_proto::storage as proto;

use super::{Batch, ChangeKind, OpenSession, SessionChange};
use crate::{codec::end_reason_to_proto, model::profile::Profile};

impl Batch {
    pub(super) fn pack(&self) -> proto::PackedBatch {
        let mut packer = Packer::default();
        let columns = &mut packer.columns;
        columns.kinds.reserve(self.changes.len());
        columns.namespaces.reserve(self.changes.len());
        columns.device_id_bytes.reserve(self.changes.len());
        self.changes.iter().for_each(|change| packer.change(change));
        let proto::PackedBatch { end_reasons, last_seen_unix_ms, .. } = &mut packer.columns;
        if end_reasons.iter().all(|reason| *reason == 0) {
            end_reasons.clear();
            last_seen_unix_ms.clear();
        }
        proto::PackedBatch {
            node_id: self.node.0,
            incarnation: self.incarnation.0,
            number: self.number.0,
            at_unix_ms: self.at.0,
            ..packer.columns
        }
    }
}

/// The columns under construction, with the positions of the names and profiles already written.
#[derive(Default)]
struct Packer<'a> {
    columns: proto::PackedBatch,
    names: HashMap<&'a str, u32>,
    profiles: HashMap<&'a Profile, u32>,
    /// Caches `profiles` by pointer. Many devices share a profile, and hashing its contents is
    /// slow.
    addresses: HashMap<*const Profile, u32>,
}

impl<'a> Packer<'a> {
    fn change(&mut self, change: &'a SessionChange) {
        let namespace = self.name(&change.device.namespace);
        self.columns.namespaces.push(namespace);
        self.columns.device_ids.push_str(&change.device.device);
        self.columns.device_id_bytes.push(length(&change.device.device));
        let kind = match &change.kind {
            ChangeKind::Open(open) => self.open(open),
            ChangeKind::Close(epoch, ending) => {
                self.columns.end_reasons.push(end_reason_to_proto(ending.reason));
                self.columns.last_seen_unix_ms.push(ending.last_seen.0);
                self.columns.epochs.push(epoch.0);
                proto::PackedChangeKind::Close
            }
            ChangeKind::Update(epoch, profile) => {
                self.columns.epochs.push(epoch.0);
                self.profile(profile);
                proto::PackedChangeKind::Update
            }
        };
        self.columns.kinds.push(kind.into());
    }

    fn open(&mut self, open: &'a OpenSession) -> proto::PackedChangeKind {
        self.columns.instances.push(open.instance.0);
        self.columns.attach_numbers.push(open.attach_number.0);
        self.columns.remote_addrs.push_str(&open.remote_addr);
        self.columns.remote_addr_bytes.push(length(&open.remote_addr));
        self.columns.only_if_epochs.push(open.only_if.map_or(0, |epoch| epoch.0));
        self.profile(&open.profile);
        proto::PackedChangeKind::Open
    }

    fn profile(&mut self, profile: &'a Arc<Profile>) {
        let address = Arc::as_ptr(profile);
        let position = match self.addresses.get(&address) {
            Some(position) => *position,
            None => {
                let position = self.position_of(profile);
                self.addresses.insert(address, position);
                position
            }
        };
        self.columns.profile_positions.push(position);
    }

    fn position_of(&mut self, profile: &'a Profile) -> u32 {
        if let Some(position) = self.profiles.get(profile) {
            return *position;
        }
        let packed = self.packed(profile);
        let position = self.columns.profiles.len() as u32;
        self.columns.profiles.push(packed);
        self.profiles.insert(profile, position);
        position
    }

    fn packed(&mut self, profile: &'a Profile) -> proto::PackedProfile {
        let labels = profile.labels.iter().flat_map(|(key, value)| [key, value]);
        let descriptions = profile.descriptions.iter().flat_map(|(action, text)| [action, text]);
        proto::PackedProfile {
            groups: profile.groups.iter().map(|name| self.name(name)).collect(),
            labels: labels.map(|name| self.name(name)).collect(),
            actions: profile.actions.iter().map(|name| self.name(name)).collect(),
            capacity: profile.capacity,
            descriptions: descriptions.map(|name| self.name(name)).collect(),
            agent: (!profile.agent.is_empty()).then(|| self.name(&profile.agent)),
        }
    }

    fn name(&mut self, name: &'a str) -> u32 {
        let next = self.columns.names.len() as u32;
        *self.names.entry(name).or_insert_with(|| {
            self.columns.names.push(name.to_owned());
            next
        })
    }
}

/// The cast cannot truncate, because a whole batch is far smaller than 4 GiB.
fn length(name: &str) -> u32 {
    name.len() as u32
}
