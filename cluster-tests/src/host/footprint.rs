//! Measures the memory and open files of processes, and the size of directories.

use std::{fs, path::Path};

use anyhow::Context;

/// The Linux page size on Rollcall's target platforms.
const PAGE_BYTES: u64 = 4096;

/// Returns the resident set size of a process.
pub fn resident_bytes(pid: u32) -> anyhow::Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/statm"))
        .with_context(|| format!("failed to read the memory usage of process {pid}"))?;
    let pages: u64 = text.split_whitespace().nth(1).context("statm has no resident set size")?.parse()?;
    Ok(pages * PAGE_BYTES)
}

/// Returns the peak resident set size of a process.
pub fn most_resident_bytes(pid: u32) -> anyhow::Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/status"))
        .with_context(|| format!("failed to read the status of process {pid}"))?;
    let peak = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes =
        peak.and_then(|peak| peak.split_whitespace().next()).context("process status has no VmHWM value")?;
    Ok(kilobytes.parse::<u64>()? * 1024)
}

/// Returns the number of open file descriptors of a process, including sockets.
pub fn open_files(pid: u32) -> anyhow::Result<u64> {
    let open = fs::read_dir(format!("/proc/{pid}/fd"))
        .with_context(|| format!("failed to list the open files of process {pid}"))?;
    Ok(open.count() as u64)
}

/// Returns the total size of the files in `directory`, recursively.
pub fn directory_bytes(directory: &Path) -> anyhow::Result<u64> {
    let mut bytes = 0;
    for item in fs::read_dir(directory)? {
        let item = item?;
        // A log file may be purged during the scan.
        let Ok(metadata) = item.metadata() else { continue };
        bytes += if metadata.is_dir() { directory_bytes(&item.path())? } else { metadata.len() };
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measures_memory_and_open_files_of_current_process() -> anyhow::Result<()> {
        let pid = std::process::id();
        assert!(resident_bytes(pid)? > 1 << 20 && most_resident_bytes(pid)? > 1 << 20);
        let before = open_files(pid)?;
        assert!(before >= 3);
        assert!(resident_bytes(u32::MAX).is_err() && open_files(u32::MAX).is_err());
        Ok(())
    }
}
