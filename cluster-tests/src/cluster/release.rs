//! Extracts and builds the previous release, for compatibility tests.
//!
//! The results are cached in `target/released/COMMIT`. The build directory `target/released/target`
//! can be deleted without invalidating the cache.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, ensure};
use fs4::fs_std::FileExt;

use super::binaries::{Binaries, build_checkout, target_dir, workspace_root};

/// The commit of the previous release, 0.3.0.
const COMMIT: &str = "90824f08";

/// The sources and debug binaries of the previous release.
#[derive(Debug)]
pub struct Release {
    /// The root of the commit's source tree.
    pub sources: PathBuf,
    pub binaries: Binaries,
}

impl Release {
    /// Builds the release unless it is cached. A build takes minutes.
    pub fn build() -> anyhow::Result<Self> {
        let commit = run(git()?.args(["rev-parse", "--verify", &format!("{COMMIT}^{{commit}}")]))
            .with_context(|| format!("this clone has no commit {COMMIT}; fetch the full history"))?;
        let cache = target_dir()?.join("released");
        let directory = cache.join(&commit);
        let sources = directory.join("sources");
        let bin = directory.join("bin");
        fs::create_dir_all(&sources)?;

        // Several test processes may need the release at the same time.
        let lock = File::create(cache.join("lock"))?;
        lock.lock_exclusive()?;
        if !bin.exists() {
            extract(&commit, &sources)?;
            let [rollcall, agent] = build_checkout(&sources, cache.join("target"))?;
            let partial = directory.join("bin.partial");
            fs::create_dir_all(&partial)?;
            fs::copy(rollcall, partial.join("rollcall"))?;
            fs::copy(agent, partial.join("rollcall-agent"))?;
            fs::rename(partial, &bin)?;
        }
        let binaries = Binaries {
            rollcall: bin.join("rollcall"),
            agent: bin.join("rollcall-agent"),
            origin: format!("commit {COMMIT} (dev)"),
        };
        Ok(Self { sources, binaries })
    }
}

/// Extracts the files of `commit` with the current time as their modification time. With the
/// commit's time, Cargo would reuse the crates of another commit that has the same version number.
fn extract(commit: &str, sources: &Path) -> anyhow::Result<()> {
    let archive = sources.with_extension("tar");
    run(git()?.args(["archive", commit, "--output"]).arg(&archive))?;
    run(Command::new("tar").arg("-xmf").arg(&archive).arg("-C").arg(sources))?;
    Ok(fs::remove_file(archive)?)
}

fn git() -> anyhow::Result<Command> {
    let mut git = Command::new("git");
    git.current_dir(workspace_root()?);
    Ok(git)
}

/// Returns the trimmed output of a command that must succeed.
fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("failed to run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
