//! Parses commands, and checks that their programs can be run.

use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};
use tokio::process::Command;

/// The C library's default search path, used if `PATH` is unset.
const DEFAULT_PATH: &str = "/bin:/usr/bin";
/// The number of bytes of a shebang line that the kernel reads.
const SCRIPT_HEAD: u64 = 256;

/// Splits `command` into words like a shell.
pub(crate) fn split(command: &str) -> Result<Vec<String>, String> {
    shell_words::split(command).map_err(|error| error.to_string())
}

pub(crate) fn command(program: &str) -> Command {
    Command::new(program)
}

/// Resolves `program` as `execvp` would, and checks that it and its interpreter are executable.
///
/// # Errors
/// Returns a description of why the program cannot be run.
pub(crate) fn check(program: &str, path: Option<&OsStr>) -> Result<(), String> {
    let found = find(program, path)?;
    let Some(line) = script_head(&found) else { return Ok(()) };
    let (interpreter, argument) = line.split_once([' ', '\t']).unwrap_or((&line, ""));
    runnable(Path::new(interpreter))
        .map_err(|why| format!("needs the interpreter {interpreter:?}, which {why}"))?;
    // For `#!/usr/bin/env python3`, also check the argument, unless `env` is given options.
    let argument = argument.trim_matches([' ', '\t']);
    let is_name = !argument.is_empty() && !argument.starts_with('-') && !argument.contains([' ', '\t', '=']);
    if Path::new(interpreter).ends_with("env") && is_name {
        find(argument, path).map_err(|why| format!("needs the interpreter {argument:?}, which {why}"))?;
    }
    Ok(())
}

fn find(program: &str, path: Option<&OsStr>) -> Result<PathBuf, String> {
    if program.contains('/') {
        return runnable(Path::new(program)).map(|()| program.into());
    }
    let path = path.unwrap_or(OsStr::new(DEFAULT_PATH));
    let mut problem = None;
    for directory in env::split_paths(path) {
        let candidate =
            if directory.as_os_str().is_empty() { Path::new(".") } else { &directory }.join(program);
        match runnable(&candidate) {
            Ok(()) => return Ok(candidate),
            Err(why) if candidate.exists() => problem = Some(format!("{why} ({})", candidate.display())),
            Err(_) => {}
        }
    }
    Err(problem.unwrap_or_else(|| format!("was not found in PATH ({})", path.to_string_lossy())))
}

fn runnable(program: &Path) -> Result<(), String> {
    match fs::metadata(program) {
        Err(error) => return Err(format!("cannot be found: {error}")),
        Ok(found) if found.is_dir() => return Err("is a directory".to_owned()),
        Ok(_) => {}
    }
    access(program, Access::EXEC_OK).map_err(|_| "is not executable".to_owned())
}

/// Returns the shebang line without `#!`, or `None` if the file is not a script or is unreadable.
fn script_head(program: &Path) -> Option<String> {
    let mut head = Vec::new();
    File::open(program).ok()?.take(SCRIPT_HEAD).read_to_end(&mut head).ok()?;
    let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let line = String::from_utf8_lossy(line);
    let line = line.trim_matches([' ', '\t']);
    (!line.is_empty()).then(|| line.to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn check_reports_why_program_cannot_run() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str, mode: u32| {
            let path = directory.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path.display().to_string()
        };
        let path = Some(directory.path().as_os_str());
        let script = file("script", "#!/bin/sh\necho", 0o755);
        for good in
            ["script", &script, &file("env", "#! /usr/bin/env script\n", 0o755), &file("binary", "x", 0o711)]
        {
            assert_eq!(check(good, path), Ok(()), "{good}");
        }
        assert!(check("sh", None).is_ok());
        for (bad, cause) in [
            ("no-such-program", "was not found in PATH"),
            ("/no/such/program", "cannot be found: No such file"),
            (&directory.path().display().to_string(), "is a directory"),
            (&file("plain", "x", 0o644), "is not executable"),
            ("plain", "is not executable"),
            (
                &file("windows", "#!/bin/sh\r\necho", 0o755),
                r#"needs the interpreter "/bin/sh\r", which cannot be found"#,
            ),
            (
                &file("old", "#!/no/python2\n", 0o755),
                r#"needs the interpreter "/no/python2", which cannot be found"#,
            ),
            (
                &file("other", "#!/usr/bin/env no-python\n", 0o755),
                r#"needs the interpreter "no-python", which was not"#,
            ),
        ] {
            let why = check(bad, path).unwrap_err();
            assert!(why.contains(cause), "{bad}: {why}");
        }
    }
}
