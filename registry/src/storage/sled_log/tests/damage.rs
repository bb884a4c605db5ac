//! Tests that a torn tail is removed, and that any other corruption prevents the log from opening
//! with an actionable error.

use std::{fs, path::Path};

use super::fixture::*;
use crate::storage::{
    DataDir, LogBackend, SledLog, StorageError, StoredEntry, StoredVote,
    keyspaces::{self, ChunkKey},
};

const VOTE: StoredVote = StoredVote { term: 3, node: 2, committed: true };

/// Writes a vote and 200 entries in chunks of ten, then closes the log.
async fn written(directory: &TestDirectory) -> Vec<StoredEntry> {
    let log = directory.open().unwrap();
    log.save_vote(VOTE).await.unwrap();
    for start in (0..200).step_by(10) {
        append(&log, entries(3, start..start + 10)).await.unwrap();
    }
    log.close().await.unwrap();
    entries(3, 0..200)
}

fn flip(tree: &sled::Tree, key: &[u8]) {
    let mut value = tree.get(key).unwrap().unwrap().to_vec();
    let middle = value.len() / 2;
    value[middle] ^= 1;
    tree.insert(key, value).unwrap();
}

fn chunk(index: u64) -> [u8; ChunkKey::BYTES] {
    ChunkKey::first_of(index).to_bytes()
}

fn refusal(directory: &TestDirectory) -> String {
    let error = directory.open().unwrap_err();
    assert!(matches!(error, StorageError::Damaged(_)), "{error}");
    let text = error.to_string();
    assert!(
        text.contains("(rollcall nodes remove n1), then start it with an empty data directory"),
        "{text}"
    );
    text
}

/// Simulates a power failure that lost the last watermark write.
fn remove_watermark(directory: &TestDirectory) {
    fs::remove_file(directory.dir().mark_path()).unwrap();
}

#[tokio::test]
async fn flipped_byte_mid_log_prevents_opening() {
    let directory = TestDirectory::new();
    written(&directory).await;
    directory.with_tree(|tree| flip(tree, &chunk(100)));
    let text = refusal(&directory);
    assert!(text.contains("the log at index 100 of node n1 is damaged: its checksum is wrong"), "{text}");
    remove_watermark(&directory);
    assert!(refusal(&directory).contains("valid entries follow it"));
}

#[tokio::test]
async fn missing_chunk_mid_log_prevents_opening() {
    let directory = TestDirectory::new();
    written(&directory).await;
    directory.with_tree(|tree| drop(tree.remove(chunk(100)).unwrap()));
    assert!(refusal(&directory).contains("the log at index 100"));
    remove_watermark(&directory);
    assert!(refusal(&directory).contains("valid entries follow it"));
}

#[tokio::test]
async fn torn_tail_is_truncated() {
    let directory = TestDirectory::new();
    written(&directory).await;
    directory.with_tree(|tree| [180, 190].iter().for_each(|&index| flip(tree, &chunk(index))));
    remove_watermark(&directory);
    let log = directory.open().unwrap();
    assert_eq!(all(&log).await, entries(3, 0..180));
    append(&log, entries(4, 180..185)).await.unwrap();
    log.close().await.unwrap();
    drop(log);
    assert_eq!(all(&directory.open().unwrap()).await, [entries(3, 0..180), entries(4, 180..185)].concat());
}

#[tokio::test]
async fn partially_written_large_entry_counts_as_torn_tail() {
    let directory = TestDirectory::new();
    written(&directory).await;
    let log = directory.open().unwrap();
    append(&log, vec![entry_of(3, 200, 50_000)]).await.unwrap();
    log.close().await.unwrap();
    drop(log);
    directory.with_tree(|tree| {
        let key = ChunkKey { index: 200, part: 5 };
        tree.range(key.to_bytes()..=ChunkKey::last_of(200).to_bytes())
            .keys()
            .for_each(|key| drop(tree.remove(key.unwrap()).unwrap()));
    });
    assert!(refusal(&directory).contains("the entry was acknowledged"));
    remove_watermark(&directory);
    assert_eq!(all(&directory.open().unwrap()).await, entries(3, 0..200));
}

#[tokio::test]
async fn corrupt_acknowledged_tail_prevents_opening() {
    let directory = TestDirectory::new();
    written(&directory).await;
    directory.with_tree(|tree| flip(tree, &chunk(190)));
    assert!(refusal(&directory).contains("the entry was acknowledged"));
}

#[tokio::test]
async fn missing_tail_is_detected() {
    let directory = TestDirectory::new();
    written(&directory).await;
    directory.with_tree(|tree| drop(tree.remove(chunk(190)).unwrap()));
    assert!(refusal(&directory).contains("the log at index 190"));
}

