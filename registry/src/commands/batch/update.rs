//! Applies a profile update.

use std::sync::Arc;

use crate::{
    model::{
        event::Event,
        ids::{DeviceKey, Epoch},
        profile::Profile,
        refusal::ChangeRefusal,
    },
    view::writer::{RowContent, Writer},
};

/// Replaces the device's announced profile if its session is open and has the given `epoch`. The
/// holder does not have to be up.
pub(super) fn update(
    writer: &mut Writer,
    device: &DeviceKey,
    epoch: Epoch,
    profile: &Arc<Profile>,
) -> Result<Event, ChangeRefusal> {
    let entry = writer.find(device);
    let mismatch = ChangeRefusal::EpochMismatch { current: entry.row().map_or(Epoch(0), |row| row.epoch) };
    let row = entry.row().filter(|row| row.epoch == epoch).ok_or(mismatch)?;
    let session = row.open_session().ok_or(mismatch)?;
    let is_connected = row.valid_session().is_some();
    let content = RowContent { profile: Arc::clone(profile), ..RowContent::of(row) };
    let profile = writer.put(entry, device, content);
    let device = device.clone();
    Ok(if is_connected {
        Event::Updated { device, session, profile }
    } else {
        Event::Changed { device, profile }
    })
}
