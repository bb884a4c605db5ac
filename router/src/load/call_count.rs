//! A counter of calls in flight that also tracks the age of the oldest call, at almost no extra
//! cost.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts calls in flight in two generations.
///
/// New calls join the younger generation. The older generation only shrinks, and the two are
/// swapped once it is empty. Every call in the older generation has therefore been in flight at
/// least since the last swap.
#[derive(Debug, Default)]
pub(crate) struct CallCount {
    counts: [AtomicUsize; 2],
    younger: AtomicUsize,
}

/// Identifies the generation that a call was counted in.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Generation(u8);

impl CallCount {
    pub(crate) fn total(&self) -> usize {
        self.counts.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Adds a call. Returns its generation and the previous total.
    pub(crate) fn enter(&self) -> (Generation, usize) {
        let younger = self.younger.load(Ordering::Relaxed);
        let before = self.counts[younger].fetch_add(1, Ordering::Relaxed);
        (Generation(younger as u8), before + self.counts[1 - younger].load(Ordering::Relaxed))
    }

    /// Removes a call from the generation that `enter` returned for it.
    pub(crate) fn leave(&self, generation: Generation) {
        self.counts[usize::from(generation.0)].fetch_sub(1, Ordering::Relaxed);
    }

    /// Swaps the generations if the older one is empty, and returns whether it did. Only one task
    /// may call this.
    pub(crate) fn age(&self) -> bool {
        let older = 1 - self.younger.load(Ordering::Relaxed);
        let aged = self.counts[older].load(Ordering::Relaxed) == 0;
        if aged {
            self.younger.store(older, Ordering::Relaxed);
        }
        aged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_running_call_blocks_generation_swap() {
        let calls = CallCount::default();
        let (stays, before) = calls.enter();
        assert_eq!(before, 0);
        assert!(calls.age(), "swap should succeed when the older generation is empty");
        for _ in 0..3 {
            let (goes, before) = calls.enter();
            assert_eq!((before, calls.total()), (1, 2));
            assert!(!calls.age());
            calls.leave(goes);
        }
        calls.leave(stays);
        assert!(calls.age());
        assert_eq!(calls.total(), 0);
    }
}
