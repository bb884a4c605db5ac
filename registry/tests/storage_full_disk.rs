//! Tests that a log stops acknowledging writes once its disk is full, and keeps all acknowledged
//! entries.
//!
//! A child process with a file size limit simulates the full disk. Restarts are tested on a small
//! file system.

use std::{
    env,
    path::Path,
    process::{Command, Output},
    time::Duration,
};

use rollcall_registry::storage::{DataDir, LogBackend, SledLog, StorageError, StoredEntry, StoredLogId};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    child_process::{self, parse_report, report},
    small_disk::SmallDisk,
};

const TIMEOUT: Duration = Duration::from_secs(20);

fn entry(index: u64) -> StoredEntry {
    StoredEntry { log_id: StoredLogId { term: 1, leader: 1, index }, bytes: vec![index as u8; 3_000].into() }
}

async fn append(log: &SledLog, index: u64) -> Result<(), String> {
    let (done, acknowledged) = oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    log.append(vec![entry(index)], done).await.map_err(|error| error.to_string())?;
    let acknowledged =
        timeout(TIMEOUT, acknowledged).await.expect("append should complete before the timeout");
    acknowledged.unwrap().map_err(|error| error.to_string())
}

#[tokio::main]
async fn write_until_full(directory: &Path) {
    let log = SledLog::open(&DataDir::open(directory, "n1").unwrap()).unwrap();
    for index in 0..100_000 {
        if let Err(refused) = append(&log, index).await {
            timeout(TIMEOUT, log.poisoned()).await.expect("log should report the write failure");
            for later in index..index + 5 {
                append(&log, later + 1).await.expect_err("an append after the fault was acknowledged");
            }
            println!("\nrefused: {refused}\nend");
            return;
        }
        report("acknowledged", index);
    }
}

#[test]
fn child_writes_until_the_disk_is_full() {
    if let Some(directory) = child_process::directory() {
        write_until_full(&directory);
    }
}

fn run_with_full_disk(directory: &Path) -> Output {
    // With `SIGXFSZ` ignored, a write beyond the limit fails as it would on a full disk.
    let program = env::current_exe().unwrap();
    Command::new("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 6000; exec \"$0\" \"$@\""])
        .arg(program)
        .args(child_process::arguments("storage_full_disk::child_writes_until_the_disk_is_full"))
        .env(child_process::DIRECTORY, directory)
        .output()
        .unwrap()
}

#[tokio::test]
async fn full_disk_poisons_log_without_losing_acknowledged_entries() {
    let directory = tempfile::tempdir().unwrap();
    let output = run_with_full_disk(directory.path());
    let stdout_text = String::from_utf8_lossy(&output.stdout);
    assert!(stdout_text.contains("\nend"), "{stdout_text}{}", String::from_utf8_lossy(&output.stderr));
    let refused = stdout_text.lines().find_map(|line| line.strip_prefix("refused: ")).unwrap();
    println!("{refused}");
    assert!(refused.contains("the log store has failed"), "{refused}");
    let last = stdout_text.lines().filter_map(parse_report).next_back().unwrap().1;

    let log = SledLog::open(&DataDir::open(directory.path(), "n1").unwrap()).unwrap();
    let entries = log.read(0..last + 1, usize::MAX).await.unwrap();
    assert!(entries == (0..=last).map(entry).collect::<Vec<_>>(), "an acknowledged entry is missing");
    append(&log, log.state().next_index()).await.unwrap();
}

#[tokio::test]
async fn opening_log_on_full_disk_loses_no_entries() {
    let Some(disk) = SmallDisk::mount() else { return };
    let (mut written, mut refused) = (0, 0);
    for free_pages in 0..12 {
        let dir = DataDir::open(&disk.path().join("data"), "n1").unwrap();
        let log = SledLog::open(&dir).unwrap();
        for _ in 0..40 {
            append(&log, written).await.unwrap();
            written += 1;
        }
        log.purge(entry(written - 30).log_id).await.unwrap();
        log.close().await.unwrap();
        drop(log);
        disk.fill(free_pages);
        // Simulate a supervisor restarting the node.
        for _ in 0..3 {
            match SledLog::open(&dir) {
                Ok(log) => drop(log.close().await),
                Err(error) => {
                    refused += 1;
                    assert!(
                        matches!(error, StorageError::Io { .. }),
                        "unexpected error with {free_pages} pages free: {error}"
                    );
                }
            }
        }
        disk.empty();
        let log = SledLog::open(&dir).unwrap_or_else(|error| {
            panic!("failed to reopen the log after a run with {free_pages} pages free: {error}")
        });
        let kept = written - 29..written;
        let entries = log.read(kept.clone(), usize::MAX).await.unwrap();
        assert!(entries == kept.map(entry).collect::<Vec<_>>(), "an acknowledged entry is missing");
        log.close().await.unwrap();
    }
    assert!(refused > 0, "opening should fail at least once on a full disk");
}
