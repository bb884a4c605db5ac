//! Invariant: a delayed close never ends a newer session.

use super::{Violation, ensure};
use crate::{model::ids::Epoch, view::DeviceView};

/// Compares a device before and after a close of epoch `closed`. A session with any other epoch
/// must be unchanged.
///
/// # Errors
/// Fails if the close affected another session, or created a session or record.
pub fn a_late_close_removes_nothing(
    before: Option<&DeviceView>,
    closed: Epoch,
    after: Option<&DeviceView>,
) -> Result<(), Violation> {
    let Some(before) = before else {
        return ensure(after.is_none(), || "a close created a record".into());
    };
    let session_after = after.and_then(|after| after.session);
    match before.session {
        Some(session) if session.epoch != closed => ensure(session_after == Some(session), || {
            format!("{}: closing epoch {closed} changed {session:?} to {session_after:?}", before.key)
        }),
        Some(_) | None => {
            ensure(session_after.is_none(), || format!("{}: a close opened a session", before.key))
        }
    }
}
