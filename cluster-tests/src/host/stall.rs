//! Measures whether the machine stalled, which is evidence that a test failure was not caused by
//! the code.
//!
//! Three delays are measured while a test runs:
//!
//! - how late a thread wakes from a sleep, which shows a paused or throttled machine;
//! - how long an fsync takes, which shows a stalled disk;
//! - how long each thread of the test and of its child processes waited for a CPU.
//!
//! A node that is slow because it computes or blocks does not affect these measurements.

use std::{
    collections::{BTreeSet, HashMap},
    fmt, fs,
    io::{self, Write},
    path::PathBuf,
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// A stall this long can cost a node its leadership, its links or a lease renewal.
pub(crate) const STALL: Duration = Duration::from_millis(750);
const SLEEP: Duration = Duration::from_millis(50);
/// The period of the disk and CPU measurements.
const PERIOD: Duration = Duration::from_secs(1);

/// The child processes of this test process that are running.
static CHILDREN: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// Includes a child process in the measurements.
pub(crate) fn track(pid: u32) {
    CHILDREN.lock().insert(pid);
}

/// Excludes a child process that has ended.
pub(crate) fn untrack(pid: u32) {
    CHILDREN.lock().remove(&pid);
}

/// A measured delay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delay {
    pub(crate) duration: Duration,
    pub(crate) cause: &'static str,
}

impl fmt::Display for Delay {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:.2?} ({})", self.duration, self.cause)
    }
}

/// Measures stalls of the machine in the background, until dropped.
#[derive(Debug)]
pub(crate) struct StallMeter {
    longest: Arc<Mutex<Delay>>,
}

impl StallMeter {
    pub(crate) fn start() -> Self {
        let longest = Arc::default();
        let probes: [fn(&Weak<Mutex<Delay>>); 3] = [measure_sleeps, measure_disk, measure_cpu_waits];
        for probe in probes {
            let longest = Arc::downgrade(&longest);
            thread::spawn(move || probe(&longest));
        }
        Self { longest }
    }

    /// Discards the measurements so far.
    pub(crate) fn reset(&self) {
        *self.longest.lock() = Delay::default();
    }

    /// The longest delay so far. A delay that has just ended may take [`PERIOD`] to appear.
    pub(crate) fn longest(&self) -> Delay {
        *self.longest.lock()
    }

    /// Waits until delays that have just ended appear in the measurements.
    pub(crate) async fn catch_up() {
        tokio::time::sleep(PERIOD + SLEEP).await;
    }

    /// Creates a meter without probes, which reports only the delays that a test injects.
    #[cfg(test)]
    pub(crate) fn idle() -> Self {
        Self { longest: Arc::default() }
    }

    #[cfg(test)]
    pub(crate) fn inject(&self, duration: Duration) {
        record(&Arc::downgrade(&self.longest), duration, "injected");
    }
}

/// Records a delay if it is the longest so far. Returns `false` once the meter has been dropped.
fn record(longest: &Weak<Mutex<Delay>>, duration: Duration, cause: &'static str) -> bool {
    let Some(longest) = longest.upgrade() else { return false };
    let mut longest = longest.lock();
    *longest = (*longest).max(Delay { duration, cause });
    true
}

fn measure_sleeps(longest: &Weak<Mutex<Delay>>) {
    let mut last = Instant::now();
    loop {
        thread::sleep(SLEEP);
        let now = Instant::now();
        if !record(longest, (now - last).saturating_sub(SLEEP), "late wakeup from a sleep") {
            return;
        }
        last = now;
    }
}

fn measure_disk(longest: &Weak<Mutex<Delay>>) {
    // Probe the temporary directory, which also holds the nodes' data. If the file cannot be
    // created, disk stalls are not measured and cannot cause a retry.
    let Ok(mut file) = tempfile::tempfile() else { return };
    measure_fsyncs(longest, || file.write_all(b".").and_then(|()| file.sync_data()));
}

fn measure_fsyncs(longest: &Weak<Mutex<Delay>>, mut fsync: impl FnMut() -> io::Result<()>) {
    loop {
        thread::sleep(PERIOD);
        let began = Instant::now();
        let duration = fsync().map_or(Duration::ZERO, |()| began.elapsed());
        if !record(longest, duration, "fsync latency") {
            return;
        }
    }
}

