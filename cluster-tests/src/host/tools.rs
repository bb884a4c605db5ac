//! Locates third-party tools that tests use.
//!
//! A test may assume only the programs of a base Linux system with a C compiler and Rust. It must
//! look up any other program here, and report NOT RUN if that fails. `.ci/run` enforces this: it
//! runs the tests with only the base programs on `PATH`, and moves the original `PATH` to
//! `TEST_TOOLS_PATH`.

use std::{
    env,
    ffi::OsString,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context;

use crate::not_run;

/// The directory in which `.ci/run` installs tools.
const INSTALLED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/ci");
/// Replaces `PATH` in the search for tools. An empty value hides all tools, including the installed
/// ones.
const PATH_VARIABLE: &str = "TEST_TOOLS_PATH";

/// Returns the directories in which to search for the system's tools, in the format of `PATH`.
pub(crate) fn search_path() -> OsString {
    env::var_os(PATH_VARIABLE).or_else(|| env::var_os("PATH")).unwrap_or_default()
}

/// Returns a path among the installations of `.ci/run`, if it exists.
pub(crate) fn installed(path: &str) -> Option<PathBuf> {
    Some(Path::new(INSTALLED).join(path)).filter(|path| !search_path().is_empty() && path.exists())
}

/// Finds a binary in `PATH` or among the tools installed by `.ci/run`. If this returns `None`, the
/// test should report NOT RUN.
pub fn tool(name: &str) -> Option<PathBuf> {
    let path = search_path();
    let installed = ["python/bin", "haproxy/usr/sbin", "nginx/usr/sbin", "nats/usr/sbin", "openssh/usr/sbin"]
        .into_iter()
        .filter_map(installed);
    let directories = env::split_paths(&path).chain(installed);
    directories
        .map(|directory| directory.join(name))
        .find(|program| program.is_absolute() && program.is_file())
}

/// Like [`tool`], but reports NOT RUN if the binary is missing.
pub fn require(name: &str) -> Option<PathBuf> {
    let found = tool(name);
    if found.is_none() {
        not_run(format!("requires {name}"));
    }
    found
}

/// Finds Node.js 20 or later, or reports NOT RUN.
pub fn require_node_js() -> Option<PathBuf> {
    const IS_NEW: &str = "process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)";
    let is_new = |node: &PathBuf| Command::new(node).args(["-e", IS_NEW]).output();
    let found = tool("node").filter(|node| is_new(node).is_ok_and(|ran| ran.status.success()));
    if found.is_none() {
        not_run("requires Node.js 20 or newer");
    }
    found
}

/// Links `programs` into `directory` and returns a `PATH` that starts with it, for a script that
/// runs them by name.
pub fn path_with(directory: &Path, programs: &[PathBuf]) -> anyhow::Result<OsString> {
    fs::create_dir_all(directory)?;
    for program in programs {
        let link = directory.join(program.file_name().context("a program's path should have a file name")?);
        if link.is_symlink() {
            fs::remove_file(&link)?;
        }
        symlink(program, link)?;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    Ok(env::join_paths([directory.to_owned()].into_iter().chain(env::split_paths(&path)))?)
}

/// Returns the `node_modules` directory installed by `.ci/run`, if it contains the package or scope
/// `name`. If this returns `None`, the test should report NOT RUN.
pub fn npm_packages(name: &str) -> Option<PathBuf> {
    installed("node_modules").filter(|packages| packages.join(name).is_dir())
}
