//! Preconditions for optimistic locking with etags.

use crate::model::{ids::Etag, refusal::RecordRefusal};

/// A precondition on the stored record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// The record must not exist.
    NoRecord,
    /// The record must exist, with any etag.
    AnyRecord,
    /// The record must exist with this etag.
    Etag(Etag),
}

impl Expect {
    /// Checks the precondition against the `stored` etag, which is `None` if there is no record.
    ///
    /// # Errors
    /// Fails if the precondition does not hold.
    pub(super) fn check(self, stored: Option<Etag>) -> Result<(), RecordRefusal> {
        match (stored, self) {
            (None, Self::NoRecord) | (Some(_), Self::AnyRecord) => Ok(()),
            (None, Self::AnyRecord | Self::Etag(_)) => Err(RecordRefusal::Missing),
            (Some(etag), Self::NoRecord) => Err(RecordRefusal::Exists { etag }),
            (Some(etag), Self::Etag(expected)) if etag == expected => Ok(()),
            (Some(current), Self::Etag(_)) => Err(RecordRefusal::EtagMismatch { current }),
        }
    }
}
