//! Child process that measures the registry's tables with a million sessions, without a log or
//! network.
//!
//! It runs in a separate process so that the growth of resident memory reflects only the tables.

use std::{
    hint::black_box,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use rollcall_registry::{
    commands::{Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeUp, SessionChange},
    limits::BATCH_CHANGES,
    model::{
        feature_level::FeatureLevel,
        ids::{
            BatchNumber, BootCounter, ClusterId, DeviceKey, Incarnation, LogIndex, NodeId,
            RegistrationCounter, StorageId, UnixMillis,
        },
        node::Addresses,
        profile::Profile,
        state::State,
    },
    view::Route,
};
use serde_json::json;

use super::subject;
use crate::children::send;

const NODES: u64 = 3;
/// Number of lookups per sample.
const LOOKUPS: usize = 4_000_000;
/// Number of devices per batched lookup.
const BURST: usize = 128;
/// Duration of the measurement of lookups during concurrent session opens.
const CONCURRENT_DURATION: Duration = Duration::from_secs(3);

/// Runs all measurements and sends the results to the parent as one line of JSON.
pub(crate) fn measure(sessions: u64) -> anyhow::Result<()> {
    let ids: Vec<String> = (0..sessions).map(subject::device_id).collect();
    let profiles = subject::profiles();
    let before = resident_bytes();
    let mut log = Log::new();
    let started = Instant::now();
    log.open_all(&ids, &profiles);
    let opens_per_s = sessions as f64 / started.elapsed().as_secs_f64();
    let row_bytes = (resident_bytes() - before) as f64 / sessions as f64;
    let (mut reads, mut look_ups) = (Vec::new(), Vec::new());
    for round in 0..5 {
        reads.push(read_memory(row_bytes as usize * ids.len()));
        look_ups.push(look_up(&log, &ids, round)?);
    }
    let together =
        (0..5).map(|round| look_up_batched(&log, &ids, round)).collect::<anyhow::Result<Vec<_>>>()?;
    let snapshot = snapshot(&mut log, &ids, &profiles)?;
    let beside = look_up_while_applying(log, ids, profiles)?;
    send(json!({
        "opens_per_s": opens_per_s,
        "row_bytes": row_bytes,
        "reads_per_s": reads,
        "look_ups_per_s": look_ups,
        "look_ups_together_per_s": together,
        "look_ups_beside_per_s": beside,
        "snapshot": snapshot,
    }));
    Ok(())
}

/// Applies Raft entries directly to a `State`, in place of a leader.
struct Log {
    state: State,
    index: u64,
    numbers: [u64; NODES as usize],
}

impl Log {
    fn new() -> Self {
        let mut log = Self { state: State::new(), index: 0, numbers: [0; NODES as usize] };
        let members = (1..=NODES).map(|id| FoundingMember {
            node: NodeId(id),
            name: format!("n{id}").into(),
            storage: StorageId(id.into()),
            addresses: Addresses::default(),
        });
        log.apply(Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(1),
            members: members.collect(),
            token_key: [0; 32],
            epoch_base: 0,
            registration: Default::default(),
        }));
        for id in 1..=NODES {
            log.apply(Command::NodeUp(NodeUp {
                node: NodeId(id),
                storage: StorageId(id.into()),
                boot: BootCounter(1),
                registration: RegistrationCounter(1),
                addresses: Addresses::default(),
                version: "bench".into(),
                at: UnixMillis(1),
                feature_level: FeatureLevel::NEWEST,
            }));
        }
        log
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        black_box(self.state.apply(LogIndex(self.index), &command));
    }

    fn open_all(&mut self, ids: &[String], profiles: &[Arc<Profile>]) {
        for (at, ids) in ids.chunks(BATCH_CHANGES).enumerate() {
            let batch = self.batch(at, ids.iter().map(String::as_str), profiles);
            self.apply(batch);
        }
    }

    fn batch<'a>(
        &mut self,
        at: usize,
        ids: impl Iterator<Item = &'a str>,
        profiles: &[Arc<Profile>],
    ) -> Command {
        let node = at as u64 % NODES;
        self.numbers[node as usize] += 1;
        let number = self.numbers[node as usize];
        let change = |(position, id)| SessionChange {
            device: DeviceKey::new("default", id),
            kind: ChangeKind::Open(subject::open(
                self.index + 1,
                1,
                &profiles[(at * 7 + position) % profiles.len()],
            )),
        };
        Command::Batch(Batch {
            node: NodeId(node + 1),
            incarnation: Incarnation(node + 2),
            number: BatchNumber(number),
            at: UnixMillis(1),
            changes: ids.enumerate().map(change).collect(),
        })
    }
}

/// Returns a deterministic pseudo-random walk over `ids`, using a linear congruential generator.
fn walk(ids: &[String], seed: usize) -> impl Iterator<Item = &str> {
    let mut at = seed;
    std::iter::repeat_with(move || {
        at = step(at);
        ids[(at >> 33) % ids.len()].as_str()
    })
}

fn step(at: usize) -> usize {
    at.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407)
}

