//! Selection of the next server to dial.
//!
//! Servers are tried in rounds. A round starts with any addresses that a node recommended, then the
//! last server that accepted a session, then the other configured and learned addresses. A server
//! that is refusing connections comes last.

use std::collections::VecDeque;

use crate::limits;

/// The configured servers, and those learned from the addresses that nodes advertise.
#[derive(Debug)]
pub(crate) struct Servers {
    own: Vec<String>,
    learned: Vec<String>,
    last_good: Option<String>,
    avoided: Option<String>,
    silent: Option<String>,
    /// The servers not yet tried in this round.
    round: VecDeque<String>,
    rounds: u32,
}

impl Servers {
    /// Creates the list. The first round keeps the order of `own`; shuffle it to spread devices
    /// over servers.
    pub(crate) fn new(own: Vec<String>) -> Self {
        Self {
            own,
            learned: Vec::new(),
            last_good: None,
            avoided: None,
            silent: None,
            round: VecDeque::new(),
            rounds: 0,
        }
    }

    pub(crate) fn configured(&self) -> &[String] {
        &self.own
    }

    pub(crate) fn learned(&self) -> &[String] {
        &self.learned
    }

    pub(crate) fn len(&self) -> usize {
        self.own.len() + self.learned.len()
    }

    /// Returns the next server to dial.
    pub(crate) fn next(&mut self, random: f64) -> String {
        if self.round.is_empty() {
            self.fill(random);
        }
        self.round.pop_front().unwrap_or_default()
    }

    /// Records that `server` accepted a session. It is dialled first after a connection loss,
    /// because it may still hold the session.
    pub(crate) fn good(&mut self, server: &str) {
        self.last_good = Some(server.to_owned());
        self.avoided = None;
        self.silent = None;
        self.round.clear();
    }

    /// Records a heartbeat timeout on `server`. Its position in the dial order does not change,
    /// because only the network path may have failed.
    pub(crate) fn fell_silent(&mut self, server: &str) {
        self.silent = Some(server.to_owned());
    }

    /// Returns whether this dial of `server` should get a short timeout: it may be down, and there
    /// are alternatives. Later dials get the usual timeout, because the link may merely be slow.
    pub(crate) fn take_doubt(&mut self, server: &str) -> bool {
        self.silent.take_if(|silent| silent == server).is_some() && self.len() > 1
    }

    /// Moves `server`, which is not accepting connections, to the end of the next round.
    pub(crate) fn avoid(&mut self, server: &str) {
        self.avoided = Some(server.to_owned());
        self.round.clear();
    }

    /// Starts a round with the addresses that a node recommended, best first.
    pub(crate) fn prefer(&mut self, addrs: &[String], random: f64) {
        if addrs.is_empty() {
            return;
        }
        self.fill(random);
        for addr in addrs
            .iter()
            .take(limits::LEARNED_SERVERS)
            .rev()
            .filter_map(|addr| self.url(addr))
            .collect::<Vec<_>>()
        {
            self.round.retain(|server| *server != addr);
            self.round.push_front(addr);
        }
    }

    /// Replaces the learned addresses with those that a node advertised.
    pub(crate) fn learn(&mut self, addrs: &[String]) {
        let known = |addr: &String| !self.own.contains(addr);
        self.learned = addrs
            .iter()
            .filter_map(|addr| self.url(addr))
            .filter(known)
            .take(limits::LEARNED_SERVERS)
            .collect();
    }

    /// Converts an advertised address to a URL. The scheme is always that of the configured
    /// servers, so a node cannot downgrade the agent to plaintext.
    fn url(&self, addr: &str) -> Option<String> {
        let secure = self.own.first().is_some_and(|server| server.starts_with(SECURE));
        let rest = addr.trim().trim_start_matches(PLAIN).trim_start_matches(SECURE);
        url(&format!("{}{rest}", if secure { SECURE } else { PLAIN }))
    }

    /// Starts a new round, with the last good server first and the avoided server last. After the
    /// first round, the remaining servers start at a random offset, so that a failed node's devices
    /// do not all move to the same node.
    fn fill(&mut self, random: f64) {
        let mut all: Vec<String> = self.own.iter().chain(&self.learned).cloned().collect();
        if self.rounds > 0 && !all.is_empty() {
            let start = (random.clamp(0.0, 0.999_999) * all.len() as f64) as usize;
            all.rotate_left(start);
        }
        self.rounds = self.rounds.saturating_add(1);
        let rank = |server: &String| match server {
            _ if Some(server) == self.avoided.as_ref() => 2,
            _ if Some(server) == self.last_good.as_ref() => 0,
            _ => 1,
        };
        all.sort_by_key(rank);
        self.round = all.into();
    }
}

