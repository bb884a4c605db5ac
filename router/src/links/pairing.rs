//! Joins the two requests that open the lanes of one inbound link, in whichever order they arrive.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rollcall_registry::{model::ids::NodeId, rng::SeededMap};

use super::{inbound::InboundLink, lanes::Lane};

/// The node that dialled a link, and the ID that the origin has chosen for the link session.
pub(super) type LinkKey = (NodeId, u64);

/// The links of which only one lane has arrived. Each entry belongs to a request that is being read.
#[derive(Default)]
pub(crate) struct Pairing {
    waiting: Mutex<SeededMap<LinkKey, (Lane, Weak<InboundLink>)>>,
}

impl Pairing {
    /// Returns the link whose other lane has arrived, or else a new one from `create`.
    pub(super) fn join(
        &self,
        key: LinkKey,
        lane: Lane,
        create: impl FnOnce() -> Arc<InboundLink>,
    ) -> Arc<InboundLink> {
        let mut waiting = self.waiting.lock();
        let other = waiting.remove(&key).filter(|(arrived, _)| *arrived != lane);
        other.and_then(|(_, link)| link.upgrade()).unwrap_or_else(|| {
            let link = create();
            waiting.insert(key, (lane, Arc::downgrade(&link)));
            link
        })
    }

    /// Stops waiting for the other lane of a link that has closed.
    pub(super) fn forget(&self, key: LinkKey) {
        self.waiting.lock().remove(&key);
    }
}
