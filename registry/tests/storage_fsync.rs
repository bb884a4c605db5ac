//! Verifies durability with a system call trace: every acknowledged write must have an `fdatasync`
//! that started after the request and finished before the acknowledgement.

use std::{
    collections::HashMap,
    env, fs,
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

use rollcall_registry::storage::{DataDir, LogBackend, SledLog, StoredEntry, StoredLogId, StoredVote};
use tokio::sync::oneshot;

use crate::child_process::{self, report, report_not_run};

const WRITER: &str = "ROLLCALL_TEST_WRITER";
const APPENDS: u64 = 40;
const VOTES: u64 = 10;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn write_to_the_log(directory: &Path) {
    let log = SledLog::open(&DataDir::open(directory, "n1").unwrap()).unwrap();
    for index in 0..APPENDS {
        let entry = |index| StoredEntry {
            log_id: StoredLogId { term: 1, leader: 1, index },
            bytes: vec![index as u8; 200].into(),
        };
        let (done, acknowledged) = oneshot::channel();
        report("requested", index);
        let done = Box::new(move |result: Result<(), _>| {
            result.unwrap();
            report("acknowledged", index);
            done.send(()).unwrap();
        });
        log.append(vec![entry(index)], done).await.unwrap();
        acknowledged.await.unwrap();
    }
    for term in APPENDS..APPENDS + VOTES {
        report("requested", term);
        log.save_vote(StoredVote { term, node: 1, committed: true }).await.unwrap();
        report("acknowledged", term);
    }
    log.close().await.unwrap();
}

/// Writes without syncing, to prove that the check detects it.
fn write_without_sync(directory: &Path) {
    let mut file = fs::File::create(directory.join("db")).unwrap();
    file.sync_data().unwrap();
    for index in 0..APPENDS {
        report("requested", index);
        file.write_all(&[0; 200]).unwrap();
        report("acknowledged", index);
    }
}

#[test]
fn child_writes() {
    let Some(directory) = child_process::directory() else { return };
    match env::var(WRITER).as_deref() {
        Ok("without sync") => write_without_sync(&directory),
        _ => write_to_the_log(&directory),
    }
}

/// Returns the system call trace of a writer, or `None` if tracing is unavailable.
fn trace(writer: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let trace = directory.path().join("trace");
    let mut strace = Command::new("strace");
    // `.ci/run` keeps optional tools off `PATH`.
    strace.envs(env::var_os("TEST_TOOLS_PATH").map(|path| ("PATH", path)));
    strace.args([
        "-f",
        "-y",
        "-qq",
        "-s",
        "64",
        "-e",
        "trace=write,fdatasync,fsync",
        "-e",
        "signal=none",
        "-o",
    ]);
    strace.arg(&trace).arg(env::current_exe().unwrap());
    strace.args(child_process::arguments("storage_fsync::child_writes"));
    strace
        .env(child_process::DIRECTORY, directory.path().join("data"))
        .env(WRITER, writer)
        .stdout(Stdio::null());
    fs::create_dir(directory.path().join("data")).unwrap();
    let ran = match strace.output() {
        Ok(ran) => ran,
        Err(error) => {
            report_not_run(&format!("strace cannot be started: {error}"));
            return None;
        }
    };
    let stderr_text = String::from_utf8_lossy(&ran.stderr).into_owned();
    if stderr_text.contains("ptrace") && stderr_text.contains("not permitted") {
        report_not_run(&format!("tracing is not permitted here: {stderr_text}"));
        return None;
    }
    assert!(ran.status.success(), "{stderr_text}");
    Some(fs::read_to_string(trace).unwrap())
}

/// The trace lines on which a sync of the log file started and finished.
struct Sync {
    begun: usize,
    ended: usize,
}

fn is_of_log(call: &str) -> bool {
    ["fdatasync(", "fsync("].iter().any(|name| call.starts_with(name)) && call.contains("/db>")
}

fn syncs(trace: &str) -> Vec<Sync> {
    let mut begun: HashMap<&str, usize> = HashMap::new();
    let mut syncs = Vec::new();
    for (number, line) in trace.lines().enumerate() {
        let Some((process, call)) = line.split_once(' ') else { continue };
        let call = call.trim_start();
        if is_of_log(call) && call.contains("<unfinished") {
            begun.insert(process, number);
        } else if is_of_log(call) && call.ends_with("= 0") {
            syncs.push(Sync { begun: number, ended: number });
        } else if call.starts_with("<...") && call.contains("sync resumed") && call.ends_with("= 0") {
            syncs.extend(begun.remove(process).map(|begun| Sync { begun, ended: number }));
        }
    }
    syncs
}

/// Maps the number of each reported `event` to its trace line. If the write was interrupted by
/// another call, the line on which it started is used.
fn reported(trace: &str, event: &str) -> HashMap<u64, usize> {
    let parse_line = |(line, text): (usize, &str)| {
        let (_, rest) = text.split_once(&format!("\"{event} "))?;
        Some((rest.split(' ').next()?.parse().ok()?, line))
    };
    trace.lines().enumerate().filter(|(_, text)| text.contains("write(1<")).filter_map(parse_line).collect()
}

/// Returns the number of acknowledged writes, or the first one that was acknowledged without a
/// sync.
fn check(trace: &str) -> Result<usize, u64> {
    let (requested, acknowledged, syncs) =
        (reported(trace, "requested"), reported(trace, "acknowledged"), syncs(trace));
    let mut numbers: Vec<u64> = acknowledged.keys().copied().collect();
    numbers.sort_unstable();
    let synced = |number: &u64| {
        syncs.iter().any(|sync| sync.begun > requested[number] && sync.ended < acknowledged[number])
    };
    match numbers.iter().find(|number| !synced(number)) {
        Some(number) => Err(*number),
        None => Ok(numbers.len()),
    }
}

#[test]
fn every_write_is_synced_before_acknowledgement() {
    let Some(trace) = trace("log") else { return };
    assert_eq!(
        check(&trace),
        Ok((APPENDS + VOTES) as usize),
        "every acknowledged write should be synced; trace:\n{trace}"
    );
}

#[test]
fn writer_without_sync_fails_trace_check() {
    let Some(trace) = trace("without sync") else { return };
    assert_eq!(check(&trace), Err(0), "check should detect the missing sync; trace:\n{trace}");
}