const PLAIN: &str = "http://";
const SECURE: &str = "https://";

/// Normalizes `addr` to a URL, defaulting to `http://`. Returns `None` if it is not a valid
/// `HOST:PORT`.
pub(crate) fn url(addr: &str) -> Option<String> {
    let addr = addr.trim().trim_end_matches('/');
    let (scheme, rest) = match addr.strip_prefix(SECURE) {
        Some(rest) => (SECURE, rest),
        None => (PLAIN, addr.strip_prefix(PLAIN).unwrap_or(addr)),
    };
    let (host, port) = rest.rsplit_once(':')?;
    let plain = !host.is_empty() && !host.contains(['/', '@', '?', '#', ' ']);
    (plain && port.parse::<u16>().is_ok_and(|port| port != 0)).then(|| format!("{scheme}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Servers {
        Servers::new(["http://a:1", "http://b:1", "http://c:1"].map(String::from).to_vec())
    }

    fn take(servers: &mut Servers, count: usize) -> String {
        (0..count).map(|_| servers.next(0.7)[7..8].to_owned()).collect()
    }

    #[test]
    fn first_round_is_ordered_and_later_rounds_start_randomly() {
        let mut servers = three();
        assert_eq!(take(&mut servers, 6), "abccab");
    }

    #[test]
    fn last_good_server_is_first_and_avoided_server_last() {
        let mut servers = three();
        servers.good("http://b:1");
        assert_eq!(take(&mut servers, 3), "bac");
        servers.avoid("http://b:1");
        assert_eq!(take(&mut servers, 3), "cab");
    }

    #[test]
    fn silent_server_is_suspect_once_unless_any_server_succeeds() {
        let mut servers = three();
        servers.good("http://b:1");
        servers.fell_silent("http://b:1");
        assert_eq!(take(&mut servers, 1), "b");
        assert!(!servers.take_doubt("http://a:1") && servers.take_doubt("http://b:1"));
        assert!(!servers.take_doubt("http://b:1"));
        servers.fell_silent("http://b:1");
        servers.good("http://a:1");
        assert!(!servers.take_doubt("http://b:1"));
        let mut alone = Servers::new(vec!["http://a:1".to_owned()]);
        alone.fell_silent("http://a:1");
        assert!(!alone.take_doubt("http://a:1"));
    }

    #[test]
    fn preferred_addresses_are_tried_first_once() {
        let mut servers = three();
        servers.good("http://b:1");
        servers.prefer(&["x:9".into(), "http://c:1".into(), "no url".into()], 0.0);
        assert_eq!(take(&mut servers, 4), "xcba");
        assert!(!take(&mut servers, 3).contains('x'));
    }

    #[test]
    fn advertised_addresses_use_configured_scheme() {
        let mut servers = Servers::new(vec!["https://a:1".to_owned()]);
        servers.learn(&["b:1".into(), "http://c:1".into()]);
        servers.prefer(&["http://d:1".into()], 0.0);
        let all: Vec<String> = (0..4).map(|_| servers.next(0.0)).collect();
        assert_eq!(all, ["https://d:1", "https://a:1", "https://b:1", "https://c:1"]);
    }

    #[test]
    fn learned_addresses_extend_list_and_replace_previous_ones() {
        let mut servers = three();
        servers.learn(&["d:1".into(), "a:1".into()]);
        assert_eq!(servers.len(), 4);
        servers.learn(&[]);
        assert_eq!(servers.len(), 3);
    }

    #[test]
    fn url_accepts_only_scheme_host_and_port() {
        assert_eq!(url("h:7401").as_deref(), Some("http://h:7401"));
        assert_eq!(url("https://h:7401").as_deref(), Some("https://h:7401"));
        assert_eq!(url(" http://[::1]:7401/ ").as_deref(), Some("http://[::1]:7401"));
        for bad in ["", "h", "h:", "h:0", "h:99999", "ftp://h:1", "http://u@h:1", "http://h:1/path", ":1"] {
            assert_eq!(url(bad), None, "{bad:?}");
        }
    }
}