fn measure_cpu_waits(longest: &Weak<Mutex<Delay>>) {
    let mut waited = run_queue_waits();
    loop {
        thread::sleep(PERIOD);
        let before = std::mem::replace(&mut waited, run_queue_waits());
        let waits = waited.iter().filter_map(|(thread, now)| now.checked_sub(*before.get(thread)?));
        if !record(longest, waits.max().unwrap_or_default(), "run queue wait") {
            return;
        }
    }
}

/// Returns the total time that each thread has spent runnable but waiting for a CPU.
fn run_queue_waits() -> HashMap<PathBuf, Duration> {
    let mut pids = CHILDREN.lock().clone();
    pids.insert(std::process::id());
    let threads = pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok());
    let wait = |thread: fs::DirEntry| {
        let statistics = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        Some((thread.path(), Duration::from_nanos(statistics.split(' ').nth(1)?.parse().ok()?)))
    };
    threads.flatten().flatten().filter_map(wait).collect()
}

#[cfg(test)]
mod tests {
    use std::{env, path::Path, process::Command};

    use super::*;
    use crate::not_run;

    /// Creates a meter that runs only `probe`, so that any reported delay comes from that probe.
    fn meter_with(probe: impl FnOnce(&Weak<Mutex<Delay>>) + Send + 'static) -> StallMeter {
        let meter = StallMeter::idle();
        let longest = Arc::downgrade(&meter.longest);
        thread::spawn(move || probe(&longest));
        meter
    }

    /// Repeats `work` until the meter has measured a delay of at least `duration`.
    fn expect_delay(meter: &StallMeter, duration: Duration, work: impl Fn()) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while meter.longest().duration < duration {
            assert!(Instant::now() < deadline, "the longest delay is only {}", meter.longest());
            work();
        }
    }

    #[test]
    fn a_paused_process_is_a_stall() -> io::Result<()> {
        const IS_CHILD: &str = "ROLLCALL_TESTS_PAUSE_SELF";
        // Pausing this process would disturb other tests, so this test reruns itself in a child
        // process.
        if env::var_os(IS_CHILD).is_none() {
            let test = ["--exact", "host::stall::tests::a_paused_process_is_a_stall"];
            let child = Command::new(env::current_exe()?).args(test).env(IS_CHILD, "1").output()?;
            let output = String::from_utf8_lossy(&child.stdout);
            assert!(output.contains("ok. 1 passed"), "{output}");
            return Ok(());
        }
        let meter = meter_with(measure_sleeps);
        // Every sleep ends slightly late, which shows that the probe is running.
        expect_delay(&meter, Duration::from_nanos(1), || thread::sleep(SLEEP));
        let pause = format!("kill -STOP {0}; sleep 1; kill -CONT {0}", std::process::id());
        assert!(Command::new("sh").args(["-c", &pause]).status()?.success());
        expect_delay(&meter, STALL, || thread::sleep(SLEEP));
        Ok(())
    }

    #[test]
    fn slow_fsync_is_measured_as_stall() {
        let slow_fsync = || {
            thread::sleep(STALL);
            Ok(())
        };
        let meter = meter_with(move |longest| measure_fsyncs(longest, slow_fsync));
        expect_delay(&meter, STALL, || thread::sleep(SLEEP));
    }

    #[test]
    fn cpu_wait_is_measured_for_self_and_tracked_children() -> io::Result<()> {
        if !Path::new("/proc/self/schedstat").exists() {
            not_run("the kernel has no scheduler statistics");
            return Ok(());
        }
        // With more busy threads than CPUs, some must wait.
        let threads = 2 * thread::available_parallelism()?.get();
        let spin = || {
            let began = Instant::now();
            while began.elapsed() < SLEEP {}
        };
        let meter = meter_with(measure_cpu_waits);
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| expect_delay(&meter, SLEEP, spin));
            }
        });

        let mut child = Command::new("sleep").arg("30").spawn()?;
        let directory = format!("/proc/{}", child.id());
        let is_measured = || run_queue_waits().keys().any(|thread| thread.starts_with(&directory));
        track(child.id());
        let while_tracked = is_measured();
        untrack(child.id());
        let afterwards = is_measured();
        child.kill()?;
        child.wait()?;
        assert!(while_tracked && !afterwards);
        Ok(())
    }
}
