//! Makes the listings that scan the registry take turns, so that a crowd of them cannot displace calls.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use crate::limits::{LISTING_CROWD, LISTING_REST_FACTOR, LISTING_REST_MAX, LISTING_TURNS, LISTING_WAIT};

/// The queue of a node's listings.
#[derive(Debug)]
pub(crate) struct Listings {
    turns: Arc<Semaphore>,
    /// The listings that are waiting or running.
    present: Arc<AtomicUsize>,
}

/// The permission to scan. Dropping it lets the next listing start, after a delay if many are waiting.
#[derive(Debug)]
pub struct ListingTurn {
    present: Arc<AtomicUsize>,
    running: Option<(OwnedSemaphorePermit, Instant)>,
}

impl Listings {
    pub(crate) fn new() -> Self {
        Self { turns: Arc::new(Semaphore::new(LISTING_TURNS)), present: Arc::default() }
    }

    /// Waits for a turn. Returns `None` after [`LISTING_WAIT`].
    pub(crate) async fn turn(&self) -> Option<ListingTurn> {
        self.present.fetch_add(1, Relaxed);
        let mut turn = ListingTurn { present: Arc::clone(&self.present), running: None };
        let permit = timeout(LISTING_WAIT, Arc::clone(&self.turns).acquire_owned()).await.ok()?.ok()?;
        turn.running = Some((permit, Instant::now()));
        Some(turn)
    }
}

impl Drop for ListingTurn {
    fn drop(&mut self) {
        let is_crowded = self.present.fetch_sub(1, Relaxed) > LISTING_CROWD;
        let Some((permit, since)) = self.running.take().filter(|_| is_crowded) else { return };
        let rest: Duration = (since.elapsed() * LISTING_REST_FACTOR).min(LISTING_REST_MAX);
        tokio::spawn(async move {
            sleep(rest).await;
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const SCAN: Duration = Duration::from_millis(50);

    /// Starts `count` listings together. Returns how many had a turn, and when the last one ended.
    async fn run(count: usize) -> (usize, Duration) {
        let (listings, began) = (Listings::new(), Instant::now());
        let list = async || {
            let _turn = listings.turn().await?;
            sleep(SCAN).await;
            Some(())
        };
        (join_all((0..count).map(|_| list())).await.into_iter().flatten().count(), began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_listings_run_in_turns_without_rest() {
        assert_eq!(run(3 * LISTING_TURNS).await, (3 * LISTING_TURNS, 3 * SCAN));
    }

    #[tokio::test(start_paused = true)]
    async fn crowd_gets_a_quarter_of_a_core_and_the_rest_is_refused() {
        let (served, took) = run(200).await;
        assert!(served > 20 && SCAN * served as u32 <= took / 4, "{served} in {took:?}");
        assert!(took <= LISTING_WAIT + SCAN, "{took:?}");
    }
}
