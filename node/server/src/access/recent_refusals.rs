//! Counts the requests that were recently refused because of their credentials, for `ListProblems`.
//! Unlike the audit log, the counts are not rate-limited.

use std::{
    collections::HashMap,
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::audit::Refused;
use crate::{
    limits::{PROBLEM_WINDOW, REFUSED_SENDERS},
    minute_log::MinuteLog,
};

/// The number of refusals by cause, sender, and whether the sender is a device. An empty sender
/// stands for all others.
type Counts = HashMap<(&'static str, String, bool), u64>;

/// Global like the audit log, which refusals reach from many places.
static RECENT: LazyLock<Mutex<MinuteLog<Counts>>> = LazyLock::new(|| {
    let minutes = PROBLEM_WINDOW.as_secs().div_ceil(60) as usize;
    Mutex::new(MinuteLog::new(minutes, Instant::now(), SystemTime::now()))
});

/// Returns the name of the refused credential, or `unknown@ADDRESS` if it has none.
pub(super) fn sender(refused: &Refused<'_>) -> String {
    match (refused.who, refused.from) {
        ("", Some(from)) => format!("unknown@{}", from.ip().to_canonical()),
        (who, _) => who.to_owned(),
    }
}

pub(super) fn count(refused: &Refused<'_>) {
    let is_device = ["/rollcall.device.", "attach as device ", "enrol "]
        .iter()
        .any(|start| refused.what.starts_with(start));
    let mut key = (refused.why, sender(refused), is_device);
    let mut recent = RECENT.lock();
    let counts = recent.current(Instant::now());
    if counts.len() >= REFUSED_SENDERS && !counts.contains_key(&key) {
        key.1 = String::new();
    }
    *counts.entry(key).or_default() += 1;
}

/// Passes the key and the value of the [`Counts`] within `window` to `visit`.
pub(crate) fn visit(window: Duration, mut visit: impl FnMut(&'static str, &str, bool, u64)) {
    let minutes = RECENT.lock().last(window, Instant::now());
    for ((why, sender, is_device), count) in minutes.tables.iter().flat_map(|counts| counts.iter()) {
        visit(why, sender, *is_device, *count);
    }
}
