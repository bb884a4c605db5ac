//! The orders of a device list, which nodes and the CLI share.

use std::net::{IpAddr, SocketAddr};

use prost_types::Timestamp;
use rollcall_proto::api::DeviceOrder;

use crate::natural_order;

/// The values by which a device can be sorted, apart from its holder.
pub struct Columns<'a> {
    pub device_id: &'a str,
    pub health: i32,
    pub last_seen_time: Option<Timestamp>,
    pub remote_addr: &'a str,
}

/// Returns a string whose byte order is `order`. It ends with the device's ID, so it is unique.
pub fn key(order: DeviceOrder, device: &Columns<'_>, holder: impl FnOnce() -> Option<String>) -> String {
    let prefix = match order {
        DeviceOrder::Unspecified => return device.device_id.to_owned(),
        DeviceOrder::Natural => return natural_order::key(device.device_id),
        DeviceOrder::Health => format!("{:03}", device.health),
        DeviceOrder::LastSeen => format!("{:012}", device.last_seen_time.map_or(0, |time| time.seconds)),
        DeviceOrder::Node => holder().unwrap_or_default(),
        DeviceOrder::Address => match device.remote_addr.parse::<SocketAddr>().map(|address| address.ip()) {
            Ok(IpAddr::V4(address)) => format!("{:032x}", address.to_ipv6_mapped().to_bits()),
            Ok(IpAddr::V6(address)) => format!("{:032x}", address.to_bits()),
            Err(_) => String::new(),
        },
    };
    format!("{prefix}\0{}", natural_order::key(device.device_id))
}
