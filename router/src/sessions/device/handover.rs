//! Queues a call again if the device is still busy with the calls of its previous session.

use tokio::time::Instant;

use super::{Device, Phase, SessionMode, Tag};

impl<W, C: Clone> Device<W, C> {
    /// Keeps the content of an unsent call for [`Self::requeue`], unless queueing is disabled.
    pub(crate) fn keep_copy(&mut self, tag: Tag) {
        if self.queue.capacity() > 0
            && let Some(entry) = self.calls.get_mut(tag)
            && let Phase::Queued { content, .. } | Phase::Ready { content, .. } = &entry.phase
        {
            entry.copy = Some(content.clone());
        }
    }

    /// Returns a sent call to the queue, and reserves its capacity until [`Self::release_all`]. Returns
    /// the reserved capacity, or `None` if the call cannot be queued.
    pub(crate) fn requeue(&mut self, tag: Tag, now: Instant) -> Option<u32> {
        let entry = self.calls.get_mut(tag).filter(|_| self.mode == SessionMode::Serving)?;
        let Phase::Written { queued, write, since } = entry.phase else { return None };
        let since = since.checked_sub(queued + write).unwrap_or(now);
        entry.phase = Phase::Queued { content: entry.copy.clone()?, since };
        self.queue.put_back(tag, entry.deadline);
        self.previous += 1;
        Some(self.previous)
    }

    /// Frees the capacity that is reserved for calls of previous sessions. Call [`Self::promote`] next.
    pub(crate) fn release_all(&mut self) {
        self.occupied -= std::mem::take(&mut self.previous);
    }
}
