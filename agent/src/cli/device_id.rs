//! Expands the placeholders in a device id, which let a whole fleet share one configuration.

use std::{fs, path::Path};

use rollcall_proto::names::{self, Mistake};
use sha2::{Digest, Sha256};

use crate::platform;

/// Returns the value of a placeholder on the machine whose file system starts at the given path.
type Source = fn(&Path) -> Result<String, String>;

const PLACEHOLDERS: [(&str, Source); 3] =
    [("{serial}", serial), ("{machine_id}", machine_id), ("{hostname}", hostname)];

/// Checks `template`, and replaces each placeholder in it.
///
/// # Errors
/// Fails if the id is probably mistyped, or if this machine has no value for a placeholder.
pub(super) fn parse(template: &str) -> Result<String, String> {
    // An id is never a list, so it may contain commas.
    let sample =
        PLACEHOLDERS.iter().fold(template.replace([',', ';'], "x"), |id, (name, _)| id.replace(name, "x"));
    let id = names::unescape(template);
    match names::check(&sample) {
        // A misspelled placeholder would give all devices the same id.
        Err(Mistake::Placeholder) if id == template => Err(format!(
            "{} has a placeholder other than {{serial}}, {{machine_id}} and {{hostname}}{}",
            names::quoted(template),
            Mistake::Placeholder.advice()
        )),
        Err(mistake) if id == template => Err(mistake.explain(template)),
        _ => expand_below(Path::new("/"), id),
    }
}

fn expand_below(root: &Path, template: &str) -> Result<String, String> {
    let mut id = template.to_owned();
    for (placeholder, source) in PLACEHOLDERS {
        if template.contains(placeholder) {
            id = id.replace(placeholder, &source(root)?);
        }
    }
    Ok(id)
}

/// The board's serial number. Unlike the host name and the machine id, it differs between boards
/// that boot from copies of one SD card.
fn serial(root: &Path) -> Result<String, String> {
    let from_cpuinfo = || {
        let cpuinfo = read(root, "proc/cpuinfo")?;
        let mut fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(name, _)| name.trim() == "Serial").map(|(_, serial)| serial.trim().to_owned())
    };
    // Boards without a serial number report zeros.
    let is_set = |serial: &String| serial.chars().any(|digit| digit != '0');
    let serial = read(root, "sys/firmware/devicetree/base/serial-number").filter(is_set);
    serial.or_else(|| from_cpuinfo().filter(is_set)).ok_or_else(|| {
        "this machine has no serial number in its device tree or in /proc/cpuinfo; use {machine_id} or \
         {hostname} instead of {serial}"
            .to_owned()
    })
}

/// A hash of the machine id, because machine-id(5) forbids exposing the id itself.
fn machine_id(root: &Path) -> Result<String, String> {
    let id = platform::machine_id(root)?;
    let hash = Sha256::digest(format!("rollcall-agent:{id}"));
    Ok(hash.iter().take(8).map(|byte| format!("{byte:02x}")).collect())
}

fn hostname(_root: &Path) -> Result<String, String> {
    platform::hostname()
}

fn read(root: &Path, path: &str) -> Option<String> {
    let text = fs::read_to_string(root.join(path)).ok()?;
    // Strings in the device tree end with a NUL byte.
    Some(text.trim_end_matches('\0').trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand_with(files: &[(&str, &str)], template: &str) -> Result<String, String> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        expand_below(root.path(), template)
    }

    #[test]
    fn serial_comes_from_device_tree_or_cpuinfo() {
        let tree = ("sys/firmware/devicetree/base/serial-number", "10000000a1b2c3d4\0");
        let cpuinfo = ("proc/cpuinfo", "Hardware\t: BCM2835\nSerial\t\t: 00000000deadbeef\n");
        assert_eq!(expand_with(&[tree, cpuinfo], "pi-{serial}").unwrap(), "pi-10000000a1b2c3d4");
        assert_eq!(expand_with(&[cpuinfo], "pi-{serial}").unwrap(), "pi-00000000deadbeef");
        let zeros = ("proc/cpuinfo", "Serial\t\t: 0000000000000000\n");
        assert!(expand_with(&[zeros], "pi-{serial}").unwrap_err().contains("no serial number"));
    }

    /// A different hash would rename every device that uses the placeholder.
    #[test]
    fn machine_id_hash_is_stable() {
        let id = ("etc/machine-id", "0123456789abcdef0123456789abcdef\n");
        assert_eq!(expand_with(&[id], "{machine_id}").unwrap(), "c18d63c1c5437f52");
        assert!(expand_with(&[("etc/machine-id", "uninitialized\n")], "{machine_id}").is_err());
    }

    #[test]
    fn other_braces_are_part_of_the_id() {
        assert_eq!(parse("{6ba7b810}").unwrap(), "{6ba7b810}");
        assert_eq!(parse(r"\{a}-{b}!").unwrap(), "{a}-{b}!");
        assert_eq!(parse("iPhone14,2").unwrap(), "iPhone14,2");
    }
}
