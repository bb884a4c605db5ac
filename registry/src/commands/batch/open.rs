//! Applies a session open.

use std::sync::Arc;

use super::{Context, OpenSession};
use crate::{
    model::{
        event::{Event, SessionRef},
        ids::{DeviceKey, Epoch, UnixMillis},
        profile::Profile,
        record::RecordOwner,
        refusal::ChangeRefusal,
        session_end::{EndReason, LastEnd},
    },
    view::{
        row::Row,
        writer::{RowContent, Writer},
    },
};

/// Opens a session with the given `epoch`. If the device has no record, one is created
/// provided that `may_register` is set. `profile` is the interned copy of `open.profile`.
pub(super) fn open(
    writer: &mut Writer,
    context: &Context,
    epoch: Epoch,
    device: &DeviceKey,
    open: &OpenSession,
    profile: Arc<Profile>,
    may_register: bool,
) -> Result<Event, ChangeRefusal> {
    let entry = writer.find(device);
    match entry.row() {
        Some(row) => check(row, open)?,
        None if may_register => {}
        None => return Err(ChangeRefusal::NotRegistered),
    }
    let replaced = entry.row().and_then(Row::open_session);
    let displaced = entry.row().and_then(Row::valid_session).filter(|it| it.instance != open.instance);
    let duplicate_from = displaced.map(|_| open.remote_addr.clone());
    // An MQTT or Sekiro device that moves away from a draining node has a new instance, but no outage.
    let takeover = displaced.filter(|it| !context.draining.contains(&it.node)).map(|it| LastEnd {
        epoch: it.epoch,
        node: it.node,
        at: context.at,
        ending: EndReason::Superseded.into(),
    });
    let holder = &context.holder;
    let owner = entry.row().map_or(RecordOwner::Device { away_since: UnixMillis(0) }, Row::owner);
    let content = RowContent {
        epoch,
        instance: open.instance,
        attach_number: open.attach_number,
        profile,
        owner: owner.away_since(UnixMillis(0)),
        holder: Some(Arc::clone(holder)),
        is_dismissed: false,
        last_end: takeover.or_else(|| entry.row()?.last_end()),
    };
    let profile = writer.put(entry, device, content);
    let session =
        SessionRef { node: holder.node, incarnation: holder.incarnation, epoch, instance: open.instance };
    Ok(Event::Opened { device: device.clone(), session, profile, replaced, duplicate_from })
}

/// Rejects the open if the device is disabled or if it would replace a newer session.
fn check(row: &Row, open: &OpenSession) -> Result<(), ChangeRefusal> {
    if !row.class.enabled {
        return Err(ChangeRefusal::Disabled);
    }
    if is_older_attach(row, open) {
        return Err(ChangeRefusal::OlderAttach { newer: row.epoch });
    }
    match open.only_if {
        Some(epoch) if row.epoch != epoch && row.valid_session().is_some() => {
            Err(ChangeRefusal::EpochMismatch { current: row.epoch })
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns whether `open` has been superseded by an attach of the same agent process.
///
/// An attach number normally opens one session. It can be reused only if that session is closed or
/// its holder is down, which happens when a node re-registers its sessions after its lease lapsed.
fn is_older_attach(row: &Row, open: &OpenSession) -> bool {
    row.instance == open.instance
        && (open.attach_number < row.attach_number
            || (open.attach_number == row.attach_number && row.valid_session().is_some()))
}
