//! Simulated power failures.
//!
//! sled waits only until its writes reach the page cache, so a power failure may lose any page
//! written since the last fsync. These tests drop such pages at random and check that all
//! acknowledged entries survive.

use std::{
    fs::{self, File},
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
};

use rand::{Rng, SeedableRng, rngs::StdRng};

use super::fixture::*;
use crate::storage::{
    DataDir, LogBackend, SledLog, StoredEntry,
    sled_log::{open::open, sync_file::SyncFile},
};

/// The number of simulated power failures ("cuts"). For longer runs:
/// `ROLLCALL_POWER_CUTS=2000 cargo test -p rollcall-registry power_cuts`.
const CUTS: usize = 40;
/// The number of entries retained. Kept small so that sled soon reuses file space.
const KEPT: u64 = 60;
const PAGE: usize = 4096;
const SEGMENT: usize = 512 * 1024;

/// The entries that must survive a power failure.
#[derive(Clone, Default)]
struct Acknowledged {
    first: Arc<AtomicU64>,
    end: Arc<AtomicU64>,
}

impl Acknowledged {
    fn range(&self) -> Range<u64> {
        self.first.load(SeqCst)..self.end.load(SeqCst)
    }
}

/// The contents of the log's data file after a power failure.
struct Cut {
    number: usize,
    data: Vec<u8>,
    acknowledged: Range<u64>,
    /// The most segment headers that any fsync so far had to make durable.
    max_new_segments: usize,
}

/// Simulates a power failure before some of the fsyncs.
struct Cutter {
    path: PathBuf,
    acknowledged: Acknowledged,
    rng: StdRng,
    durable: Vec<u8>,
    cuts: SyncSender<Cut>,
    made: usize,
    max_new_segments: usize,
}

impl SyncFile for Cutter {
    fn sync_data(&mut self) -> io::Result<()> {
        let written = fs::read(&self.path)?;
        let unsynced = self.unsynced_pages(&written);
        let is_new_header = |(at, old): &&(usize, Vec<u8>)| {
            let header = &written[*at..][..old.len().min(sled::SEG_HEADER_LEN)];
            // sled truncates free segments on several threads. If a shorter length is set first, the
            // next one extends the file with zeros.
            at % SEGMENT == 0 && !old.starts_with(header) && header.iter().any(|byte| *byte != 0)
        };
        self.max_new_segments = self.max_new_segments.max(unsynced.iter().filter(is_new_header).count());
        if self.acknowledged.end.load(SeqCst) > 2 * KEPT && self.rng.random_bool(0.5) {
            let cut = Cut {
                number: self.made,
                data: self.cut(&written, unsynced),
                acknowledged: self.acknowledged.range(),
                max_new_segments: self.max_new_segments,
            };
            self.made += 1;
            // Sending fails after the last cut, and that error stops the workload.
            self.cuts.send(cut).map_err(io::Error::other)?;
        }
        self.durable = written;
        Ok(())
    }
}

impl Cutter {
    /// Returns the offset and the durable contents of each page that differs from `written`.
    fn unsynced_pages(&self, written: &[u8]) -> Vec<(usize, Vec<u8>)> {
        let mut durable = self.durable.clone();
        durable.resize(written.len(), 0);
        let pages = durable.chunks(PAGE).zip(written.chunks(PAGE)).enumerate();
        pages
            .filter(|(_, (old, new))| old != new)
            .map(|(page, (old, _))| (page * PAGE, old.to_vec()))
            .collect()
    }

    fn cut(&mut self, written: &[u8], unsynced: Vec<(usize, Vec<u8>)>) -> Vec<u8> {
        let lost = [0.1, 0.5, 0.9, 1.0][self.rng.random_range(0..4)];
        let mut data = written.to_vec();
        // sled syncs a file when it truncates it, so if any data is lost, the file still has its
        // old length.
        data.extend_from_slice(self.durable.get(written.len()..).unwrap_or_default());
        for (at, old) in unsynced {
            if self.rng.random_bool(lost) {
                data[at..at + old.len()].copy_from_slice(&old);
            }
        }
        data
    }
}

/// Returns a deterministic entry for `index`. Sizes vary between indexes.
fn entry(index: u64) -> StoredEntry {
    let bytes = match index % 23 {
        0 => 300_000,
        1..8 => 20_000,
        _ => 200 + index as usize % 3_000,
    };
    entry_of(1, index, bytes)
}

