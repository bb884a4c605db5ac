//! Runs processes under callgrind and reads their counters.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    ops::Sub,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, ensure};

/// The instructions and system calls executed by a process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Counts {
    pub(super) instructions: f64,
    pub(super) system_calls: f64,
}

impl Counts {
    /// Returns the average per call over `calls` calls.
    pub(super) fn per(self, calls: usize) -> Self {
        let calls = calls as f64;
        Self { instructions: self.instructions / calls, system_calls: self.system_calls / calls }
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            instructions: self.instructions - other.instructions,
            system_calls: self.system_calls - other.system_calls,
        }
    }
}

/// Checks that `valgrind` and `vgdb` are installed.
pub(super) fn check() -> anyhow::Result<()> {
    for tool in ["valgrind", "vgdb"] {
        let found = Command::new(tool).arg("--version").output();
        ensure!(found.is_ok(), "{tool} is not installed: instructions are counted by valgrind's callgrind");
    }
    Ok(())
}

/// Returns the command-line prefix that runs a binary under callgrind. Counting starts only at
/// [`Counter::begin`].
pub(super) fn launcher(profile: &Path) -> Vec<String> {
    // By default tokio starts one worker per CPU, and the number of wakeups between workers varies
    // from run to run.
    let fixed = ["env", "TOKIO_WORKER_THREADS=1", "valgrind", "--tool=callgrind", "--quiet"];
    let counted = ["--instr-atstart=no", "--collect-systime=yes"];
    let mut line: Vec<String> = fixed.into_iter().chain(counted).map(str::to_owned).collect();
    line.push(format!("--callgrind-out-file={}", profile.display()));
    line
}

/// Reads the counters of a process that was started by a [`launcher`].
#[derive(Debug)]
pub(super) struct Counter {
    pid: u32,
    /// Callgrind's output path. Each dump is written with a numeric suffix.
    profile: PathBuf,
}

impl Counter {
    /// Turns on instrumentation in process `pid`.
    pub(super) fn begin(pid: u32, profile: PathBuf) -> anyhow::Result<Self> {
        let counter = Self { pid, profile };
        counter.command(&["instrumentation", "on"])?;
        Ok(counter)
    }

    /// Returns the counts since the previous call, and copies the profile to `keep` if it is given.
    pub(super) fn take(&self, keep: Option<&Path>) -> anyhow::Result<Counts> {
        self.command(&["dump"])?;
        let directory = self.profile.parent().context("the profile path has no parent directory")?;
        let stem = format!("{}.", self.profile.file_name().unwrap_or_default().to_string_lossy());
        let mut written = fs::read_dir(directory)?.filter_map(Result::ok).map(|entry| entry.path());
        let is_ours =
            |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&stem));
        let dump =
            written.find(is_ours).with_context(|| format!("callgrind wrote no file matching {stem}*"))?;
        let counts = counts(BufReader::new(File::open(&dump)?))?;
        if let Some(keep) = keep {
            fs::copy(&dump, keep).with_context(|| format!("cannot write {}", keep.display()))?;
        }
        fs::remove_file(&dump)?;
        Ok(counts)
    }

    fn command(&self, words: &[&str]) -> anyhow::Result<()> {
        let output = Command::new("vgdb").arg(format!("--pid={}", self.pid)).args(words).output()?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "vgdb {words:?} failed for process {}: {message}", self.pid);
        Ok(())
    }
}

/// Parses the totals from a profile.
fn counts(profile: impl BufRead) -> anyhow::Result<Counts> {
    let (mut events, mut sums) = (Vec::new(), Vec::new());
    for line in profile.lines() {
        let line = line?;
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        if let Some(names) = line.strip_prefix("events: ") {
            events = words(names);
        } else if let Some(numbers) = line.strip_prefix("summary: ") {
            sums = words(numbers);
            break;
        }
    }
    let sum = |event: &str| {
        let at = events.iter().position(|name| name == event);
        // Callgrind omits trailing zeros from the summary line.
        let at = at.with_context(|| format!("the callgrind profile has no {event} counter"))?;
        anyhow::Ok(sums.get(at).map_or(Ok(0.0), |sum: &String| sum.parse())?)
    };
    Ok(Counts { instructions: sum("Ir")?, system_calls: sum("sysCount")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_totals_are_read_by_event_name() {
        let profile =
            |summary: &str| format!("version: 1\nevents: Ir sysCount sysTime\n{summary}\n\nfn=(1)\n0 9\n");
        let read = |summary: &str| counts(profile(summary).as_bytes()).expect("profile should parse");
        assert_eq!(read("summary: 5730 3 12"), Counts { instructions: 5_730.0, system_calls: 3.0 });
        assert_eq!(read("summary: 7"), Counts { instructions: 7.0, system_calls: 0.0 });
        assert!(counts("events: Ir\nsummary: 1\n".as_bytes()).is_err());
    }
}
