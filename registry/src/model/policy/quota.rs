//! Divides a shared resource among namespaces, so that none of them can exhaust it.
//!
//! Without an explicit quota, a namespace may use up to [`FAIR_SHARE_FACTOR`] times the capacity
//! that would remain free. This is the dynamic threshold of Choudhury and Hahne ("Dynamic queue
//! length thresholds for shared-memory packet switches", 1998). It needs no list of tenants: a
//! single namespace can use 15/16 of the resource, some capacity remains free for each additional
//! namespace, and namespaces that keep competing converge on equal shares as their older
//! allocations are released.

/// By default, a namespace may use this multiple of the capacity that remains free.
pub const FAIR_SHARE_FACTOR: u64 = 15;

/// The usage of a shared resource from the perspective of one namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    /// The total size of the resource.
    pub capacity: u64,
    /// The amount in use by all namespaces, including this one.
    pub total_used: u64,
    /// The amount in use by this namespace.
    pub used: u64,
    /// The namespace's explicit quota. `None` selects the fair share.
    pub quota: Option<u64>,
}

impl Share {
    /// Returns the maximum total usage allowed for this namespace, given the current usage of the
    /// other namespaces.
    pub fn limit(self) -> u64 {
        let available = self.capacity.saturating_sub(self.total_used.saturating_sub(self.used));
        let fair_share = available - available.div_ceil(FAIR_SHARE_FACTOR + 1);
        // The fair share is at least 1, so that a namespace with no usage can take the last free
        // unit.
        self.quota.unwrap_or(fair_share.max(1)).min(available)
    }

    /// Returns whether the namespace may use `amount` more.
    pub fn allows(self, amount: u64) -> bool {
        self.used.saturating_add(amount) <= self.limit()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allocates the maximum allowed amount to each namespace in turn, and returns the amounts.
    fn fill(capacity: u64, quotas: &[Option<u64>]) -> Vec<u64> {
        let mut total_used = 0;
        let take_all = |quota: &Option<u64>| {
            let mut used = 0;
            while (Share { capacity, total_used, used, quota: *quota }).allows(1) {
                used += 1;
                total_used += 1;
            }
            used
        };
        quotas.iter().map(take_all).collect()
    }

    #[test]
    fn greedy_namespace_leaves_capacity_for_others() {
        assert_eq!(fill(1_000, &[None; 5]), [937, 59, 3, 1, 0]);
    }

    #[test]
    fn quota_overrides_fair_share_up_to_capacity() {
        assert_eq!(fill(1_000, &[Some(0), Some(10), Some(5_000), Some(1)]), [0, 10, 990, 0]);
    }

    #[test]
    fn namespace_above_share_cannot_reclaim_released_capacity() {
        let share = Share { capacity: 1_000, total_used: 995, used: 936, quota: None };
        assert!(!share.allows(1));
    }
}
