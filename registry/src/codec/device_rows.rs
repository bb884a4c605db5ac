//! Encoding of device records in snapshots.

use std::sync::Arc;

use compact_str::CompactString;
use rollcall_proto::storage as proto;

use super::{
    profile::{labels_from_proto, labels_to_proto},
    session_end::{last_end_from_proto, last_end_to_proto},
};
use crate::{
    model::{
        ids::{AttachNumber, Epoch, Etag, Incarnation, InstanceId, NodeId, UnixMillis},
        profile::{canonical_labels, canonical_names},
        record::{Assignment, RecordOwner},
        session_end::{Ending, LastEnd},
    },
    view::row::Row,
};

/// Encodes a device row. `is_held` tells whether it had a valid session as of the snapshot, because
/// its holder may have gone down since.
pub(crate) fn device_to_proto(row: &Row, profile: u32, is_held: bool) -> proto::DeviceRecord {
    let holder = row.class.holder.as_deref();
    let (away_since, last_end) =
        if is_held { (None, row.stored_end()) } else { (row.away_since(), row.last_end()) };
    let away_since = away_since.unwrap_or_default();
    let assignment = row.class.assigned.as_ref().map(|assigned| proto::Assignment {
        etag: row.owner().etag().0,
        groups: assigned.groups.iter().map(CompactString::to_string).collect(),
        labels: labels_to_proto(&assigned.labels),
    });
    proto::DeviceRecord {
        namespace: row.class.namespace.to_string(),
        device_id: row.device.to_string(),
        profile,
        disabled: !row.class.enabled,
        epoch: row.epoch.0,
        instance: row.instance.0,
        attach_number: row.attach_number.0,
        node_id: holder.map_or(0, |holder| holder.node.0),
        incarnation: holder.map_or(0, |holder| holder.incarnation.0),
        away_since_unix_ms: away_since.0,
        assignment,
        dismissed: row.class.is_dismissed,
        last_end: last_end.filter(|end| *end != timed_end(row.epoch, away_since)).map(last_end_to_proto),
    }
}

/// Returns an end of which only the time is known.
fn timed_end(epoch: Epoch, at: UnixMillis) -> LastEnd {
    LastEnd { epoch, node: NodeId(0), at, ending: Ending::default() }
}

/// A decoded device record whose profile number and holder have not been resolved yet.
pub(crate) struct DeviceRow {
    pub(crate) namespace: CompactString,
    pub(crate) device: CompactString,
    pub(crate) profile: u32,
    pub(crate) owner: RecordOwner,
    pub(crate) epoch: Epoch,
    pub(crate) instance: InstanceId,
    pub(crate) attach_number: AttachNumber,
    pub(crate) holder: Option<(NodeId, Incarnation)>,
    /// When the session was closed or its holder went down.
    pub(crate) away_since: UnixMillis,
    pub(crate) last_end: Option<LastEnd>,
    pub(crate) is_dismissed: bool,
}

pub(crate) fn device_from_proto(record: proto::DeviceRecord) -> DeviceRow {
    let holder = (NodeId(record.node_id), Incarnation(record.incarnation));
    let away_since = UnixMillis(record.away_since_unix_ms);
    // A disabled record is administrator-owned even without an assignment (an administrator's
    // overrides of groups and labels). Versions that predate assignments could write such records.
    let registered = record.assignment.is_some() || record.disabled;
    let owner = if registered {
        let assignment = record.assignment.unwrap_or_default();
        let assigned = Assignment {
            groups: canonical_names(assignment.groups),
            labels: canonical_labels(labels_from_proto(assignment.labels)),
            enabled: !record.disabled,
        };
        RecordOwner::Administrator { etag: Etag(assignment.etag), assigned: Arc::new(assigned) }
    } else {
        RecordOwner::Device { away_since: if record.node_id == 0 { away_since } else { UnixMillis(0) } }
    };
    let timed = (away_since != UnixMillis(0)).then(|| timed_end(Epoch(record.epoch), away_since));
    DeviceRow {
        last_end: record.last_end.map(last_end_from_proto).or(timed),
        namespace: record.namespace.into(),
        device: record.device_id.into(),
        profile: record.profile,
        owner,
        epoch: Epoch(record.epoch),
        instance: InstanceId(record.instance),
        attach_number: AttachNumber(record.attach_number),
        holder: (record.node_id != 0).then_some(holder),
        away_since,
        is_dismissed: record.dismissed,
    }
}
