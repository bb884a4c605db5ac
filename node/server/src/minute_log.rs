//! A sliding window of per-minute tables.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);

/// One table for the current minute, and one for each of the last few minutes.
///
/// Minutes start with those of the wall clock, so that the logs of different nodes line up.
#[derive(Debug)]
pub(crate) struct MinuteLog<T> {
    /// The finished minutes, newest first. They are shared, so that reading them needs no lock.
    finished: VecDeque<Arc<T>>,
    retained: usize,
    current: T,
    current_ends: Instant,
    created: Instant,
}

/// The tables of the last few minutes.
#[derive(Debug)]
pub(crate) struct Minutes<T> {
    /// The tables, oldest first. The last minute is still in progress.
    pub(crate) tables: Vec<Arc<T>>,
    /// The time that the tables cover.
    pub(crate) period: Duration,
}

impl<T: Clone + Default> MinuteLog<T> {
    /// Creates a log that retains `retained` finished minutes. `clock` is the wall clock at `now`.
    pub(crate) fn new(retained: usize, now: Instant, clock: SystemTime) -> Self {
        let since_epoch = clock.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let elapsed = Duration::new(since_epoch.as_secs() % MINUTE.as_secs(), since_epoch.subsec_nanos());
        let current_ends = now + (MINUTE - elapsed);
        Self { finished: VecDeque::new(), retained, current: T::default(), current_ends, created: now }
    }

    /// Returns the table of the current minute.
    pub(crate) fn current(&mut self, now: Instant) -> &mut T {
        if now >= self.current_ends {
            self.advance(now);
        }
        &mut self.current
    }

    #[cold]
    fn advance(&mut self, now: Instant) {
        let passed = (now - self.current_ends).as_secs() / MINUTE.as_secs() + 1;
        for _ in 0..passed.min(self.retained as u64 + 1) {
            self.finished.push_front(Arc::new(std::mem::take(&mut self.current)));
        }
        self.finished.truncate(self.retained);
        self.current_ends += Duration::from_secs(passed * MINUTE.as_secs());
    }

    /// Returns the current minute and enough finished minutes to cover `window`.
    pub(crate) fn last(&mut self, window: Duration, now: Instant) -> Minutes<T> {
        let current = Arc::new(self.current(now).clone());
        let wanted = usize::try_from(window.as_secs().div_ceil(MINUTE.as_secs())).unwrap_or(usize::MAX);
        let mut tables: Vec<_> = self.finished.iter().take(wanted).rev().cloned().collect();
        tables.push(current);
        let whole = Duration::from_secs(tables.len() as u64 * MINUTE.as_secs());
        let period = whole.saturating_sub(self.current_ends - now).min(now - self.created);
        Minutes { tables, period }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn read(log: &mut MinuteLog<u32>, window: u64, now: Instant) -> (Vec<u32>, u64) {
        let Minutes { tables, period } = log.last(seconds(window), now);
        (tables.iter().map(|table| **table).collect(), period.as_secs())
    }

    #[test]
    fn minutes_follow_wall_clock_and_expire() {
        let start = Instant::now();
        let mut log = MinuteLog::<u32>::new(3, start, SystemTime::UNIX_EPOCH + seconds(6_050));
        *log.current(start + seconds(9)) += 1;
        assert_eq!(read(&mut log, 300, start + seconds(9)), (vec![1], 9));
        *log.current(start + seconds(10)) += 2;
        *log.current(start + seconds(135)) += 4;
        assert_eq!(read(&mut log, 300, start + seconds(135)), (vec![1, 2, 0, 4], 135));
        assert_eq!(read(&mut log, 60, start + seconds(135)), (vec![0, 4], 65));
        assert_eq!(read(&mut log, 300, start + seconds(190)), (vec![2, 0, 4, 0], 180));
        assert_eq!(read(&mut log, 300, start + seconds(86_410)), (vec![0; 4], 180));
    }
}
