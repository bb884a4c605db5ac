//! Generates the ids of simulated devices.

use super::device_group::DeviceGroup;

/// Returns this machine's host name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The device ids of one process: a prefix followed by a number from 1 to `count`.
#[derive(Debug, Clone)]
pub struct DeviceIds {
    prefix: String,
    count: u64,
}

impl DeviceIds {
    /// Allocates an id for every device in `groups`.
    pub fn new(prefix: String, groups: &[DeviceGroup]) -> Self {
        Self { prefix, count: groups.iter().map(|group| u64::from(group.count)).sum() }
    }

    /// Returns the id of device `number`, counting from 1.
    pub fn id(&self, number: u64) -> String {
        format!("{}{number}", self.prefix)
    }

    /// Returns whether `id` is one of this process's devices.
    pub fn contains(&self, id: &str) -> bool {
        let number = id.strip_prefix(self.prefix.as_str()).and_then(|number| number.parse::<u64>().ok());
        // Compare with the canonical form, because `+1` and `01` also parse as numbers.
        number.is_some_and(|number| (1..=self.count).contains(&number) && self.id(number) == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_ids_with_same_prefix_do_not_match() {
        let group = |count: u32| toml::from_str(&format!("group = \"a\"\ncount = {count}")).unwrap();
        let ids = DeviceIds::new("bench-".to_owned(), &[group(9), group(3)]);
        assert_eq!((ids.id(1), ids.id(12)), ("bench-1".to_owned(), "bench-12".to_owned()));
        for number in 1..=12 {
            assert!(ids.contains(&ids.id(number)), "{number}");
        }
        for other in
            ["bench-0", "bench-13", "bench-01", "bench-+1", "bench-", "bench-other-1", "phone-1", "1"]
        {
            assert!(!ids.contains(other), "{other}");
        }
    }
}
