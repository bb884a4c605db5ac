//! A rate-limited queue of new connections that is fair across client addresses.
//!
//! Each address has its own FIFO queue in `lines`, and these queues are served round-robin. When
//! the total capacity is reached, the newest item of the longest queue is evicted. An address with
//! many clients behind it therefore delays only its own connections.
//!
//! The queue performs no I/O and takes the time as an argument.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use tokio::time::Instant;

use crate::limits::{QUEUE_BURST, QUEUE_CATCH_UP, QUEUE_WAIT};

/// Releases items at a limited rate. It holds as many as the initial rate releases in `QUEUE_WAIT`.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    /// The interval between two releases.
    pause: Duration,
    /// The maximum number of queued items.
    capacity: usize,
    /// When the next item may be released.
    due: Instant,
    /// The FIFO queue of each address. Empty queues are removed.
    lines: HashMap<IpAddr, VecDeque<T>>,
    /// The keys of `lines`, in round-robin order.
    order: VecDeque<IpAddr>,
    waiting: usize,
    /// Whether the rate has delayed an item since the queue was last empty.
    is_limiting: bool,
}

impl<T> FairQueue<T> {
    pub(crate) fn new(per_second: u32, now: Instant) -> Self {
        let per_second = per_second.max(1);
        Self {
            pause: Duration::from_secs(1) / per_second,
            capacity: (per_second as usize * QUEUE_WAIT.as_secs() as usize).max(1),
            due: now,
            lines: HashMap::new(),
            order: VecDeque::new(),
            waiting: 0,
            is_limiting: false,
        }
    }

    /// Changes the rate, but not the capacity.
    pub(crate) fn set_rate(&mut self, per_second: u32) {
        self.pause = Duration::from_secs(1) / per_second.max(1);
    }

    /// Returns the number of queued items.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns when the next item is due, or `None` if the queue is empty.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        (self.waiting > 0).then_some(self.due)
    }

    /// Queues `item`. At capacity, evicts and returns the newest item of the address with the most
    /// queued items. That is `item` itself if `address` would have at least as many as any other.
    pub(crate) fn push(&mut self, address: IpAddr, item: T) -> Option<T> {
        let evicted = if self.waiting < self.capacity {
            None
        } else {
            let own = self.lines.get(&address).map_or(0, VecDeque::len);
            match self.longest().filter(|(_, length)| *length > own + 1) {
                None => return Some(item),
                Some((longest, _)) => self.lines.get_mut(&longest).and_then(VecDeque::pop_back),
            }
        };
        self.waiting += usize::from(evicted.is_none());
        let line = self.lines.entry(address).or_default();
        if line.is_empty() {
            self.order.push_back(address);
        }
        line.push_back(item);
        evicted
    }

    fn longest(&self) -> Option<(IpAddr, usize)> {
        self.lines.iter().map(|(address, line)| (*address, line.len())).max_by_key(|(_, length)| *length)
    }

    /// Removes and returns the next item if it is due.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<T> {
        if self.due > now {
            self.is_limiting = self.waiting > 0;
            return None;
        }
        let address = self.order.pop_front()?;
        let line = self.lines.get_mut(&address)?;
        let item = line.pop_front()?;
        if line.is_empty() {
            self.lines.remove(&address);
        } else {
            self.order.push_back(address);
        }
        self.waiting -= 1;
        self.is_limiting &= self.waiting > 0;
        let burst = if self.is_limiting { QUEUE_CATCH_UP } else { QUEUE_BURST };
        let earliest = now.checked_sub(burst).unwrap_or(now);
        self.due = self.due.max(earliest) + self.pause;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn all<T>(queue: &mut FairQueue<T>, now: Instant) -> Vec<T> {
        std::iter::from_fn(|| queue.pop(now)).collect()
    }

    #[test]
    fn busy_address_does_not_starve_other_addresses() {
        let now = Instant::now();
        let mut queue = FairQueue::new(100, now);
        (0..50).for_each(|number| assert_eq!(queue.push(address(1), number), None));
        (100..102).for_each(|number| assert_eq!(queue.push(address(2), number), None));
        let took: Vec<_> =
            (1..=6).filter_map(|second| queue.pop(now + Duration::from_secs(second))).collect();
        assert_eq!(took, [0, 100, 1, 101, 2, 3]);
    }

    #[test]
    fn full_queue_evicts_newest_item_of_busiest_address() {
        let now = Instant::now();
        let mut queue = FairQueue::new(1, now);
        "abc".chars().for_each(|one| assert_eq!(queue.push(address(1), one), None));
        assert_eq!(
            queue.push(address(1), 'd'),
            Some('d'),
            "new item from the busiest address should be rejected"
        );
        assert_eq!(queue.push(address(2), 'e'), Some('c'));
        assert_eq!(queue.push(address(3), 'f'), Some('b'));
        assert_eq!(queue.push(address(4), 'g'), Some('g'), "only item of an address should not be evicted");
        assert_eq!(queue.waiting(), 3);
    }

    #[test]
    fn idle_time_accumulates_at_most_one_burst() {
        let now = Instant::now();
        let mut queue = FairQueue::new(1_000, now);
        (0..100).for_each(|number| assert_eq!(queue.push(address(1), number), None));
        let later = now + Duration::from_secs(60);
        let burst = all(&mut queue, later).len();
        assert_eq!(burst, 1 + QUEUE_BURST.as_millis() as usize);
        assert_eq!(queue.next_at(), Some(later + Duration::from_millis(1)));
    }

    #[test]
    fn rate_holds_if_a_busy_node_serves_the_queue_late() {
        let now = Instant::now();
        let mut queue = FairQueue::new(1_000, now);
        (0..2_000).for_each(|number| assert_eq!(queue.push(address(1), number), None));
        let turns = (0..=20).map(|turn| now + Duration::from_millis(50 * turn));
        assert_eq!(turns.map(|at| all(&mut queue, at).len()).sum::<usize>(), 1_001);
    }

    proptest! {
        #[test]
        fn no_item_is_lost_and_rate_limit_holds(
            rate in 1..500_u32, steps in prop::collection::vec((0..50_u64, 0..4_u8, 0..8_usize), 1..300),
        ) {
            let start = Instant::now();
            let (mut queue, mut now) = (FairQueue::new(rate, start), start);
            let (mut pushed, mut rejected, mut popped) = (0, 0, 0);
            for (pause_ms, from, takes) in steps {
                now += Duration::from_millis(pause_ms);
                pushed += 1;
                rejected += usize::from(queue.push(address(from), pushed).is_some());
                popped += (0..takes).filter(|_| queue.pop(now).is_some()).count();
                prop_assert_eq!(queue.waiting(), pushed - rejected - popped);
                prop_assert!(queue.waiting() <= rate as usize * QUEUE_WAIT.as_secs() as usize);
                prop_assert_eq!(queue.waiting(), queue.lines.values().map(VecDeque::len).sum::<usize>());
                prop_assert!(queue.lines.values().all(|line| !line.is_empty()));
                prop_assert_eq!(queue.order.len(), queue.lines.len());
            }
            let elapsed = (now - start + QUEUE_BURST).as_secs_f64();
            prop_assert!(popped as f64 <= f64::from(rate) * elapsed + 2.0, "{popped} items in {elapsed} s exceed the rate of {rate}/s");
        }
    }
}
