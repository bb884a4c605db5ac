//! Validates the configuration and reports all errors rather than only the first.

use super::{ConfigError, Environment, Layers, SettingFlags, Settings};

/// Loads and validates the settings. After each error, the offending setting is reset to its
/// default and validation continues.
///
/// # Errors
/// Returns all errors, except those caused by such a reset.
pub fn validate(flags: &SettingFlags, environment: &Environment) -> Result<Settings, Vec<ConfigError>> {
    let (mut layers, mut problems) = Layers::gather_lenient(flags, environment);
    let mut reset = Vec::new();
    loop {
        let problem = match Settings::from_layers(&layers) {
            Ok(settings) if problems.is_empty() => return Ok(settings),
            Ok(_) => return Err(problems),
            Err(problem) => problem,
        };
        let keys = problem.keys();
        if !keys.iter().any(|key| reset.contains(key)) {
            problems.push(problem);
        }
        let Some(key) = keys.into_iter().find(|key| layers.reset(key, environment)) else {
            return Err(problems);
        };
        reset.push(key);
    }
}
