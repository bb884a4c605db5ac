//! A virtual network for injecting packet loss, partitions and low bandwidth.
//!
//! Each node runs in a network namespace connected to one bridge. The test process, with its
//! callers and devices, is also on the bridge. This requires root, `ip` and `iptables`; without
//! them the tests report NOT RUN.

use std::{
    fs::File,
    net::Ipv4Addr,
    process::{Command, Output},
    sync::atomic::{AtomicU32, Ordering},
};

use anyhow::{Context, bail, ensure};

use crate::{
    cluster::slot::try_lock,
    host::{reaper, tools},
    limits,
};

/// A bridge and its namespaces, removed on drop or process exit.
#[derive(Debug)]
pub struct Network {
    number: u8,
    prefix: String,
    hosts: Vec<Host>,
    _claim: File,
}

/// A namespace with an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The name listed by `ip netns`.
    pub namespace: String,
    /// The address on the bridge.
    pub address: Ipv4Addr,
    /// The interface at the bridge's end of the host's link.
    bridge_port: String,
}

/// Selects packets to drop until [`Network::heal`] is called.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Loss {
    /// All packets from the first address to the second.
    OneWay(Ipv4Addr, Ipv4Addr),
    /// All packets to and from this TCP port of a host, except packets from
    /// [`Network::bypass_address`].
    Port(Ipv4Addr, u16),
    /// Each packet that enters a host, with this probability.
    Random(Ipv4Addr, f64),
    /// All packets to and from a host that exceed this many bytes, as with a wrong MTU.
    Large(Ipv4Addr, u16),
    /// All packets from the first host to the second that exceed this many bytes.
    LargeOneWay(Ipv4Addr, Ipv4Addr, u16),
}

impl Network {
    /// Creates a bridge without hosts. Returns `None` if that is not permitted.
    pub fn open() -> anyhow::Result<Option<Self>> {
        let permitted = run("iptables", &["--version"]).is_ok() && run("ip", &["netns", "list"]).is_ok();
        if !permitted || !rustix::process::geteuid().is_root() {
            return Ok(None);
        }
        for number in limits::NETWORKS {
            let Some(claim) = try_lock(&format!("network-{number}"))? else { continue };
            // A deleted namespace lingers briefly, so avoid reusing names.
            static OPENED: AtomicU32 = AtomicU32::new(0);
            let opened = OPENED.fetch_add(1, Ordering::Relaxed) % 1_000;
            let prefix = format!("r{}x{opened}", std::process::id());
            let network = Self { number, prefix, hosts: Vec::new(), _claim: claim };
            return Ok(network.raise_bridge().is_ok().then_some(network));
        }
        bail!("all networks in {:?} are in use", limits::NETWORKS)
    }

    fn raise_bridge(&self) -> anyhow::Result<()> {
        let bridge = self.bridge();
        reaper::unlink(&bridge);
        run("ip", &["link", "add", "name", &bridge, "type", "bridge"])?;
        for address in [self.gateway(), self.bypass_address()] {
            run("ip", &["address", "add", &format!("{address}/24"), "dev", &bridge])?;
        }
        run("ip", &["link", "set", &bridge, "up"])
    }

    fn bridge(&self) -> String {
        format!("{}b", self.prefix)
    }

