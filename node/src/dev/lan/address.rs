//! Chooses this machine's address on the local network.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, ensure};
use if_addrs::Interface;

use crate::dev::terminal::Terminal;

/// Name prefixes of the interfaces of container engines, hypervisors and VPNs.
const VIRTUAL: [&str; 13] = [
    "br-", "bridge", "cni", "docker", "flannel", "incus", "lx", "podman", "tap", "vbox", "virbr", "vmnet",
    "zt",
];

/// Name prefixes of Ethernet and Wi-Fi interfaces. They come first, because VPNs can have any name.
const PREFERRED: [&str; 3] = ["en", "eth", "wl"];

/// Validates the `given` address. Without one, returns the first private address of a physical
/// interface, so that a server with only a public address is not exposed by accident.
pub(in crate::dev) fn choose(given: Option<Ipv4Addr>, terminal: &Terminal) -> anyhow::Result<Ipv4Addr> {
    let interfaces = if_addrs::get_if_addrs().context("cannot list the network interfaces")?;
    let found: Vec<_> = interfaces
        .iter()
        .filter_map(|interface| match interface.ip() {
            IpAddr::V4(address) if !address.is_loopback() => Some((address, interface)),
            _ => None,
        })
        .collect();
    ensure!(!found.is_empty(), "--lan: this machine is not connected to an IPv4 network");
    let listed: Vec<_> = found.iter().map(|(address, it)| format!("{address} ({})", it.name)).collect();
    let listed = listed.join(", ");
    if let Some(given) = given {
        let is_own = found.iter().any(|(address, _)| *address == given);
        ensure!(is_own, "--lan: {given} is not a network address of this machine, which has {listed}");
        return Ok(given);
    }
    let chosen = found
        .iter()
        .filter(|(address, interface)| address.is_private() && is_physical(interface))
        .min_by_key(|(_, interface)| !PREFERRED.iter().any(|prefix| interface.name.starts_with(prefix)));
    let (chosen, _) = chosen.with_context(|| {
        format!(
            "--lan: found no private network among {listed}. To serve one of these without TLS, use \
             --lan ADDRESS. For a server on the internet, use `rollcall setup server`"
        )
    })?;
    if found.len() > 1 {
        terminal.print_line(format!("using {chosen}; --lan ADDRESS chooses among {listed}"));
    }
    Ok(*chosen)
}

fn is_physical(interface: &Interface) -> bool {
    let is_virtual = VIRTUAL.iter().any(|prefix| interface.name.starts_with(prefix));
    interface.is_oper_up() && !interface.is_p2p() && !is_virtual
}
