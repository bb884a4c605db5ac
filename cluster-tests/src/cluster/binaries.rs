//! Builds the binaries under test, once per test process.

use std::{
    ffi::OsString,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, bail, ensure};
use rollcall_registry::faults::FILE_VARIABLE;
use serde_json::Value;
use tokio::sync::OnceCell;

/// Paths of the binaries under test.
#[derive(Debug, Clone)]
pub struct Binaries {
    /// The gateway node.
    pub rollcall: PathBuf,
    /// The device agent.
    pub agent: PathBuf,
    /// Describes the build: commit (with `+` for uncommitted changes), profile and features.
    pub origin: String,
}

/// Names a directory with prebuilt `rollcall` and `rollcall-agent` binaries to test instead of
/// building them.
const DIRECTORY_VARIABLE: &str = "ROLLCALL_BINARIES";

/// Cargo flags and name of the allocator. With the `jemalloc` feature, benchmarks measure the
/// allocator of the shipped binaries.
const ALLOCATOR: (&[&str], &str) = if cfg!(feature = "jemalloc") {
    (&["--features", "rollcall-node/jemalloc"], "jemalloc")
} else {
    (&[], "the system's allocator")
};

/// Disables LTO for the fault injection build, which is not benchmarked and would otherwise take
/// minutes.
const FAST_BUILD_ENV: &[(&str, &str)] =
    &[("CARGO_PROFILE_DIST_LTO", "off"), ("CARGO_PROFILE_DIST_CODEGEN_UNITS", "16")];

/// Disables linting, debug information and incremental compilation when building a released commit.
const OLD_RELEASE_ENV: &[(&str, &str)] =
    &[("RUSTC_WORKSPACE_WRAPPER", ""), ("CARGO_PROFILE_DEV_DEBUG", "0"), ("CARGO_INCREMENTAL", "0")];

/// Builds the binaries with this test's profile on first use, and prints a description of the
/// build.
pub async fn binaries() -> anyhow::Result<&'static Binaries> {
    static BUILT: OnceCell<Binaries> = OnceCell::const_new();
    BUILT.get_or_try_init(|| async { tokio::task::spawn_blocking(build).await? }).await
}

/// Like [`binaries`], but with fault injection, which development builds already include. Other
/// profiles build into a separate target directory, so that the result is not mistaken for the
/// shipped binary.
pub async fn binaries_with_faults() -> anyhow::Result<&'static Binaries> {
    static BUILT: OnceCell<Binaries> = OnceCell::const_new();
    let ordinary = binaries().await?;
    let build = async || tokio::task::spawn_blocking(|| build_with_faults(ordinary)).await?;
    BUILT.get_or_try_init(build).await
}

/// Builds the node with the shipped profile and features, and returns its path. This takes minutes.
pub fn shipped_node() -> anyhow::Result<PathBuf> {
    let target = TargetDir { profile: "dist".to_owned(), ..TargetDir::of_this_test()? };
    let what =
        ["--package", "rollcall-node", "--package", "rollcall-agent", "--features", "rollcall-node/jemalloc"];
    executable(&cargo_build(&what, &target)?, "rollcall")
}

/// Builds the binaries of another checkout in `target_dir`. This takes minutes.
pub(super) fn build_checkout(sources: &Path, target_dir: PathBuf) -> anyhow::Result<[PathBuf; 2]> {
    let target = TargetDir { target_dir, profile: "dev".to_owned(), variables: OLD_RELEASE_ENV };
    let manifest = sources.join("Cargo.toml").display().to_string();
    let what = [
        "--locked",
        "--manifest-path",
        &manifest,
        "--package",
        "rollcall-node",
        "--package",
        "rollcall-agent",
    ];
    let messages = cargo_build(&what, &target)?;
    Ok([executable(&messages, "rollcall")?, executable(&messages, "rollcall-agent")?])
}

/// Returns the target directory in which this binary was built.
pub(super) fn target_dir() -> anyhow::Result<PathBuf> {
    Ok(TargetDir::of_this_test()?.target_dir)
}

/// Returns whether the binary at `program` contains `text`.
pub fn contains(program: &Path, text: &str) -> anyhow::Result<bool> {
    let found =
        Command::new("grep").args(["-qaF", text]).arg(program).status().context("failed to run grep")?;
    ensure!(matches!(found.code(), Some(0 | 1)), "grep {text} {}: {found}", program.display());
    Ok(found.success())
}

/// Describes this binary's commit, profile and allocator, for in-process benchmarks.
pub fn build_under_test() -> anyhow::Result<String> {
    let (profile, commit) = (TargetDir::of_this_test()?.profile, commit(workspace_root()?));
    Ok(format!("built from commit {commit}, profile {profile}, {}", ALLOCATOR.1))
}

