//! Parses commands, and finds their programs.

use std::{env, ffi::OsStr, path::PathBuf};

use tokio::process::Command;

/// The extensions of the files that run without an interpreter being named, in the order of `cmd.exe`.
const EXTENSIONS: [&str; 4] = [".com", ".exe", ".bat", ".cmd"];

/// Splits `command` at whitespace outside single and double quotes. Backslashes are kept, because they
/// separate directories.
pub(crate) fn split(command: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for character in command.chars() {
        match (quote, character) {
            (Some(open), _) if open == character => quote = None,
            (None, '"' | '\'') => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (None, _) if character.is_ascii_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    if quote.is_some() { Err("missing closing quote".to_owned()) } else { Ok(words) }
}

/// The standard library would only try the extension `.exe`.
pub(crate) fn command(program: &str) -> Command {
    Command::new(find(program, env::var_os("PATH").as_deref()).unwrap_or_else(|| program.into()))
}

/// Returns why `program` cannot be run, if it cannot.
pub(crate) fn check(program: &str, path: Option<&OsStr>) -> Result<(), String> {
    find(program, path).map(drop).ok_or_else(|| {
        "was not found as an .exe, .com, .bat or .cmd file; quote a path with spaces, and start other \
         scripts with their interpreter"
            .to_owned()
    })
}

fn find(program: &str, path: Option<&OsStr>) -> Option<PathBuf> {
    let has_extension = EXTENSIONS.iter().any(|extension| program.to_ascii_lowercase().ends_with(extension));
    let extensions: &[&str] = if has_extension { &[""] } else { &EXTENSIONS };
    let find_in = |directory: PathBuf| {
        extensions
            .iter()
            .map(|extension| directory.join(format!("{program}{extension}")))
            .find(|it| it.is_file())
    };
    if program.contains(['/', '\\']) {
        return find_in(PathBuf::new());
    }
    // Like `CreateProcess`, find the system's programs whatever `PATH` is.
    let system = env::var_os("SystemRoot").map(|root| PathBuf::from(root).join("System32"));
    system
        .into_iter()
        .chain(env::split_paths(path.unwrap_or_default()))
        .filter(|directory| directory.is_absolute())
        .find_map(find_in)
}