/// Measures the baseline for lookups: random reads per second from a buffer of `bytes` bytes, where
/// each address depends on the previous read.
fn read_memory(bytes: usize) -> f64 {
    let words = black_box(vec![1_usize; (bytes / size_of::<usize>()).max(1)]);
    let ran_before = thread_cpu_time();
    black_box((0..LOOKUPS).fold(0, |at, _| step(at).wrapping_add(words[(at >> 33) % words.len()])));
    LOOKUPS as f64 / (thread_cpu_time() - ran_before).as_secs_f64()
}

/// Measures random lookups per second of CPU time.
fn look_up(log: &Log, ids: &[String], round: usize) -> anyhow::Result<f64> {
    let view = log.state.view();
    // Lay out the IDs in lookup order, so that cache misses on the IDs are not measured.
    let lookup_ids: Vec<compact_str::CompactString> =
        walk(ids, round).take(LOOKUPS).map(Into::into).collect();
    let ran_before = thread_cpu_time();
    let held = lookup_ids.iter().filter(|id| matches!(view.route("default", id), Route::Held { .. })).count();
    let took = thread_cpu_time() - ran_before;
    ensure!(held == lookup_ids.len(), "{} sessions were not found", lookup_ids.len() - held);
    Ok(lookup_ids.len() as f64 / took.as_secs_f64())
}

/// Like `look_up`, but in batches. Calls do not use batched lookups yet.
fn look_up_batched(log: &Log, ids: &[String], round: usize) -> anyhow::Result<f64> {
    let view = log.state.view();
    let lookup_ids: Vec<compact_str::CompactString> =
        walk(ids, round).take(LOOKUPS).map(Into::into).collect();
    let ran_before = thread_cpu_time();
    let mut held = 0;
    for burst in lookup_ids.chunks(BURST) {
        let devices = burst.iter().map(|id| ("default", id.as_str()));
        view.routes_to(devices, |_, route| held += usize::from(matches!(route, Route::Held { .. })));
    }
    let took = thread_cpu_time() - ran_before;
    ensure!(held == lookup_ids.len(), "{} sessions were not found", lookup_ids.len() - held);
    Ok(lookup_ids.len() as f64 / took.as_secs_f64())
}

/// Writes a snapshot while applying batches. Returns its duration, size and restore time, and how
/// long it delayed applying.
fn snapshot(log: &mut Log, ids: &[String], profiles: &[Arc<Profile>]) -> anyhow::Result<serde_json::Value> {
    let usual = {
        let begun = Instant::now();
        churn(log, ids, profiles, || begun.elapsed() > Duration::from_secs(1))
    };
    let started = Instant::now();
    let view = log.state.snapshot();
    let taken = started.elapsed();
    let writer = std::thread::spawn(move || {
        let started = Instant::now();
        let mut bytes = Vec::new();
        view.write(&mut bytes).map(|_| (bytes, started.elapsed()))
    });
    let slowest = churn(log, ids, profiles, || writer.is_finished());
    let (bytes, took) = writer.join().ok().context("the snapshot writer panicked")??;
    let started = Instant::now();
    State::restore(&mut bytes.as_slice())?;
    Ok(json!({
        "seconds": took.as_secs_f64(),
        "bytes": bytes.len(),
        "pause_ms": taken.as_secs_f64() * 1e3,
        "slowest_batch_ms": slowest.as_secs_f64() * 1e3,
        "slowest_batch_before_ms": usual.as_secs_f64() * 1e3,
        "restore_seconds": started.elapsed().as_secs_f64(),
    }))
}

/// Applies batches of opens until `done` returns `true`. Returns the duration of the slowest batch.
fn churn(log: &mut Log, ids: &[String], profiles: &[Arc<Profile>], done: impl Fn() -> bool) -> Duration {
    let mut slowest = Duration::ZERO;
    let mut walk = walk(ids, 2);
    let mut at = 0;
    while !done() {
        at += 1;
        let batch = log.batch(at, walk.by_ref().take(BATCH_CHANGES), profiles);
        let started = Instant::now();
        log.apply(batch);
        slowest = slowest.max(started.elapsed());
    }
    slowest
}

/// Measures lookups per second on one thread while another applies batches as fast as possible.
fn look_up_while_applying(
    mut log: Log,
    ids: Vec<String>,
    profiles: Vec<Arc<Profile>>,
) -> anyhow::Result<f64> {
    let view = log.state.view();
    let stop = Arc::new(AtomicBool::new(false));
    let (stopped, ids) = (Arc::clone(&stop), Arc::new(ids));
    let lookup_ids = Arc::clone(&ids);
    let reader = std::thread::spawn(move || {
        let (mut look_ups, begun) = (0_u64, Instant::now());
        for id in walk(&lookup_ids, 3) {
            black_box(view.route("default", id));
            look_ups += 1;
            if stopped.load(Ordering::Relaxed) {
                break;
            }
        }
        look_ups as f64 / begun.elapsed().as_secs_f64()
    });
    let started = Instant::now();
    churn(&mut log, &ids, &profiles, || started.elapsed() > CONCURRENT_DURATION);
    stop.store(true, Ordering::Relaxed);
    reader.join().ok().context("the reader panicked")
}

/// Reads the resident memory from `/proc/self/statm`, assuming 4 KiB pages.
fn resident_bytes() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    text.split_whitespace().nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * 4096
}

/// Returns this thread's CPU time, which is less sensitive to other load than wall-clock time.
fn thread_cpu_time() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(text.split_whitespace().next().and_then(|run| run.parse().ok()).unwrap_or(0))
}
