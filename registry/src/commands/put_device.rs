//! The `PutDevice` command.

use std::{fmt, sync::Arc};

use compact_str::CompactString;
use rollcall_proto::storage::{self as proto, put_device};

use super::{Expect, LogCommand};
use crate::{
    codec::{CodecError, device_key_from_proto, device_key_to_proto, labels_from_proto, labels_to_proto},
    model::{
        event::{CloseCause, Event, SessionRef},
        ids::{AttachNumber, DeviceKey, Epoch, Etag, InstanceId, LogIndex, UnixMillis},
        profile::{Profile, canonical_labels, canonical_names},
        record::{Assignment, RecordOwner},
        refusal::CommandRefusal,
        session_end::EndReason,
        state::{Applied, State},
    },
    view::{row::Row, writer::RowContent},
};

/// Creates or updates a device's record on behalf of an administrator. The record becomes
/// administrator-owned and never expires.
///
/// Idempotent: the entry has no effect if the record already has `new_etag`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutDevice {
    pub device: DeviceKey,
    pub expect: Expect,
    /// Random and never 0.
    pub new_etag: Etag,
    /// Sorted groups that replace the device's announced groups. An empty list removes the
    /// override, and `None` leaves it unchanged.
    pub groups: Option<Vec<CompactString>>,
    /// Labels that override the device's announced labels, sorted by key. `None` leaves them
    /// unchanged.
    pub labels: Option<Vec<(CompactString, CompactString)>>,
    /// Whether the device may attach and be called. `None` leaves it unchanged.
    pub enabled: Option<bool>,
}

impl fmt::Display for PutDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "put record of {}", self.device)
    }
}

impl LogCommand for PutDevice {
    type Message = proto::PutDevice;

    fn to_proto(&self) -> proto::PutDevice {
        let groups = |groups: &Vec<CompactString>| proto::AssignedGroups {
            groups: groups.iter().map(CompactString::to_string).collect(),
        };
        let labels = |labels: &Vec<_>| proto::AssignedLabels { labels: labels_to_proto(labels) };
        proto::PutDevice {
            device: Some(device_key_to_proto(&self.device)),
            expect: Some(match self.expect {
                Expect::AnyRecord => put_device::Expect::Any(proto::AnyRecord {}),
                Expect::NoRecord => put_device::Expect::None(proto::NoRecord {}),
                Expect::Etag(etag) => put_device::Expect::Etag(etag.0),
            }),
            new_etag: self.new_etag.0,
            groups: self.groups.as_ref().map(groups),
            labels: self.labels.as_ref().map(labels),
            enabled: self.enabled,
        }
    }

    fn from_proto(message: proto::PutDevice) -> Result<Self, CodecError> {
        let expect = match message.expect.ok_or(CodecError::UnknownKind("a condition"))? {
            put_device::Expect::Any(_) => Expect::AnyRecord,
            put_device::Expect::None(_) => Expect::NoRecord,
            put_device::Expect::Etag(etag) => Expect::Etag(Etag(etag)),
        };
        Ok(Self {
            device: device_key_from_proto(message.device)?,
            expect,
            new_etag: Etag(message.new_etag),
            groups: message.groups.map(|assigned| canonical_names(assigned.groups)),
            labels: message.labels.map(|assigned| canonical_labels(labels_from_proto(assigned.labels))),
            enabled: message.enabled,
        })
    }

    /// Disabling a device ends its session. Otherwise the session continues with the new profile.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        state.founded()?;
        let entry = state.writer.find(&self.device);
        let row = entry.row();
        if row.is_some_and(|row| row.is_registered() && row.owner().etag() == self.new_etag) {
            return Ok(Applied::default());
        }
        self.expect.check(row.map(|row| row.owner().etag()))?;
        let session = row.and_then(Row::valid_session).map(|session| session.reference());
        let previous = row.map(|row| Arc::clone(&row.class.profile));
        let assigned = self.assignment(row);
        let enabled = assigned.enabled;
        let content = RowContent {
            owner: RecordOwner::Administrator { etag: self.new_etag, assigned: Arc::new(assigned) },
            ..row.map_or_else(never_attached, RowContent::of)
        };
        let content = if enabled { content } else { content.closed(UnixMillis(0), EndReason::Forbidden.into()) };
        let profile = state.writer.put(entry, &self.device, content);
        let device = self.device.clone();
        Ok(Applied::with(match (previous, session) {
            (None, _) => vec![Event::Created { device, profile }],
            (Some(_), Some(session)) if enabled => vec![Event::Updated { device, session, profile }],
            (Some(previous), Some(session)) => {
                vec![self.disconnected(session, previous), Event::Changed { device, profile }]
            }
            (Some(_), None) => vec![Event::Changed { device, profile }],
        }))
    }
}

impl PutDevice {
    /// Merges this command into the row's existing assignment.
    fn assignment(&self, row: Option<&Row>) -> Assignment {
        let before = match row.map(Row::owner) {
            Some(RecordOwner::Administrator { assigned, .. }) => Arc::unwrap_or_clone(assigned),
            Some(RecordOwner::Device { .. }) | None => Assignment::default(),
        };
        Assignment {
            groups: self.groups.clone().unwrap_or(before.groups),
            labels: self.labels.clone().unwrap_or(before.labels),
            enabled: self.enabled.unwrap_or(before.enabled),
        }
    }

    fn disconnected(&self, session: SessionRef, profile: Arc<Profile>) -> Event {
        Event::Closed { device: self.device.clone(), session, profile, cause: CloseCause::Disabled }
    }
}

/// Returns the row contents for a device that has never attached.
fn never_attached() -> RowContent {
    RowContent {
        epoch: Epoch(0),
        instance: InstanceId(0),
        attach_number: AttachNumber(0),
        profile: Arc::new(Profile::unknown()),
        owner: RecordOwner::Device { away_since: UnixMillis(0) },
        holder: None,
        is_dismissed: false,
        last_end: None,
    }
}
