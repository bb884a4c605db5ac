//! Invariant: an administrator's assignment (the groups, labels and enabled flag set on a device's
//! record) overrides the profile that the device announced.

use super::{Violation, ensure, rows};
use crate::{
    model::{ids::UnixMillis, record::RecordOwner, state::State},
    view::row::Row,
};

/// Checks that each row's effective profile is the announced profile merged with the assignment,
/// that disabled devices have no session, and that exactly the records eligible for expiry have a
/// disconnect time.
///
/// # Errors
/// Reports the first device that violates the invariant.
pub fn assignments_win(state: &State) -> Result<(), Violation> {
    rows(state).iter().try_for_each(check)
}

fn check(row: &Row) -> Result<(), Violation> {
    let (key, class) = (&row.device, &row.class);
    match row.owner() {
        RecordOwner::Device { .. } => {
            ensure(class.enabled, || format!("{key}: disabled, but the record is device-owned"))?;
            ensure(class.profile == class.own, || {
                format!("{key}: the effective profile differs from the announced one")
            })?;
            let away = row.unused_since().is_some();
            ensure(away == row.valid_session().is_none(), || {
                format!("{key}: the disconnect time (set: {away}) contradicts the session state")
            })
        }
        RecordOwner::Administrator { assigned, .. } => {
            ensure(class.enabled == assigned.enabled, || {
                format!("{key}: enabled differs from the assignment")
            })?;
            let effective = assigned.over(&class.own);
            ensure(class.profile == effective, || {
                format!("{key}: the effective profile differs from the assignment")
            })?;
            let held = row.open_session();
            ensure(assigned.enabled || held.is_none(), || {
                format!("{key}: disabled, but has the session {held:?}")
            })?;
            let unused: Option<UnixMillis> = row.unused_since();
            ensure(unused.is_none(), || {
                format!("{key}: administrator-owned, but marked unused since {unused:?}")
            })
        }
    }
}
