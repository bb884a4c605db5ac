//! The configuration of simulated devices, from flags or from a `[[devices]]` entry of a load file.

use clap::Args;
use rollcall_server::{
    calls::validate,
    limits::{MAX_PAYLOAD_BYTES, NAME_BYTES},
};
use serde::Deserialize;

use super::{
    distribution::{Sizes, Times},
    limits::{DEVICES, DEVICES_OF_CONNECTION},
};

/// The heading of these flags in `--help`.
pub const HEADING: &str = "Simulated devices";
/// The default minimum number of connections per group, so that every node of a small cluster gets
/// at least one.
const MIN_CONNECTIONS: u32 = 8;
/// The default number of concurrent calls per device.
const CAPACITY: u32 = 8;

/// A set of identical simulated devices in one group.
#[derive(Debug, Clone, PartialEq, Args, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceGroup {
    #[arg(skip)]
    pub group: String,
    /// The devices' namespace. If a load file omits it, the value of `--namespace` is used.
    #[arg(skip)]
    #[serde(default)]
    pub namespace: String,
    /// The actions that the devices offer. If empty, they offer the actions that the test calls.
    #[arg(skip)]
    #[serde(default)]
    pub actions: Vec<String>,
    /// Number of simulated devices that join the group and reply to its calls
    #[arg(long = "devices", value_name = "COUNT", default_value_t = 0, hide_default_value = true, help_heading = HEADING)]
    pub count: u32,
    /// Time a device takes per call, such as 20ms, 10ms..50ms, exp:20ms or p50=10ms,p99=200ms
    /// [default: no delay]
    #[arg(long, value_name = "TIMES", requires = "count", help_heading = HEADING)]
    pub service_time: Option<Times>,
    /// Size of the replies, such as 4KiB, 1KiB..64KiB, exp:4KiB or p50=1KiB,p99=1MiB [default: echo
    /// the payload]
    #[arg(long, value_name = "SIZES", requires = "count", help_heading = HEADING)]
    pub reply_size: Option<Sizes>,
    /// Percentage of calls that the devices fail
    #[arg(long, value_name = "PERCENT", default_value_t = 0.0, hide_default_value = true, requires = "count", help_heading = HEADING)]
    #[serde(default)]
    pub fail_percent: f64,
    /// Time a connection stays up before its devices disconnect, such as exp:10m [default: never
    /// disconnect]
    #[arg(long, value_name = "TIMES", requires = "count", help_heading = HEADING)]
    pub online: Option<Times>,
    /// Time the devices stay disconnected [default: reconnect immediately]
    #[arg(long, value_name = "TIMES", requires = "online", help_heading = HEADING)]
    pub offline: Option<Times>,
    /// Percentage of disconnects that are a silent network loss instead of a clean detach
    #[arg(long, value_name = "PERCENT", default_value_t = 0.0, hide_default_value = true, requires = "online", help_heading = HEADING)]
    #[serde(default)]
    pub network_loss_percent: f64,
    /// Maximum concurrent calls per device
    #[arg(long, value_name = "CALLS", default_value_t = CAPACITY, requires = "count", help_heading = HEADING)]
    #[serde(default = "capacity")]
    pub capacity: u32,
    /// Number of connections that the devices share; set it to --devices for one each [default: 8,
    /// or one per 500 devices if that is more]
    #[arg(long = "device-connections", value_name = "COUNT", requires = "count", help_heading = HEADING)]
    pub connections: Option<u32>,
}

fn capacity() -> u32 {
    CAPACITY
}

