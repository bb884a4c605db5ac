//! Parses log filters: the `EnvFilter` syntax, plus level names from other logging systems.

use tracing_subscriber::{EnvFilter, filter::LevelFilter};

/// Rollcall's log targets that are not crate names.
const OWN_TARGETS: [&str; 2] = ["audit", "rollcall_access"];

/// The workspace's lock file, which lists the crate names that are valid log targets.
const LOCK_FILE: &str = include_str!("../../../Cargo.lock");

/// Validates a filter and normalizes it to the `EnvFilter` syntax.
///
/// Unknown bare words are rejected, because `EnvFilter` would treat a misspelt level as a target
/// and silence everything else.
///
/// # Errors
///
/// Returns a description of the invalid directive.
pub fn log_filter(text: &str) -> Result<String, String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let directives = parts.map(directive).collect::<Result<Vec<_>, _>>()?;
    let filter = if directives.is_empty() { "info".to_owned() } else { directives.join(",") };
    let parsed = EnvFilter::builder().parse(&filter);
    parsed.map(|_| filter).map_err(|error| error.to_string())
}

/// Normalizes one directive: `level`, `target` or `target=level`, optionally with a span in
/// brackets.
fn directive(text: &str) -> Result<String, String> {
    if let Some(level) = level(text) {
        return Ok(level.to_string());
    }
    let (target, rest) = text.split_at(text.find(['=', '[']).unwrap_or(text.len()));
    // Only a bare target must be a known name. A target with an explicit level cannot be a misspelt
    // level.
    if rest.is_empty() && !is_target(target) {
        return Err(format!("`{target}` is neither a level nor the target of any crate"));
    }
    // Span fields may also contain `=`. The level follows the last one.
    let level_at = rest.rfind('=').filter(|at| !rest[*at..].contains(']'));
    let Some((before, of_target)) = level_at.map(|at| rest.split_at(at + 1)) else {
        return Ok(text.to_owned());
    };
    let named = if of_target.is_empty() { Some(LevelFilter::TRACE) } else { level(of_target) };
    let level = named.ok_or_else(|| format!("`{of_target}` is not a level"))?;
    Ok(format!("{target}{before}{level}"))
}

/// Parses a level name from `tracing`, syslog, Python, Java or .NET.
fn level(name: &str) -> Option<LevelFilter> {
    let name = name.to_ascii_lowercase();
    Some(match name.as_str() {
        "" => return None,
        "emerg" | "emergency" | "alert" | "crit" | "critical" | "fatal" | "severe" | "err" => {
            LevelFilter::ERROR
        }
        "warning" => LevelFilter::WARN,
        "notice" | "information" | "informational" => LevelFilter::INFO,
        "fine" => LevelFilter::DEBUG,
        "verbose" | "finest" | "all" => LevelFilter::TRACE,
        "none" => LevelFilter::OFF,
        name => return name.parse().ok(),
    })
}

/// Returns true if `target` is a prefix of a known log target, or a module path in a known crate.
fn is_target(target: &str) -> bool {
    let (of_crate, is_whole) = target.split_once("::").map_or((target, false), |(first, _)| (first, true));
    let names = LOCK_FILE.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'));
    let mut names = names.map(|name| name.replace('-', "_")).chain(OWN_TARGETS.map(str::to_owned));
    names.any(|name| if is_whole { name == of_crate } else { name.starts_with(of_crate) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_level_aliases_are_accepted() {
        let taken = [
            ("warning", "warn"),
            ("WARN", "warn"),
            ("CRITICAL", "error"),
            ("3", "info"),
            ("", "info"),
            ("Information, rollcall_router=Warning", "info,rollcall_router=warn"),
            ("info,openraft=off,audit=info", "info,openraft=off,audit=info"),
            ("rollcall=debug", "rollcall=debug"),
            ("h2", "h2"),
            ("warn,rollcall_router::core=debug", "warn,rollcall_router::core=debug"),
            ("info,tower_http=off", "info,tower_http=off"),
            ("[call{id=7}]=verbose", "[call{id=7}]=trace"),
            ("tonic[call]", "tonic[call]"),
        ];
        for (text, filter) in taken {
            assert_eq!(log_filter(text).as_deref(), Ok(filter), "{text}");
        }
    }

    #[test]
    fn unknown_levels_and_targets_are_rejected() {
        for (text, problem) in [
            ("wran", "`wran` is neither a level nor the target of any crate"),
            ("router::core", "`router::core` is neither a level nor"),
            ("info,openraft=loud", "`loud` is not a level"),
        ] {
            let bad = log_filter(text).expect_err(text);
            assert!(bad.starts_with(problem), "{text}: {bad}");
        }
    }
}
