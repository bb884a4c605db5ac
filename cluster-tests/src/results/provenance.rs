//! Records the build, machine and command that produced a set of results.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, ensure};

use crate::{Binaries, cluster::binaries::profile};

/// Prefixes of the provenance lines that every results section starts with.
pub(crate) const ORIGIN: [&str; 7] = [
    "- commit: ",
    "- tree: ",
    "- profile: ",
    "- binary: ",
    "- binary with faults: ",
    "- machine: ",
    "- command: ",
];
/// The value shown if no fault injection binary was used.
const NONE: &str = "none was run";

/// The build, machine and command of a measurement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    /// The full commit hash.
    pub commit: String,
    /// Whether the working tree had no uncommitted changes.
    pub clean: bool,
    /// The cargo profile.
    pub profile: String,
    /// The SHA-256 of the `rollcall` binary.
    pub binary: String,
    /// The SHA-256 of the fault injection binary, if any scenario needed it.
    pub binary_with_faults: Option<String>,
    /// CPU count, memory size and kernel version.
    pub machine: String,
    /// The command line.
    pub command: String,
    /// The first seed. Each further run of a scenario increments it.
    pub seed: u64,
}

impl Provenance {
    /// Collects the provenance of the current process.
    pub fn collect(binaries: &Binaries, with_faults: Option<&Binaries>, seed: u64) -> anyhow::Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let changes = command_output("git", &["status", "--porcelain", "--", ":!bench/results.md"], root)?;
        let hash = |binaries: &Binaries| {
            let printed = command_output("sha256sum", &["-b", &binaries.rollcall.to_string_lossy()], root)?;
            printed.split_whitespace().next().map(str::to_owned).context("sha256sum printed no hash")
        };
        let (program, profile) = (std::env::current_exe()?, profile()?);
        let program = program.file_name().unwrap_or_default().to_string_lossy();
        let package = if program == "bench" { "rollcall-bench" } else { "rollcall-cluster-tests" };
        let arguments: Vec<_> = std::env::args().skip(1).collect();
        Ok(Self {
            commit: command_output("git", &["rev-parse", "HEAD"], root)?,
            clean: changes.is_empty(),
            profile: profile.clone(),
            binary: hash(binaries)?,
            binary_with_faults: with_faults.map(hash).transpose()?,
            machine: machine()?,
            command: format!(
                "cargo run --profile {profile}{} -p {package} --bin {program} -- {}",
                if cfg!(feature = "jemalloc") { " --features jemalloc" } else { "" },
                arguments.join(" ")
            ),
            seed,
        })
    }

    /// Renders the lines listed in `ORIGIN`.
    pub fn lines(&self) -> String {
        let tree = if self.clean { "clean" } else { "DIRTY: these results include uncommitted changes" };
        let facts = [
            self.commit.clone(),
            tree.to_owned(),
            self.profile.clone(),
            format!("sha256 {}", self.binary),
            self.binary_with_faults.as_ref().map_or_else(|| NONE.to_owned(), |hash| format!("sha256 {hash}")),
            self.machine.clone(),
            format!("`{}`", self.command),
        ];
        ORIGIN.iter().zip(facts).map(|(fact, value)| format!("{fact}{value}\n")).collect()
    }
}

/// Checks that a section states its provenance and comes from a release build of a clean tree.
pub fn check_origin(text: &str) -> anyhow::Result<()> {
    check_facts(text, &ORIGIN)?;
    let has_line = |line: &str| text.lines().any(|other| other == line);
    ensure!(has_line("- tree: clean"), "results are not from a clean working tree");
    ensure!(
        has_line("- profile: release") || has_line("- profile: dist"),
        "results are not from a release build"
    );
    let is_hash = |line: &&str| {
        let hash = line.split_once(": sha256 ").map(|(_, hash)| hash);
        hash.is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    for binary in ["- binary: ", "- binary with faults: "] {
        let line = text.lines().find(|line| line.starts_with(binary)).unwrap_or_default();
        ensure!(is_hash(&line) || line == format!("- binary with faults: {NONE}"), "{binary:?} has no hash");
    }
    Ok(())
}

/// Checks that `text` has a line with a non-empty value for each prefix in `facts`.
pub(crate) fn check_facts(text: &str, facts: &[&str]) -> anyhow::Result<()> {
    for fact in facts {
        let value = text.lines().find_map(|line| line.strip_prefix(fact));
        ensure!(value.is_some_and(|value| !value.trim().is_empty()), "section has no value for {fact:?}");
    }
    Ok(())
}

fn command_output(program: &str, arguments: &[&str], directory: &Path) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).current_dir(directory).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} {arguments:?}: {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn machine() -> anyhow::Result<String> {
    let processors = std::thread::available_parallelism()?;
    let memory = fs::read_to_string("/proc/meminfo")?;
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:")).unwrap_or_default();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    Ok(format!("{processors} processors, {} of memory, Linux {}", total.trim(), kernel.trim()))
}

#[cfg(test)]
pub(crate) mod testing {
    use super::Provenance;

    /// Returns a provenance that passes `check_origin`.
    pub(crate) fn provenance() -> Provenance {
        Provenance {
            commit: "0123456789".into(),
            clean: true,
            profile: "release".into(),
            binary: "ab".repeat(32),
            binary_with_faults: Some("cd".repeat(32)),
            machine: "2 processors".into(),
            command: "torture --minutes 1".into(),
            seed: 7,
        }
    }
}