impl DeviceGroup {
    /// Validates the configuration against the limits of nodes and agents.
    ///
    /// # Errors
    /// Describes the first invalid field.
    pub fn check(&self) -> Result<(), String> {
        let Self { count, capacity, fail_percent, network_loss_percent, connections, .. } = self;
        for name in self.actions.iter().chain([&self.group, &self.namespace]) {
            if name.is_empty() || name.len() > NAME_BYTES {
                return Err(format!("name `{name}` must be 1 to {NAME_BYTES} bytes long"));
            }
        }
        validate::literal("group", &self.group, || false).map_err(|invalid| invalid.to_string())?;
        if !(1..=DEVICES).contains(count) {
            return Err(format!("cannot simulate {count} devices: the count must be 1 to {DEVICES}"));
        }
        if !(1..=rollcall_agent::limits::CAPACITY).contains(capacity) {
            return Err(format!(
                "capacity must be 1 to {}, got {capacity}",
                rollcall_agent::limits::CAPACITY
            ));
        }
        let reply = self.reply_size.as_ref().map_or(0, Sizes::largest);
        if reply > MAX_PAYLOAD_BYTES {
            return Err(format!("a reply of {reply} bytes exceeds the limit of {MAX_PAYLOAD_BYTES}"));
        }
        for percent in [fail_percent, network_loss_percent] {
            if !(0.0..=100.0).contains(percent) {
                return Err(format!("a percentage must be 0 to 100, got {percent}"));
            }
        }
        if connections.is_some_and(|connections| connections == 0 || connections > *count) {
            return Err(format!("{count} devices can use 1 to {count} connections"));
        }
        if self.offline.is_some() && self.online.is_none() {
            return Err("`offline` has no effect without `online`".to_owned());
        }
        if *network_loss_percent > 0.0 && self.online.is_none() {
            return Err("`network_loss_percent` has no effect without `online`".to_owned());
        }
        Ok(())
    }

    /// Returns each device flag and whether it differs from its default.
    pub fn flags(&self) -> [(&'static str, bool); 8] {
        [
            ("--service-time", self.service_time.is_some()),
            ("--reply-size", self.reply_size.is_some()),
            ("--fail-percent", self.fail_percent != 0.0),
            ("--online", self.online.is_some()),
            ("--offline", self.offline.is_some()),
            ("--network-loss-percent", self.network_loss_percent != 0.0),
            ("--capacity", self.capacity != CAPACITY),
            ("--device-connections", self.connections.is_some()),
        ]
    }

    /// Returns the number of connections that the devices share.
    pub fn connections(&self) -> u32 {
        let default_count = MIN_CONNECTIONS.max(self.count.div_ceil(DEVICES_OF_CONNECTION)).min(self.count);
        self.connections.unwrap_or(default_count)
    }

    /// Returns the number of devices on each connection.
    pub fn shares(&self) -> impl Iterator<Item = u32> {
        let (count, connections) = (self.count, self.connections().max(1));
        (0..connections).map(move |number| count / connections + u32::from(number < count % connections))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(count: u32, connections: Option<u32>) -> DeviceGroup {
        let file = format!("group = \"a\"\nnamespace = \"shop\"\ncount = {count}");
        DeviceGroup { connections, ..toml::from_str(&file).unwrap() }
    }

    #[test]
    fn devices_are_spread_evenly_over_connections() {
        let shares = |count, connections| devices(count, connections).shares().collect::<Vec<_>>();
        assert_eq!(shares(3, None), [1, 1, 1]);
        assert_eq!(shares(10, None), [2, 2, 1, 1, 1, 1, 1, 1]);
        assert_eq!(shares(10, Some(3)), [4, 3, 3]);
        assert_eq!(shares(10_001, None).len(), 21);
        assert_eq!(shares(10_001, None).iter().sum::<u32>(), 10_001);
        assert_eq!(shares(5, Some(5)), [1; 5]);
    }

    #[test]
    fn invalid_device_groups_are_rejected() {
        let usual = devices(5, None);
        assert_eq!(usual.check(), Ok(()));
        for (group, expected) in [
            (DeviceGroup { count: 0, ..usual.clone() }, "cannot simulate 0 devices"),
            (DeviceGroup { capacity: 0, ..usual.clone() }, "capacity must be 1 to"),
            (DeviceGroup { fail_percent: 101.0, ..usual.clone() }, "a percentage must be 0 to 100, got 101"),
            (
                DeviceGroup { reply_size: "1TiB".parse().ok(), ..usual.clone() },
                "a reply of 1099511627776 bytes",
            ),
            (DeviceGroup { connections: Some(6), ..usual.clone() }, "5 devices can use 1 to 5 connections"),
            (
                DeviceGroup { offline: "1s".parse().ok(), ..usual.clone() },
                "`offline` has no effect without `online`",
            ),
            (
                DeviceGroup { network_loss_percent: -1.0, ..usual.clone() },
                "a percentage must be 0 to 100, got -1",
            ),
            (
                DeviceGroup { network_loss_percent: 5.0, ..usual.clone() },
                "`network_loss_percent` has no effect without `online`",
            ),
            (DeviceGroup { group: String::new(), ..usual }, "name `` must be"),
        ] {
            let error = group.check().expect_err(expected);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