    /// Returns the test process's address on the bridge.
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, self.number, 1)
    }

    /// Returns a second address of the test process, which is exempt from [`Loss::Port`].
    pub fn bypass_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, self.number, 2)
    }

    /// Returns the address of the host with the zero-based index `number`, which need not exist
    /// yet.
    pub(crate) fn address_of(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, self.number, 11 + number)
    }

    /// Adds a namespace with its own address, on the bridge.
    pub fn add_host(&mut self) -> anyhow::Result<Host> {
        let number = u8::try_from(self.hosts.len())?;
        let (namespace, outside) = (format!("{}n{number}", self.prefix), format!("{}v{number}", self.prefix));
        let address = self.address_of(number);
        let host = Host { namespace: namespace.clone(), address, bridge_port: outside.clone() };
        reaper::forget_namespace(&namespace);
        // Register the host first, so that a partial setup is cleaned up too.
        self.hosts.push(host.clone());
        run("ip", &["netns", "add", &namespace])?;
        run("ip", &["link", "add", &outside, "type", "veth", "peer", "name", "eth0", "netns", &namespace])?;
        run("ip", &["link", "set", &outside, "master", &self.bridge(), "up"])?;
        let inside = |arguments: &[&str]| run("ip", &[&["-n", namespace.as_str()], arguments].concat());
        inside(&["address", "add", &format!("{address}/24"), "dev", "eth0"])?;
        inside(&["link", "set", "eth0", "up"])?;
        inside(&["link", "set", "lo", "up"])?;
        Ok(host)
    }

    /// Starts dropping the packets selected by `loss`.
    pub fn lose(&self, loss: Loss) -> anyhow::Result<()> {
        match loss {
            Loss::OneWay(from, to) if to == self.gateway() => {
                self.rule(from, &["OUTPUT", "-d", &to.to_string()])
            }
            Loss::OneWay(from, to) => self.rule(to, &["INPUT", "-s", &from.to_string()]),
            Loss::Port(host, port) => {
                let (port, bypass_address) = (port.to_string(), self.bypass_address().to_string());
                self.rule(host, &["INPUT", "!", "-s", &bypass_address, "-p", "tcp", "--dport", &port])?;
                self.rule(host, &["OUTPUT", "!", "-d", &bypass_address, "-p", "tcp", "--sport", &port])
            }
            Loss::Random(host, probability) => {
                let probability = format!("{probability:.4}");
                let every = ["INPUT", "-m", "statistic", "--mode", "random", "--probability", &probability];
                self.rule(host, &every)
            }
            Loss::LargeOneWay(from, to, bytes) => self.rule(
                to,
                &["INPUT", "-s", &from.to_string(), "-m", "length", "!", "--length", &format!(":{bytes}")],
            ),
            Loss::Large(host, bytes) => {
                let allowed = format!(":{bytes}");
                let large = |chain| self.rule(host, &[chain, "-m", "length", "!", "--length", &allowed]);
                large("INPUT").and_then(|()| large("OUTPUT"))
            }
        }
    }

    /// Sets the MTU of all hosts, for new connections. They then send each TCP segment as a separate
    /// packet, as on a physical network.
    pub fn set_mtu(&self, bytes: u16) -> anyhow::Result<()> {
        let mtu = bytes.to_string();
        self.hosts.iter().try_for_each(|host| {
            run("ip", &["link", "set", &host.bridge_port, "mtu", &mtu])?;
            run("ip", &["-n", &host.namespace, "link", "set", "eth0", "mtu", &mtu, "gso_max_segs", "1"])
        })
    }

    /// Limits all traffic of a host to this rate in each direction, with a queue of `queue_bytes`. The limit
    /// replaces an earlier one, and lasts as long as the network.
    ///
    /// # Errors
    /// Fails if the kernel lacks the `tbf` queueing discipline.
    pub fn limit_rate(&self, at: Ipv4Addr, bits_per_second: u32, queue_bytes: u32) -> anyhow::Result<()> {
        let (host, rate) = (self.host(at)?, format!("{bits_per_second}bit"));
        let limit = ["root", "tbf", "rate", &rate, "burst", "1600", "limit", &queue_bytes.to_string()];
        run("tc", &[&["qdisc", "replace", "dev", &host.bridge_port], &limit[..]].concat())?;
        run("tc", &[&["-n", &host.namespace, "qdisc", "replace", "dev", "eth0"], &limit[..]].concat())
    }

    /// Partitions the hosts in `one` from those in `other`, in both directions.
    pub fn part(&self, one: &[Ipv4Addr], other: &[Ipv4Addr]) -> anyhow::Result<()> {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            self.lose(Loss::OneWay(a, b))?;
            self.lose(Loss::OneWay(b, a))?;
        }
        Ok(())
    }

    /// Returns the number of inbound packets dropped at a host since the last `heal`.
    pub fn dropped(&self, at: Ipv4Addr) -> anyhow::Result<u64> {
        let listed = within(&self.host(at)?.namespace, &["-nvxL", "INPUT"])?;
        // The columns are packets, bytes, target and match criteria.
        let rules = listed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let drops = rules.filter(|rule| rule.get(2) == Some(&"DROP"));
        drops
            .map(|rule| rule[0].parse::<u64>().with_context(|| format!("invalid packet count in {rule:?}")))
            .sum()
    }

    /// Removes all packet loss rules.
    pub fn heal(&self) -> anyhow::Result<()> {
        self.hosts.iter().try_for_each(|host| within(&host.namespace, &["-F"]).map(drop))
    }

    /// Returns the host with this address.
    pub fn host(&self, at: Ipv4Addr) -> anyhow::Result<&Host> {
        let host = self.hosts.iter().find(|host| host.address == at);
        host.with_context(|| format!("{at} is not a host in this network"))
    }

    fn rule(&self, at: Ipv4Addr, what: &[&str]) -> anyhow::Result<()> {
        within(&self.host(at)?.namespace, &[&["-A"], what, &["-j", "DROP"]].concat()).map(drop)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for host in &self.hosts {
            let _ = run("ip", &["netns", "delete", &host.namespace]);
        }
        let _ = run("ip", &["link", "delete", &self.bridge()]);
    }
}

fn within(namespace: &str, arguments: &[&str]) -> anyhow::Result<String> {
    run_for_output("ip", &[&["netns", "exec", namespace, "iptables", "-w"], arguments].concat())
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    run_for_output(program, arguments).map(drop)
}

/// Runs a command and returns its standard output.
fn run_for_output(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let ran = Command::new(program).env("PATH", tools::search_path()).args(arguments).output();
    let Output { status, stdout, stderr } = ran.with_context(|| format!("cannot run {program}"))?;
    let error_output = String::from_utf8_lossy(&stderr);
    ensure!(status.success(), "{program} {arguments:?}: {status}: {error_output}");
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}
