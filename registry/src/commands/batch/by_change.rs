//! Decodes the batches that stored logs contain from feature level 0, with one message per change.

use std::sync::Arc;

use rollcall_proto::storage::{self as proto, session_change::Kind};

use super::{Batch, ChangeKind, OpenSession, SessionChange};
use crate::{
    codec::{CodecError, profile_from_proto},
    model::{
        ids::{AttachNumber, BatchNumber, DeviceKey, Epoch, Incarnation, InstanceId, NodeId, UnixMillis},
        profile::Profile,
        session_end::Ending,
    },
};

pub(in crate::commands) fn read(batch: proto::Batch) -> Result<Batch, CodecError> {
    Ok(Batch {
        node: NodeId(batch.node_id),
        incarnation: Incarnation(batch.incarnation),
        number: BatchNumber(batch.number),
        changes: batch.changes.into_iter().map(change_from_proto).collect::<Result<_, _>>()?,
        at: UnixMillis(batch.at_unix_ms),
    })
}

fn change_from_proto(change: proto::SessionChange) -> Result<SessionChange, CodecError> {
    let kind = match change.kind.ok_or(CodecError::UnknownKind("a session change"))? {
        Kind::Open(open) => ChangeKind::Open(open_from_proto(open)?),
        Kind::Close(close) => ChangeKind::Close(Epoch(close.epoch), Ending::default()),
        Kind::Update(update) => ChangeKind::Update(Epoch(update.epoch), required(update.profile)?),
    };
    let device = DeviceKey { namespace: change.namespace.into(), device: change.device_id.into() };
    Ok(SessionChange { device, kind })
}

fn open_from_proto(open: proto::OpenSession) -> Result<OpenSession, CodecError> {
    Ok(OpenSession {
        instance: InstanceId(open.instance),
        attach_number: AttachNumber(open.attach_number),
        profile: required(open.profile)?,
        remote_addr: open.remote_addr.into(),
        only_if: (open.only_if_epoch != 0).then_some(Epoch(open.only_if_epoch)),
    })
}

fn required(profile: Option<proto::DeviceProfile>) -> Result<Arc<Profile>, CodecError> {
    profile.map(|profile| Arc::new(profile_from_proto(profile))).ok_or(CodecError::Missing("a profile"))
}
