//! Serializes a snapshot body.

use std::{
    cmp::Ordering,
    collections::{HashMap, HashSet},
    io::{self, Write},
    sync::Arc,
};

use itertools::Itertools;
use prost::Message;
use rollcall_proto::storage::{
    DeviceCommandRequestRecord, ProfileRecord, SnapshotRecord, snapshot_record::Kind,
};

use super::SnapshotView;
use crate::{
    codec::{cluster_to_proto, device_to_proto, node_to_proto, profile_to_proto},
    limits::SORTED_CHUNKS,
    model::{
        device_command::DeviceCommandRequest,
        ids::{Incarnation, NodeId},
        profile::Profile,
        state::Node,
    },
    view::row::Row,
};

impl SnapshotView {
    /// Writes the snapshot body and returns the number of records. Issues many small writes, so
    /// `out` should be buffered.
    ///
    /// # Errors
    /// Returns any error from `out`.
    pub fn write(&self, out: &mut impl Write) -> io::Result<u64> {
        let mut records = Records { out, buffer: Vec::new(), written: 0 };
        records.put(Kind::Cluster(cluster_to_proto(self.cluster.as_ref())))?;
        let mut settings = self.cluster.iter().flat_map(|cluster| cluster.settings.records());
        settings.try_for_each(|record| records.put(record))?;
        for node in &self.nodes {
            records.put(Kind::Node(node_to_proto(node)))?;
        }
        let mut profiles: HashMap<*const Profile, u32> = HashMap::new();
        let up: HashSet<_> = self.nodes.iter().filter(|node| node.view.up).map(incarnation).collect();
        for row in self.sorted() {
            let next = profiles.len() as u32;
            let number = *profiles.entry(Arc::as_ptr(&row.class.own)).or_insert(next);
            if number == next {
                let profile = Some(profile_to_proto(&row.class.own));
                records.put(Kind::Profile(ProfileRecord { number, profile }))?;
            }
            // The shared holder may have gone down since the snapshot was taken, so consult the
            // snapshot's copy of the node records.
            let held = row.open_session().is_some_and(|held| up.contains(&(held.node, held.incarnation)));
            records.put(Kind::Device(device_to_proto(row, number, held)))?;
        }
        self.write_device_commands(&mut records)?;
        Ok(records.written)
    }

    fn write_device_commands(&self, records: &mut Records<'_, impl Write>) -> io::Result<()> {
        let mut requests: HashMap<*const DeviceCommandRequest, u32> = HashMap::new();
        for (_, command) in self.device_commands.sorted() {
            let next = requests.len() as u32;
            let number = *requests.entry(Arc::as_ptr(&command.request)).or_insert(next);
            if number == next {
                let request = Some(command.request.to_proto());
                records.put(Kind::DeviceCommandRequest(DeviceCommandRequestRecord { number, request }))?;
            }
            records.put(Kind::DeviceCommand(command.to_record(number)))?;
        }
        self.rollouts.iter().try_for_each(|rollout| records.put(Kind::Rollout(rollout.to_record())))?;
        self.spent_keys.sorted().iter().try_for_each(|(_, key)| records.put(Kind::SpentKey(key.to_record())))
    }

    /// Returns the rows sorted by namespace and id, which is the same order on every replica.
    fn sorted(&self) -> impl Iterator<Item = &Row> {
        let runs = self.chunks.chunks(SORTED_CHUNKS).map(|chunks| {
            let mut rows: Vec<&Row> = chunks.iter().flat_map(|chunk| chunk.iter().flatten()).collect();
            rows.sort_unstable_by(|one, other| order(one, other));
            rows
        });
        runs.kmerge_by(|one, other| order(one, other).is_lt())
    }
}

fn order(one: &Row, other: &Row) -> Ordering {
    (&one.class.namespace, &one.device).cmp(&(&other.class.namespace, &other.device))
}

fn incarnation(node: &Node) -> (NodeId, Incarnation) {
    (node.view.id, node.view.incarnation)
}

struct Records<'a, W> {
    out: &'a mut W,
    buffer: Vec<u8>,
    written: u64,
}

impl<W: Write> Records<'_, W> {
    fn put(&mut self, kind: Kind) -> io::Result<()> {
        self.buffer.clear();
        SnapshotRecord { kind: Some(kind) }.encode_length_delimited(&mut self.buffer)?;
        self.written += 1;
        self.out.write_all(&self.buffer)
    }
}