/// Appends, purges and truncates until the last simulated power failure.
async fn write(log: SledLog, acknowledged: Acknowledged, mut rng: StdRng) {
    loop {
        let next = log.state().next_index();
        let entries: Vec<_> = (next..next + rng.random_range(1..60)).map(entry).collect();
        let end = next + entries.len() as u64;
        if append(&log, entries).await.is_err() {
            return;
        }
        acknowledged.end.store(end, SeqCst);
        if next > KEPT && rng.random_bool(0.1) {
            acknowledged.end.store(end - 10.min(end - next), SeqCst);
            let last = entry(acknowledged.end.load(SeqCst) - 1).log_id;
            if log.truncate_after(Some(last)).await.is_err() {
                return;
            }
        }
        let end = acknowledged.end.load(SeqCst);
        if end > KEPT && rng.random_bool(0.5) {
            acknowledged.first.store(end - KEPT, SeqCst);
            if log.purge(entry(end - KEPT - 1).log_id).await.is_err() {
                return;
            }
        }
    }
}

/// Runs the workload for `seed` and returns the resulting cuts.
fn cut_repeatedly(directory: &TestDirectory, seed: u64) -> Receiver<Cut> {
    let (sender, cuts) = sync_channel(1);
    let acknowledged = Acknowledged::default();
    let dir = directory.dir();
    let cutter = Cutter {
        path: dir.log_path().join("db"),
        acknowledged: acknowledged.clone(),
        rng: StdRng::seed_from_u64(seed),
        durable: Vec::new(),
        cuts: sender,
        made: 0,
        max_new_segments: 0,
    };
    let log = open(&dir, move |_file: File| Box::new(cutter)).unwrap();
    let rng = StdRng::seed_from_u64(seed + 1);
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(write(log, acknowledged, rng));
    });
    cuts
}

/// Opens the log as left by `cut`. Returns an error if an acknowledged entry is missing.
async fn check_after_cut(log_path: &Path, cut: &Cut) -> Result<(), String> {
    let after = TestDirectory::in_memory();
    let dir: DataDir = after.dir();
    fs::create_dir(dir.log_path()).unwrap();
    for name in fs::read_dir(log_path).unwrap() {
        let path = name.unwrap().path();
        // The other files were synced when the log was opened.
        if path.is_file() && !path.ends_with("db") {
            fs::copy(&path, dir.log_path().join(path.file_name().unwrap())).unwrap();
        }
    }
    fs::write(dir.log_path().join("db"), &cut.data).unwrap();
    let log = SledLog::open(&dir).map_err(|error| error.to_string())?;
    let found = log.read(cut.acknowledged.clone(), usize::MAX).await.map_err(|error| error.to_string())?;
    let expected: Vec<_> = cut.acknowledged.clone().map(entry).collect();
    let left = expected.iter().filter(|entry| found.contains(entry)).count();
    log.close().await.unwrap();
    if found == expected {
        Ok(())
    } else {
        Err(format!("only {left} of {} entries are left", expected.len()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_entries_survive_power_failure() {
    let wanted = std::env::var("ROLLCALL_POWER_CUTS").map_or(CUTS, |cuts| cuts.parse().unwrap());
    let (mut lost, mut seed) = (Vec::new(), 0);
    let mut left = wanted;
    while left > 0 {
        let directory = TestDirectory::in_memory();
        let log_path = directory.dir().log_path();
        let cuts = cut_repeatedly(&directory, seed);
        for cut in cuts.iter().take(left.min(CUTS / 2)) {
            left -= 1;
            if let Err(what) = check_after_cut(&log_path, &cut).await {
                lost.push(format!("seed {seed}, cut {}: {what}", cut.number));
            }
        }
        seed += 1;
    }
    assert!(lost.is_empty(), "{} of {wanted} power failures lost data:\n{}", lost.len(), lost.join("\n"));
}

/// Random cuts rarely find the loss that these fsyncs prevent.
#[test]
fn every_segment_is_synced_before_the_next_one_begins() {
    let directory = TestDirectory::in_memory();
    assert_eq!(cut_repeatedly(&directory, 0).iter().nth(CUTS).unwrap().max_new_segments, 1);
}
