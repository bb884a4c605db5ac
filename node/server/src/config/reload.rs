//! Reloads the settings, reusing the flags that the process was started with.

use std::sync::OnceLock;

use super::{ConfigError, Environment, SettingFlags, Settings, validate};

static FLAGS: OnceLock<SettingFlags> = OnceLock::new();

/// Stores the process's flags for later reloads.
pub fn remember_flags(flags: SettingFlags) {
    // The flags never change, so later calls can be ignored.
    let _ = FLAGS.set(flags);
}

/// Loads the settings again. Returns `None` if [`remember_flags`] was not called, as in tests.
///
/// # Errors
/// Returns all configuration errors.
pub fn reload() -> Option<Result<Settings, Vec<ConfigError>>> {
    FLAGS.get().map(|flags| validate(flags, &Environment::of_process()))
}
