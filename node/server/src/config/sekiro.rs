//! Settings for the Sekiro-compatible listener. Its address is declared in `listeners`.

use std::collections::HashMap;

use ipnet::IpNet;
use rollcall_proto::names;
use rollcall_router::limits::CAPACITY;

use super::{BadValue, ConfigError, Layers, security, table, table::settings, value};

settings! {
    Advanced SEKIRO_PLAIN_TEXT = "sekiro_plain_text", "true|false", Text("false"),
        "Accept plaintext clients on `sekiro_addr` even if TLS is configured. Needed for Sekiro's own \
         clients, which do not support TLS",
        "Plaintext traffic can be read and modified in transit";

    Advanced SEKIRO_CONFINES_ANYONE = "sekiro_confines_anyone", "true|false", Text("true"),
        "If `sekiro_addr` is set, the member `anyone` of the access rules applies only on that listener. With \
         `false`, it applies on all listeners, except in a role named `sekiro`",
        "A role for Sekiro's scripts must not open the API and device listeners";

    Advanced SEKIRO_CAPACITY = "sekiro_capacity", "COUNT,GROUP=COUNT,...", Text("15"),
        "Concurrent calls per device on `sekiro_addr`, optionally followed by overrides for groups, such \
         as `15,frida=1`. A device with capacity 1 receives no other message during a call; use this for \
         Frida scripts, which lose messages that arrive together",
        "Matches the number of threads in Sekiro's Java client";

    Advanced SEKIRO_TRUSTED_PROXIES = "sekiro_trusted_proxies", "NETWORK,...", Text(""),
        "Like `device_trusted_proxies`, but for `sekiro_addr`",
        "Sekiro clients usually connect directly";
}

/// The configuration of the Sekiro-compatible listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SekiroSettings {
    /// Whether plaintext clients are accepted even though TLS is configured.
    pub plain_text: bool,
    /// Whether the member `anyone` applies only on this listener, if it is enabled.
    pub confines_anyone: bool,
    pub capacity: GroupCapacity,
    /// The networks of the trusted proxies.
    pub proxies: Vec<IpNet>,
}

/// The number of concurrent calls per device: a default, and overrides by group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupCapacity {
    default: u32,
    groups: HashMap<String, u32>,
}

impl SekiroSettings {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        Ok(Self {
            plain_text: layers.parsed(&table::SEKIRO_PLAIN_TEXT, value::truth)?,
            confines_anyone: layers.parsed(&table::SEKIRO_CONFINES_ANYONE, value::truth)?,
            capacity: layers.parsed(&table::SEKIRO_CAPACITY, GroupCapacity::parse)?,
            proxies: layers.parsed(&table::SEKIRO_TRUSTED_PROXIES, security::networks)?,
        })
    }
}

impl GroupCapacity {
    /// Returns the capacity of a device in `group`.
    pub fn of(&self, group: &str) -> u32 {
        self.groups.get(group).copied().unwrap_or(self.default)
    }

    fn parse(text: &str) -> Result<Self, BadValue> {
        const ALLOWED: &str = "1 to 65536, then GROUP=COUNT for some groups, separated by commas";
        let count = |text: &str| {
            let count = text.trim().parse().ok().filter(|count| (1..=CAPACITY).contains(count));
            count.ok_or_else(|| BadValue::new(format!("`{text}` is not a valid capacity"), ALLOWED))
        };
        let (default, rest) = text.split_once(',').unwrap_or((text, ""));
        let mut capacity = Self { default: count(default)?, groups: HashMap::new() };
        for item in rest.split(',').filter(|item| !item.trim().is_empty()) {
            let (group, number) = item
                .rsplit_once('=')
                .ok_or_else(|| BadValue::new(format!("`{item}` is not of the form GROUP=COUNT"), ALLOWED))?;
            let group = group.trim();
            let name =
                names::exact(group).map_err(|mistake| BadValue::new(mistake.explain(group), ALLOWED))?;
            if capacity.groups.insert(name.to_owned(), count(number)?).is_some() {
                return Err(BadValue::new(format!("`{group}` is listed twice"), ALLOWED));
            }
        }
        Ok(capacity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_capacity_overrides_default() {
        let capacity = GroupCapacity::parse("15, frida=1,a=b=2").unwrap();
        assert_eq!(["phones", "frida", "a=b"].map(|group| capacity.of(group)), [15, 1, 2]);
        for wrong in ["", "0", "frida=1", "15,frida", "15,frida=0", "65537", "1,a=1,a=2", "1,a*=2", "1,=2"] {
            assert!(GroupCapacity::parse(wrong).is_err(), "{wrong}");
        }
    }
}
