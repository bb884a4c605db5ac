//! Tests that purged entries become invisible immediately, and that their chunks are deleted in
//! small steps that do not stall appends.

use std::time::Duration;

use super::fixture::*;
use crate::{
    limits::LOG_SWEEP_KEYS,
    storage::{LogBackend, LogState, SledLog, keyspaces::ChunkKey},
};

/// Enough chunks to require many sweep steps.
const CHUNKS: u64 = 20 * LOG_SWEEP_KEYS as u64;
/// An entry size that fills a chunk by itself.
const BYTES: usize = 4_000;

/// Counts the chunks before the entry at `index`.
fn before(tree: &sled::Tree, index: u64) -> usize {
    tree.range(ChunkKey::first_of(0).to_bytes()..ChunkKey::first_of(index).to_bytes()).count()
}

fn chunks(tree: &sled::Tree) -> usize {
    before(tree, u64::MAX)
}

/// Writes [`CHUNKS`] chunks, then purges all but the last ten entries while syncs are blocked.
async fn purged(directory: &TestDirectory, sync: &ControlledSync) -> SledLog {
    let log = directory.open_with(sync);
    for start in (0..CHUNKS).step_by(500) {
        let entries = (start..CHUNKS.min(start + 500)).map(|index| entry_of(1, index, BYTES));
        append(&log, entries.collect()).await.unwrap();
    }
    sync.set(SyncMode::Block);
    log.purge(id(1, CHUNKS - 11)).await.unwrap();
    log
}

async fn swept(log: &SledLog) {
    let swept = async {
        while chunks(&log.shared.tree) > 10 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, swept)
        .await
        .expect("purged chunks should be removed while the log is idle");
}

#[tokio::test]
async fn append_waits_for_at_most_one_sweep_step() {
    let (directory, sync, completions) = (TestDirectory::new(), ControlledSync::new(), Completions::new());
    let log = purged(&directory, &sync).await;
    let tree = log.shared.tree.clone();
    let left = completions.with(move |result| result.map(|()| chunks(&tree)).unwrap());
    log.append(vec![entry_of(1, CHUNKS, BYTES)], left).await.unwrap();
    assert_eq!(log.state().first_index(), CHUNKS - 10, "purged entries should not be visible");
    sync.set(SyncMode::Succeed);
    let left = completions.next();
    assert!(left > 15 * LOG_SWEEP_KEYS, "append waited for too much sweeping: only {left} chunks remain");
    log.purge(id(1, CHUNKS - 10)).await.unwrap();
    swept(&log).await;
    assert_eq!(
        all(&log).await,
        (CHUNKS - 9..=CHUNKS).map(|index| entry_of(1, index, BYTES)).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn interrupted_sweep_resumes_after_reopen() {
    let (directory, sync) = (TestDirectory::new(), ControlledSync::new());
    let log = purged(&directory, &sync).await;
    let closing = tokio::spawn({
        let log = log.clone();
        async move { log.close().await }
    });
    tokio::task::yield_now().await;
    sync.set(SyncMode::Succeed);
    closing.await.unwrap().unwrap();
    let left = chunks(&log.shared.tree);
    assert!(left > 15 * LOG_SWEEP_KEYS, "only {left} chunks are left, so the sweep was not interrupted");
    drop(log);

    let log = directory.open().unwrap();
    let kept: Vec<_> = (CHUNKS - 10..CHUNKS).map(|index| entry_of(1, index, BYTES)).collect();
    assert_eq!(log.state(), LogState { purged: Some(id(1, CHUNKS - 11)), last: Some(id(1, CHUNKS - 1)) });
    assert_eq!(all(&log).await, kept);
    swept(&log).await;
    assert_eq!(all(&log).await, kept);
}

#[tokio::test]
async fn sweeping_outpaces_appends() {
    let (directory, sync) = (TestDirectory::new(), ControlledSync::new());
    let log = purged(&directory, &sync).await;
    sync.set(SyncMode::Succeed);
    let mut next = CHUNKS;
    let mut max_chunks = 0;
    // Append continuously, with more chunks per append than a minimal sweep step deletes.
    while before(&log.shared.tree, CHUNKS - 10) > 0 {
        let count = 2 * LOG_SWEEP_KEYS as u64;
        append(&log, (next..next + count).map(|index| entry_of(1, index, BYTES)).collect()).await.unwrap();
        next += count;
        max_chunks = max_chunks.max(chunks(&log.shared.tree));
    }
    assert!(
        max_chunks <= CHUNKS as usize + 4 * LOG_SWEEP_KEYS,
        "sweep fell behind: the log grew to {max_chunks} chunks"
    );
}
