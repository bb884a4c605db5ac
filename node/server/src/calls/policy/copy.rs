//! The `copy` rule, which mirrors calls to another group and discards the results.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_proto::{api, names};
use rollcall_router::Call;

use super::shares::Shares;
use crate::{
    calls::{InvalidField, validate},
    limits::{COPIES_IN_FLIGHT, COPY_BYTES},
};

/// The group that receives the copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CopyTo(pub(super) CompactString);

impl CopyTo {
    pub(super) fn read(rule: &api::CopyRule) -> Result<Self, InvalidField> {
        validate::required("group", &rule.group)?;
        Ok(Self(names::unescape(&rule.group).into()))
    }

    /// Builds the copy of `call`. Returns `None` if the call is not idempotent or its payload
    /// exceeds `COPY_BYTES`.
    ///
    /// The payload is copied rather than shared, so that the copy is not charged to the caller's
    /// connection.
    pub(super) fn copy(&self, call: &Call) -> Option<Box<Call>> {
        let may_be_copied = call.idempotent && call.payload.len() <= COPY_BYTES;
        may_be_copied.then(|| {
            Box::new(Call {
                group: self.0.clone(),
                device_id: None,
                payload: Bytes::copy_from_slice(&call.payload),
                connect_wait: Duration::ZERO,
                ..call.clone()
            })
        })
    }
}

/// The slots for copies in flight on this node. Each namespace gets a fair share of them.
#[derive(Debug)]
pub(super) struct CopySlots(Arc<Mutex<Shares>>);

/// The slot of one copy, released on drop.
#[derive(Debug)]
pub(in crate::calls) struct CopySlot {
    shares: Arc<Mutex<Shares>>,
    namespace: CompactString,
}

impl Default for CopySlots {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Shares::new(COPIES_IN_FLIGHT))))
    }
}

impl CopySlots {
    pub(super) fn try_take(&self, namespace: &str) -> Option<CopySlot> {
        let is_taken = self.0.lock().try_take(namespace);
        is_taken.then(|| CopySlot { shares: Arc::clone(&self.0), namespace: namespace.into() })
    }

    #[cfg(test)]
    fn usage(&self) -> Vec<(CompactString, u64)> {
        self.0.lock().usage()
    }
}

impl Drop for CopySlot {
    fn drop(&mut self) {
        self.shares.lock().release(&self.namespace, 1);
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn one_namespace_cannot_take_all_slots() {
        let slots = CopySlots::default();
        let take_all = |namespace| iter::from_fn(|| slots.try_take(namespace)).collect::<Vec<_>>();
        let held = [take_all("greedy"), take_all("modest")];
        assert_eq!(slots.usage(), [("greedy".into(), 240), ("modest".into(), 15)]);
        drop(held);
        assert_eq!(slots.usage(), []);
    }
}