#[tokio::test]
async fn missing_log_directory_is_detected() {
    let directory = TestDirectory::new();
    written(&directory).await;
    fs::remove_dir_all(directory.dir().log_path()).unwrap();
    assert!(refusal(&directory).contains("were acknowledged"));
}

#[tokio::test]
async fn corrupt_vote_or_sequence_prevents_opening() {
    for key in [keyspaces::VOTE, keyspaces::SEQUENCE] {
        let directory = TestDirectory::new();
        written(&directory).await;
        directory.with_tree(|tree| flip(tree, key));
        assert!(refusal(&directory).contains("its checksum is wrong"));
    }
}

#[tokio::test]
async fn truncation_lowers_watermark() {
    let directory = TestDirectory::new();
    written(&directory).await;
    let log = directory.open().unwrap();
    // Simulate a power failure right after the truncation. The watermark was synced before the
    // entries were removed.
    let mark = directory.directory.path().join("log.mark");
    log.truncate_after(Some(id(3, 50))).await.unwrap();
    log.close().await.unwrap();
    drop(log);
    let both_slots = fs::read(&mark).unwrap();
    for slot in [0, 4096] {
        let mut torn = both_slots.clone();
        torn[slot..slot + 28].fill(0);
        fs::write(&mark, &torn).unwrap();
        let log = directory.open().unwrap();
        assert_eq!(all(&log).await, entries(3, 0..51));
        log.close().await.unwrap();
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy(&item.path(), &target);
        } else {
            fs::copy(item.path(), target).unwrap();
        }
    }
}

/// Whichever byte of the data file is flipped, the log either fails to open or contains all
/// acknowledged entries.
#[tokio::test]
async fn flipped_bytes_never_cause_silent_entry_loss() {
    let directory = TestDirectory::new();
    let good = written(&directory).await;
    let used = fs::read(directory.dir().log_path().join("db")).unwrap();
    let positions: Vec<usize> = (0..used.len()).filter(|&at| used[at] != 0).collect();
    let (mut refused, mut harmless) = (0, 0);
    // Leave the first copy unchanged, to confirm that an intact copy opens.
    let flips = positions.iter().step_by(positions.len() / 60 + 1).map(|&at| (at, 0x40));
    for (at, bits) in [(0, 0)].into_iter().chain(flips) {
        let broken = tempfile::tempdir().unwrap();
        copy(directory.directory.path(), broken.path());
        let mut bytes = used.clone();
        bytes[at] ^= bits;
        fs::write(broken.path().join("log").join("db"), &bytes).unwrap();
        match SledLog::open(&DataDir::open(broken.path(), "n1").unwrap()) {
            Ok(log) => {
                harmless += 1;
                assert_eq!(log.vote(), Some(VOTE), "vote changed after flipping byte {at}");
                assert_eq!(all(&log).await, good, "entries changed after flipping byte {at}");
            }
            Err(error) => {
                refused += 1;
                assert!(
                    bits != 0 && matches!(error, StorageError::Damaged(_)),
                    "unexpected error after flipping byte {at}: {error}"
                );
            }
        }
    }
    println!("{refused} copies rejected as corrupt, {harmless} opened without data loss");
    assert!(refused > 0 && harmless > 0);
}

fn page_table(directory: &TestDirectory) -> std::path::PathBuf {
    let names = fs::read_dir(directory.dir().log_path()).unwrap().map(|name| name.unwrap().path());
    let is_table = |path: &std::path::PathBuf| path.to_str().unwrap().contains("/snap.");
    names.filter(is_table).max().unwrap()
}

#[tokio::test]
async fn partially_written_sled_files_do_not_prevent_opening() {
    let directory = TestDirectory::new();
    let good = written(&directory).await;
    // Reopen the log once, because sled writes its page table only on a reopen.
    directory.open().unwrap().close().await.unwrap();
    let table = page_table(&directory);
    let whole = fs::read(&table).unwrap();
    let settings = directory.dir().log_path().join("conf");
    for length in [0, 5, 13, whole.len() / 2, whole.len()] {
        let begun = table.with_file_name(format!("snap.{:016X}.generating", u32::MAX));
        fs::write(&begun, &whole[..length]).unwrap();
        let bytes = fs::read(&settings).unwrap();
        fs::write(&settings, &bytes[..length.min(bytes.len() - 1)]).unwrap();
        let log = directory.open().unwrap_or_else(|error| {
            panic!("failed to open the log with files truncated to {length} bytes: {error}")
        });
        assert_eq!((all(&log).await, log.vote()), (good.clone(), Some(VOTE)));
        assert!(!begun.exists() && fs::read(&settings).unwrap() == bytes);
        log.close().await.unwrap();
    }
}