fn build() -> anyhow::Result<Binaries> {
    if let Some(directory) = std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from) {
        let [rollcall, agent] = ["rollcall", "rollcall-agent"].map(|name| directory.join(name));
        ensure!(
            rollcall.is_file() && agent.is_file(),
            "{DIRECTORY_VARIABLE}: {} must contain rollcall and rollcall-agent",
            directory.display()
        );
        let built = Binaries { rollcall, agent, origin: DIRECTORY_VARIABLE.to_owned() };
        built.print();
        return Ok(built);
    }
    let target = TargetDir::of_this_test()?;
    let messages = cargo_build(
        &[&["--package", "rollcall-node", "--package", "rollcall-agent"], ALLOCATOR.0].concat(),
        &target,
    )?;
    let built = Binaries {
        rollcall: executable(&messages, "rollcall")?,
        agent: executable(&messages, "rollcall-agent")?,
        origin: format!("commit {} ({}), {}", commit(workspace_root()?), target.profile, ALLOCATOR.1),
    };
    built.print();
    Ok(built)
}

fn build_with_faults(ordinary: &Binaries) -> anyhow::Result<Binaries> {
    if contains(&ordinary.rollcall, FILE_VARIABLE)? {
        return Ok(ordinary.clone());
    }
    let mut target = TargetDir::of_this_test()?;
    target.target_dir.push("fault-injection");
    target.variables = FAST_BUILD_ENV;
    let messages = cargo_build(
        &[&["--package", "rollcall-node", "--features", "fault-injection"], ALLOCATOR.0].concat(),
        &target,
    )?;
    let built = Binaries {
        rollcall: executable(&messages, "rollcall")?,
        agent: ordinary.agent.clone(),
        origin: format!("commit {} ({}), with fault-injection", commit(workspace_root()?), target.profile),
    };
    built.print();
    Ok(built)
}

impl Binaries {
    /// Prints the build description. It applies to the whole run, so it bypasses libtest's per-test
    /// output capture.
    fn print(&self) {
        let line = format!("testing {} from {}\n", self.rollcall.display(), self.origin);
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

/// Runs `cargo build` and returns its JSON messages.
fn cargo_build(what: &[&str], target: &TargetDir) -> anyhow::Result<String> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    forget_outer_cargo(&mut command);
    let output = command
        .current_dir(workspace_root()?)
        .args(["build", "--message-format=json-render-diagnostics", "--profile", &target.profile])
        .args(what)
        .arg("--bins")
        .envs(target.variables.iter().copied())
        .arg("--target-dir")
        .arg(&target.target_dir)
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run cargo")?;
    ensure!(output.status.success(), "failed to build the binaries under test");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Removes the outer cargo's variables from a command's environment. Otherwise build scripts that
/// read them, such as ring's, rerun here and in the next outer build, and all their dependents are
/// rebuilt.
fn forget_outer_cargo(command: &mut Command) {
    const PACKAGE_VARIABLE_PREFIXES: [&str; 5] =
        ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_NAME", "CARGO_PRIMARY_PACKAGE"];
    for (name, _) in std::env::vars_os() {
        if PACKAGE_VARIABLE_PREFIXES.iter().any(|of| name.to_string_lossy().starts_with(of)) {
            command.env_remove(name);
        }
    }
}

/// Build settings derived from this binary's path: `<target dir>/<profile dir>/deps/<test>`, or
/// without `deps` for a binary target.
struct TargetDir {
    target_dir: PathBuf,
    profile: String,
    /// Environment variables that override the profile.
    variables: &'static [(&'static str, &'static str)],
}

impl TargetDir {
    fn of_this_test() -> anyhow::Result<Self> {
        let program = std::env::current_exe()?;
        let mut directories = program.ancestors().skip(1).skip_while(|directory| directory.ends_with("deps"));
        let directory = directories.next().context("this test was not built by cargo")?;
        let target_dir = directory.parent().context("this test was not built by cargo")?.to_owned();
        let name = directory.file_name().unwrap_or_default().to_string_lossy();
        let profile = if name == "debug" { "dev".into() } else { name.into_owned() };
        Ok(Self { target_dir, profile, variables: &[] })
    }
}

pub(super) fn workspace_root() -> anyhow::Result<&'static Path> {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the crate directory has no parent")
}

/// Finds the path of the binary `name` in cargo's JSON messages.
fn executable(messages: &str, name: &str) -> anyhow::Result<PathBuf> {
    let found = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == name)
        .find_map(|message| message["executable"].as_str().map(PathBuf::from));
    match found {
        Some(path) => Ok(path),
        None => bail!("cargo built no binary named {name}"),
    }
}

/// Returns the commit under test, followed by `+` if there are uncommitted changes.
fn commit(root: &Path) -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").current_dir(root).args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let Some(head) = git(&["rev-parse", "--short", "HEAD"]) else { return "unknown".into() };
    let changed = git(&["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty());
    if changed { format!("{head}+") } else { head }
}
