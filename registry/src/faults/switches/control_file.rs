//! Reads the enabled failpoints from the control file. A dedicated thread polls the file, so that
//! checking a failpoint does not wait for I/O.

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};

use crate::faults::{FILE_VARIABLE, Failpoint};

const READ_EVERY: Duration = Duration::from_millis(10);

static ON: AtomicU32 = AtomicU32::new(0);

/// Returns the enabled failpoints as a bit mask.
pub(super) fn current() -> u32 {
    static READER: OnceLock<()> = OnceLock::new();
    READER.get_or_init(start);
    ON.load(Ordering::Relaxed)
}

/// Starts the polling thread. Reads the file once beforehand, so that the first caller sees its
/// contents.
fn start() {
    let Some(file) = env::var_os(FILE_VARIABLE).map(PathBuf::from) else { return };
    let mut last = None;
    read(&file, &mut last);
    let reader = thread::Builder::new().name("rollcall-faults".to_owned()).spawn(move || {
        loop {
            thread::sleep(READ_EVERY);
            read(&file, &mut last);
        }
    });
    if let Err(error) = reader {
        tracing::error!(%error, "failed to start the failpoint thread");
    }
}

fn read(file: &Path, last: &mut Option<String>) {
    let Ok(text) = fs::read_to_string(file) else { return };
    if last.as_ref() == Some(&text) {
        return;
    }
    let known = |word: &str| Failpoint::ALL.into_iter().find(|failpoint| failpoint.word() == word);
    let on = text.split_whitespace().filter_map(known);
    let bits = on.clone().fold(0, |bits, failpoint| bits | 1 << failpoint as u32);
    ON.store(bits, Ordering::Relaxed);
    let understood: Vec<_> = on.map(Failpoint::word).collect();
    tracing::warn!(faults = understood.join(" "), "failpoints changed");
    // Write errors are ignored here. The test that waits for the `.seen` file fails if it is not
    // written.
    let mut seen = file.as_os_str().to_owned();
    seen.push(".seen");
    let _ = fs::write(seen, understood.join(" "));
    *last = Some(text);
}
