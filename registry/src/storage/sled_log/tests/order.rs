//! Tests that writes are acknowledged in order, only after a sync, and never after an I/O error.

use tokio::time::timeout;

use super::fixture::*;
use crate::{
    limits::{LOG_APPEND_WAIT, LOG_BACKLOG_BYTES, LOG_RELEASE_WAIT},
    storage::{LogBackend, SledLog, StorageError, StoredVote},
};

const ENOSPC: i32 = 28;
const EIO: i32 = 5;

fn vote(term: u64) -> StoredVote {
    StoredVote { term, node: 1, committed: true }
}

#[tokio::test]
async fn writes_are_acknowledged_only_after_sync() {
    let (directory, sync, completions) = (TestDirectory::new(), ControlledSync::new(), Completions::new());
    let log = directory.open_with(&sync);
    sync.set(SyncMode::Block);
    log.append(entries(1, 0..3), completions.with(|result| result.is_ok())).await.unwrap();
    assert_eq!(all(&log).await, entries(1, 0..3), "entries should be readable before the sync");
    let saving = tokio::spawn({
        let log = log.clone();
        async move { log.save_vote(vote(7)).await }
    });
    tokio::task::yield_now().await;
    assert!(completions.is_empty() && !saving.is_finished() && log.vote().is_none());
    let before = sync.syncs();
    sync.set(SyncMode::Succeed);
    assert!(completions.next());
    assert!(sync.syncs() > before);
    timeout(TIMEOUT, saving).await.expect("save_vote should complete after the sync").unwrap().unwrap();
    assert_eq!(log.vote(), Some(vote(7)));
}

#[tokio::test]
async fn completions_run_in_append_order() {
    let (directory, completions) = (TestDirectory::new(), Completions::new());
    let log = directory.open().unwrap();
    for index in 0..500 {
        let number = completions.with(move |result| result.map(|()| index).unwrap());
        log.append(entries(1, index..index + 1), number).await.unwrap();
    }
    for index in 0..500 {
        assert_eq!(completions.next(), index);
    }
}

#[tokio::test]
async fn appends_queue_for_a_blocked_disk_until_the_backlog_is_full() {
    let (directory, sync, completions) = (TestDirectory::new(), ControlledSync::new(), Completions::new());
    let log = directory.open_with(&sync);
    sync.set(SyncMode::Block);
    for index in 0..5 {
        let queued = log.append(entries(1, index..index + 1), completions.with(drop));
        timeout(TIMEOUT, queued).await.expect("append should not wait for the disk").unwrap();
    }
    let rest = u32::try_from(log.backlog.available_permits()).unwrap();
    assert!(rest < LOG_BACKLOG_BYTES, "queued appends should count towards the backlog");
    let full = log.backlog.acquire_many(rest).await.unwrap();
    let excess = log.append(entries(1, 5..6), completions.with(drop));
    assert!(timeout(LOG_APPEND_WAIT * 2, excess).await.is_err());
    assert_eq!(log.state().next_index(), 5, "cancelled append should have no effect");
    drop(full);
    sync.set(SyncMode::Succeed);
    append(&log, entries(1, 5..6)).await.unwrap();
    assert_eq!(all(&log).await, entries(1, 0..6));
}

#[tokio::test]
async fn io_error_poisons_store_and_fails_pending_writes() {
    for errno in [ENOSPC, EIO] {
        let (directory, sync, completions) =
            (TestDirectory::new(), ControlledSync::new(), Completions::new());
        let log = directory.open_with(&sync);
        append(&log, entries(1, 0..1)).await.unwrap();
        sync.set(SyncMode::Block);
        log.append(entries(1, 1..2), completions.with(|result| result)).await.unwrap();
        log.append(entries(1, 2..3), completions.with(|result| result)).await.unwrap();
        sync.set(SyncMode::Fail(errno));
        for _ in 0..2 {
            assert!(matches!(completions.next(), Err(StorageError::Poisoned(_))));
        }
        // The log must keep failing after the disk recovers, because there is no way to tell which
        // writes were lost.
        sync.set(SyncMode::Succeed);
        let fault = timeout(TIMEOUT, log.poisoned()).await.expect("log should report the I/O error");
        assert!(matches!(fault, StorageError::Io { action: "sync", .. }), "{fault}");
        assert!(append(&log, entries(1, 3..4)).await.is_err());
        assert!(log.save_vote(vote(9)).await.is_err());
        assert!(log.truncate_after(None).await.is_err());
        assert!(log.purge(id(1, 0)).await.is_err());
        assert!(log.save_committed(Some(id(1, 0))).is_err());
        assert!(log.read(0..1, usize::MAX).await.is_err());
        assert!(log.close().await.is_err());
    }
}

#[tokio::test]
async fn non_contiguous_append_is_rejected() {
    let directory = TestDirectory::new();
    let log = directory.open().unwrap();
    append(&log, entries(1, 0..1)).await.unwrap();
    assert!(matches!(
        append(&log, entries(1, 5..6)).await,
        Err(StorageError::OutOfOrder { expected: 1, found: 5 })
    ));
    append(&log, entries(1, 1..2)).await.unwrap();
}

#[tokio::test]
async fn committed_index_is_persisted_on_close() {
    let directory = TestDirectory::new();
    let log = directory.open().unwrap();
    append(&log, entries(1, 0..3)).await.unwrap();
    log.save_committed(Some(id(1, 2))).unwrap();
    assert_eq!(log.committed(), Some(id(1, 2)));
    log.close().await.unwrap();
    drop(log);
    assert_eq!(directory.open().unwrap().committed(), Some(id(1, 2)));
}

#[tokio::test]
async fn closed_log_rejects_writes() {
    let directory = TestDirectory::new();
    let log = directory.open().unwrap();
    log.close().await.unwrap();
    assert!(matches!(append(&log, entries(1, 0..1)).await, Err(StorageError::Closed)));
    assert!(matches!(log.save_vote(vote(1)).await, Err(StorageError::Closed)));
}

#[tokio::test]
async fn open_waits_for_previous_lock_release() {
    let directory = TestDirectory::new();
    let log = directory.open().unwrap();
    append(&log, entries(1, 0..1)).await.unwrap();
    log.close().await.unwrap();
    drop(log);
    let dir = directory.closed_dir();
    let held = std::fs::File::open(dir.log_path().join("db")).unwrap();
    assert!(fs4::fs_std::FileExt::try_lock_exclusive(&held).unwrap());
    let mut opening = tokio::task::spawn_blocking(move || SledLog::open(&dir));
    let early = timeout(LOG_RELEASE_WAIT / 25, &mut opening).await;
    assert!(early.is_err(), "opening should wait while the lock is held");
    drop(held);
    let log =
        timeout(TIMEOUT, opening).await.expect("log should open once the lock is released").unwrap().unwrap();
    assert_eq!(all(&log).await, entries(1, 0..1));
}
