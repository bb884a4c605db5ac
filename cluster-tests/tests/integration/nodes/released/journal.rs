//! The file to which all callers append their results, one line per call. A line has the caller,
//! the device, the result and a detail, separated by tabs. The result is `ok` or a kind of failure.

use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
};

use anyhow::bail;

pub(super) const OK: &str = "ok";

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) caller: String,
    pub(super) device: String,
    pub(super) result: String,
    pub(super) detail: String,
}

#[derive(Clone)]
pub(super) struct Journal {
    pub(super) path: PathBuf,
}

impl Journal {
    pub(super) fn create(path: PathBuf) -> anyhow::Result<Self> {
        File::create(&path)?;
        Ok(Self { path })
    }

    pub(super) fn record(
        &self,
        caller: &str,
        device: &str,
        result: &str,
        detail: &str,
    ) -> anyhow::Result<()> {
        // A single write keeps the lines of different processes apart.
        let line = format!("{caller}\t{device}\t{result}\t{detail:?}\n");
        Ok(File::options().append(true).open(&self.path)?.write_all(line.as_bytes())?)
    }

    /// Returns the complete lines after the byte offset `position`, and advances it past them.
    pub(super) fn read(&self, position: &mut usize) -> anyhow::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for line in fs::read_to_string(&self.path)?[*position..].split_inclusive('\n') {
            let Some(fields) = line.strip_suffix('\n') else { break };
            let fields: Vec<_> = fields.split('\t').map(str::to_owned).collect();
            let Ok([caller, device, result, detail]) = <[String; 4]>::try_from(fields) else {
                bail!("invalid line in {}: {line}", self.path.display());
            };
            entries.push(Entry { caller, device, result, detail });
            *position += line.len();
        }
        Ok(entries)
    }
}
