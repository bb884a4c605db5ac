//! Reserves the node's memory for a large reply before its payload is read. MQTT has no credit, so the
//! device waits in TCP instead.

use std::task::{Context, Poll, ready};

use futures::{FutureExt, future::BoxFuture};
use rollcall_session::limits::CHUNK_BYTES;
use rollcall_transport::{Charge, MemoryBudget, MemoryUse};

/// One connection's claim on the node's memory budget.
#[derive(Default)]
pub(super) struct ReplyMemory(Option<Box<Claim>>);

enum Claim {
    Awaited(BoxFuture<'static, Charge>),
    Reserved(Charge),
}

impl ReplyMemory {
    /// Resolves when a payload of `bytes` may be read, and releases the memory of any earlier one.
    pub(super) fn poll_reserve(
        &mut self,
        bytes: usize,
        memory: &MemoryBudget,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if bytes <= CHUNK_BYTES {
            self.0 = None;
            return Poll::Ready(());
        }
        let bytes = bytes as u64;
        self.0.take_if(|claim| matches!(&**claim, Claim::Reserved(charge) if charge.bytes() != bytes));
        let claim = self.0.get_or_insert_with(|| {
            let memory = memory.clone();
            Box::new(Claim::Awaited(
                async move { memory.charge_when_free(MemoryUse::DeviceReply, bytes).await }.boxed(),
            ))
        });
        if let Claim::Awaited(charge) = &mut **claim {
            **claim = Claim::Reserved(ready!(charge.poll_unpin(cx)));
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn large_reply_waits_until_another_has_arrived() {
        const LARGE: usize = 8 * CHUNK_BYTES;
        let memory = MemoryBudget::new(LARGE as u64);
        let (mut first, mut second) = (ReplyMemory::default(), ReplyMemory::default());
        poll_fn(|cx| first.poll_reserve(LARGE, &memory, cx)).await;
        assert!(poll_fn(|cx| second.poll_reserve(LARGE, &memory, cx)).now_or_never().is_none());
        poll_fn(|cx| first.poll_reserve(0, &memory, cx)).await;
        poll_fn(|cx| second.poll_reserve(LARGE, &memory, cx)).await;
        assert_eq!(memory.used(), LARGE as u64);
    }
}
