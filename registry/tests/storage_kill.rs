//! Tests that a log keeps all acknowledged entries when its process is killed under write load.

use std::{
    env,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use rollcall_registry::storage::{DataDir, LogBackend, SledLog, StoredEntry, StoredLogId, StoredVote};

use crate::child_process::{self, parse_report, report};

const CYCLES: u32 = 12;
const KEPT_ENTRIES: u64 = 3_000;

fn entry(index: u64) -> StoredEntry {
    let bytes = if index.is_multiple_of(97) { 15_000 } else { 100 + (index % 150) as usize };
    let content: Vec<u8> = (0..bytes).map(|at| (at as u64 ^ index) as u8).collect();
    StoredEntry { log_id: StoredLogId { term: 1, leader: 1, index }, bytes: content.into() }
}

/// Appends, votes, purges and truncates until killed, reporting each acknowledgement to the parent.
#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn write_until_killed(directory: &Path) {
    let log = SledLog::open(&DataDir::open(directory, "n1").unwrap()).unwrap();
    for round in 1_u64.. {
        let next = log.state().next_index();
        let entries: Vec<StoredEntry> = (next..next + 1 + round * 7 % 120).map(entry).collect();
        let last = next + entries.len() as u64 - 1;
        let done = move |result: Result<(), _>| {
            result.unwrap();
            report("acknowledged", last);
        };
        log.append(entries, Box::new(done)).await.unwrap();
        if round.is_multiple_of(20) {
            let term = log.vote().map_or(0, |vote| vote.term) + 1;
            log.save_vote(StoredVote { term, node: 1, committed: true }).await.unwrap();
            report("voted", term);
        }
        if round.is_multiple_of(30) && last > KEPT_ENTRIES {
            let upto = entry(last - KEPT_ENTRIES).log_id;
            log.save_committed(Some(upto)).unwrap();
            report("purging", upto.index);
            log.purge(upto).await.unwrap();
        }
        if round.is_multiple_of(50) {
            // `save_vote` completes after all pending appends, which ensures that their
            // acknowledgements are reported before the truncation.
            log.save_vote(log.vote().unwrap()).await.unwrap();
            report("truncating", last - 40);
            log.truncate_after(Some(entry(last - 40).log_id)).await.unwrap();
        }
    }
}

/// The last reports of the killed process.
#[derive(Debug, Default)]
struct Reported {
    acknowledged: u64,
    voted: u64,
    purging: u64,
}

impl Reported {
    fn add(&mut self, line: &str) {
        let Some((event, number)) = parse_report(line) else { return };
        match event {
            "acknowledged" => self.acknowledged = number,
            "voted" => self.voted = number,
            "purging" => self.purging = number,
            "truncating" => self.acknowledged = self.acknowledged.min(number),
            _ => {}
        }
    }
}

fn spawn(directory: &Path) -> Child {
    Command::new(env::current_exe().unwrap())
        .args(child_process::arguments("storage_kill::child_writes_until_it_is_killed"))
        .env(child_process::DIRECTORY, directory)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Runs the workload in a child process, kills it after `after`, and returns its reports.
fn run_and_kill(directory: &Path, after: Duration) -> Reported {
    let mut child = spawn(directory);
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut reported = Reported::default();
    let mut deadline = None;
    for line in lines.by_ref() {
        reported.add(&line.unwrap());
        if reported.acknowledged > 0
            && Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + after)
        {
            break;
        }
    }
    assert!(deadline.is_some(), "writer exited before acknowledging any entry");
    child.kill().unwrap();
    child.wait().unwrap();
    lines.for_each(|line| reported.add(&line.unwrap()));
    reported
}

async fn check(directory: &Path, reported: &Reported) {
    let log = SledLog::open(&DataDir::open(directory, "n1").unwrap()).unwrap();
    let state = log.state();
    assert!(
        state.next_index() > reported.acknowledged,
        "acknowledged entries were lost: writer reported {reported:?}, log state is {state:?}"
    );
    assert!(
        state.first_index() <= reported.purging.max(KEPT_ENTRIES * 100) + 1,
        "too many entries were purged: writer reported {reported:?}, log state is {state:?}"
    );
    assert!(
        log.vote().map_or(0, |vote| vote.term) >= reported.voted,
        "acknowledged vote was lost: writer reported {reported:?}, stored vote is {:?}",
        log.vote()
    );
    let entries = log.read(0..u64::MAX, usize::MAX).await.unwrap();
    let expected: Vec<StoredEntry> = (state.first_index()..state.next_index()).map(entry).collect();
    assert_eq!(entries.len(), expected.len());
    assert!(entries == expected, "an entry differs from what was written");
    log.close().await.unwrap();
}

#[test]
fn child_writes_until_it_is_killed() {
    if let Some(directory) = child_process::directory() {
        write_until_killed(&directory);
    }
}

#[test]
fn acknowledged_entries_survive_process_kill() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut acknowledged = 0;
    for cycle in 0..CYCLES {
        let reported =
            run_and_kill(directory.path(), Duration::from_millis(60 + u64::from(cycle * 37 % 250)));
        runtime.block_on(check(directory.path(), &reported));
        assert!(reported.acknowledged > 0);
        acknowledged = reported.acknowledged;
    }
    println!("{CYCLES} kills, {acknowledged} entries");
}
