//! Expands the placeholders in a device id, which let a whole fleet share one configuration.

use std::{fs, path::Path};

use sha2::{Digest, Sha256};

use crate::platform;

/// Returns the value of a placeholder on the machine whose file system starts at the given path.
type Source = fn(&Path) -> Result<String, String>;

const PLACEHOLDERS: [(&str, Source); 3] =
    [("{serial}", serial), ("{machine_id}", machine_id), ("{hostname}", hostname)];

/// Replaces each placeholder in `template`. Other braces are part of the id.
///
/// # Errors
/// Fails if this machine has no value for a placeholder.
pub(super) fn expand(template: &str) -> Result<String, String> {
    expand_below(Path::new("/"), template)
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

/// Rejects a misspelled placeholder, which would give all devices the same id. Flags and variables
/// are not checked, because ids with braces have always been valid there.
pub(super) fn check_placeholders(template: &str) -> Result<(), String> {
    let rest = PLACEHOLDERS.iter().fold(template.to_owned(), |rest, (name, _)| rest.replace(name, ""));
    if rest.contains(['{', '}']) {
        return Err(format!(
            "{template:?} has a placeholder other than {{serial}}, {{machine_id}} and {{hostname}}"
        ));
    }
    Ok(())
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
        assert_eq!(expand_with(&[], "{6ba7b810}").unwrap(), "{6ba7b810}");
    }
}
