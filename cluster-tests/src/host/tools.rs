//! Locates third-party tools that tests use.

use std::{env, path::PathBuf};

/// The directory in which `.ci/run` installs tools.
const INSTALLED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/ci");

/// Finds a binary in `PATH` or among the tools installed by `.ci/run`. If this returns `None`, the
/// test should report NOT RUN.
pub fn tool(name: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let installed = ["python/bin", "nginx/usr/sbin", "nats/usr/sbin", "openssh/usr/sbin"]
        .map(|folder| PathBuf::from(INSTALLED).join(folder));
    let folders = env::split_paths(&path).chain(installed);
    folders.map(|folder| folder.join(name)).find(|program| program.is_file())
}

/// Returns the `node_modules` directory installed by `.ci/run`, if it contains the package or scope
/// `name`. If this returns `None`, the test should report NOT RUN.
pub fn npm_packages(name: &str) -> Option<PathBuf> {
    let packages = PathBuf::from(INSTALLED).join("node_modules");
    packages.join(name).is_dir().then_some(packages)
}
