//! Reads the fuzzing corpora in `cluster-tests/fuzz/corpus`, which has one directory per target.
//!
//! Seeds have descriptive file names. All other files are inputs that the fuzzer found. Every run
//! of the smoke test replays both kinds.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::{Context, ensure};

/// Valid inputs, keyed by file name.
pub(crate) type Seeds = BTreeMap<String, Vec<u8>>;

/// Set this environment variable to rewrite the seed files after adding or changing seeds.
const REWRITE: &str = "UPDATE_GOLDEN";

fn directory(target: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "fuzz/corpus", target].iter().collect()
}

/// Returns all inputs in the corpus of `target`.
pub(crate) fn of(target: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    let directory = directory(target);
    let files = fs::read_dir(&directory)
        .with_context(|| format!("failed to read the corpus directory {}", directory.display()))?;
    files.map(|file| Ok(fs::read(file?.path())?)).collect()
}

/// Fails if the corpus of `target` lacks a file for one of `seeds`. The contents are not compared,
/// because an older version may have written them.
pub(crate) fn holds(target: &str, seeds: &Seeds) -> anyhow::Result<()> {
    let directory = directory(target);
    if std::env::var_os(REWRITE).is_some() {
        fs::create_dir_all(&directory)?;
        for (name, seed) in seeds {
            fs::write(directory.join(name), seed)?;
        }
    }
    let lacking: Vec<_> = seeds.keys().filter(|name| !directory.join(name).exists()).collect();
    ensure!(
        lacking.is_empty(),
        "corpus of {target} is missing {lacking:?}; run with {REWRITE}=1 to write the seeds"
    );
    Ok(())
}
