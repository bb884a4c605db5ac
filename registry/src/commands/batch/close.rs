//! Applies a session close.

use std::sync::Arc;

use crate::{
    faults::{self, Failpoint},
    model::{
        event::{CloseCause, Event},
        ids::{DeviceKey, Epoch, UnixMillis},
        refusal::ChangeRefusal,
        session_end::{Ending, LastEnd},
    },
    view::writer::{RowContent, Writer},
};

/// Closes the device's session if it has the given `epoch`. Any node may request the close.
///
/// The row keeps its epoch, instance and attach number, so that a delayed open for an older attach
/// is still rejected. No event is returned if the holder is down, because the end of the session
/// was already reported when the node went down.
///
/// If an entry has ended the session without its holder, as in a takeover, the holder's close adds `ending`
/// to the record.
pub(in crate::commands) fn close(
    writer: &mut Writer,
    device: &DeviceKey,
    epoch: Epoch,
    at: UnixMillis,
    ending: Ending,
) -> Result<Option<Event>, ChangeRefusal> {
    let any_epoch = faults::is_on(Failpoint::ClosesUnconditional);
    let entry = writer.find(device);
    if let Some(row) = entry.row().filter(|_| ending.last_seen != UnixMillis(0) && !any_epoch)
        && let Some(end) = row.last_end().filter(|end| end.epoch == epoch && end.lacks_details())
    {
        let at = if end.at == UnixMillis(0) { at } else { end.at };
        let content = RowContent { last_end: Some(LastEnd { at, ending, ..end }), ..RowContent::of(row) };
        writer.put(entry, device, content);
        return Ok(None);
    }
    let mismatch = ChangeRefusal::EpochMismatch { current: entry.row().map_or(Epoch(0), |row| row.epoch) };
    let row = entry.row().filter(|row| row.epoch == epoch || any_epoch).ok_or(mismatch)?;
    let session = row.open_session().ok_or(mismatch)?;
    let profile = row.valid_session().is_some().then(|| Arc::clone(&row.class.profile));
    let content = RowContent::of(row).closed(at, ending);
    writer.put(entry, device, content);
    let closed =
        |profile| Event::Closed { device: device.clone(), session, profile, cause: CloseCause::Asked };
    Ok(profile.map(closed))
}
