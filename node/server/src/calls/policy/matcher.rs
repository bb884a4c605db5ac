//! Evaluates the `when` conditions that select the calls a rule applies to.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};
use rollcall_proto::{api, names};
use sha2::{Digest, Sha256};

use super::lint;
use crate::calls::{Headers, InvalidField};

/// The attributes of a call that conditions can test.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallView<'a> {
    /// The caller's identity name, such as `token:ci`.
    pub(super) caller: &'a str,
    pub(super) address: Option<IpAddr>,
    pub(super) action: &'a str,
    pub(super) headers: &'a Headers,
    /// The affinity key, or the request ID if there is none.
    pub(super) key: &'a str,
}

/// The conditions of a rule, all of which must match.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct CallMatcher {
    callers: Vec<NamePattern>,
    actions: Vec<NamePattern>,
    networks: Vec<IpNet>,
    metadata: Vec<(String, NamePattern)>,
    share: Option<Share>,
}

impl CallMatcher {
    /// Compiles the conditions of the rule named `rule`.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub(super) fn read(when: &api::CallMatch, rule: &str) -> Result<Self, InvalidField> {
        let networks = when.addresses.iter().enumerate().map(|(at, text)| {
            let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
            network.map(without_mapping).map_err(|_| {
                let problem =
                    format!("`{text}` is neither an IP address nor a CIDR range such as 10.0.0.0/8");
                InvalidField::new(format!("addresses[{at}]"), problem)
            })
        });
        let metadata = when.metadata.iter().map(|(key, value)| {
            NamePattern::read(value, || format!("metadata.{key}"))
                .map(|pattern| (names::unescape(key).to_owned(), pattern))
        });
        if when.percent.is_none() && !when.percent_by.is_empty() {
            return Err(InvalidField::new("percent_by", "requires `percent`"));
        }
        Ok(Self {
            callers: patterns("callers", &when.callers)?,
            actions: patterns("actions", &when.actions)?,
            networks: networks.collect::<Result<_, _>>()?,
            metadata: metadata.collect::<Result<_, _>>()?,
            share: when.percent.map(|percent| Share::read(percent, &when.percent_by, rule)).transpose()?,
        })
    }

    /// Like [`Self::read`], for a `deny` rule, which must not fail open because of a typo. A policy
    /// cannot be checked against the tokens, so the case of their names is ignored.
    pub(super) fn read_denied(when: &api::CallMatch, rule: &str) -> Result<Self, InvalidField> {
        let mut matcher = Self::read(&lint::as_meant(when), rule)?;
        for caller in &mut matcher.callers {
            caller.ignores_case = caller.text.starts_with("token:");
        }
        Ok(matcher)
    }

    /// Returns whether `call` matches. If the call has several metadata names that differ only in
    /// case, one match is enough, so a caller cannot evade a rule by adding another spelling.
    pub(super) fn matches(&self, call: &CallView<'_>) -> bool {
        self.matches_with(call, Spellings::Any)
    }

    /// Like [`Self::matches`], but every spelling of a metadata name must match. Rules that grant
    /// access use this, because the device may read any of the spellings.
    pub(super) fn matches_strictly(&self, call: &CallView<'_>) -> bool {
        self.matches_with(call, Spellings::All)
    }

    fn matches_with(&self, call: &CallView<'_>, spellings: Spellings) -> bool {
        let has_metadata = |(name, pattern): &(String, NamePattern)| {
            spellings.test(call.headers, name, |value| pattern.matches(value)).unwrap_or(false)
        };
        self.matches_origin(call.caller, call.address, call.action)
            && self.metadata.iter().all(has_metadata)
            && self.share.as_ref().is_none_or(|share| share.has(call, spellings))
    }

    /// Like [`Self::matches`], for a call of which only the caller, address and action are known.
    /// Returns `false` if the rule has any other condition.
    pub(super) fn matches_by_origin(&self, caller: &str, address: Option<IpAddr>, action: &str) -> bool {
        self.metadata.is_empty() && self.share.is_none() && self.matches_origin(caller, address, action)
    }

    fn matches_origin(&self, caller: &str, address: Option<IpAddr>, action: &str) -> bool {
        let one_of = |patterns: &[NamePattern], name: &str| {
            patterns.is_empty() || patterns.iter().any(|pattern| pattern.matches(name))
        };
        let is_in_network = |address: IpAddr| self.networks.iter().any(|network| network.contains(&address));
        one_of(&self.callers, caller)
            && one_of(&self.actions, action)
            && (self.networks.is_empty()
                || address.is_some_and(|address| is_in_network(address.to_canonical())))
    }
}

/// How many spellings of a metadata name must pass a test.
///
/// Names are compared without regard to ASCII case, because HTTP headers arrive in lower case while
/// gRPC keeps the caller's spelling. A call can therefore carry several values for one name.
#[derive(Debug, Clone, Copy)]
enum Spellings {
    Any,
    All,
}

impl Spellings {
    /// Tests the values of `name`. Returns `None` if the call has none.
    fn test(self, headers: &Headers, name: &str, passes: impl Fn(&str) -> bool) -> Option<bool> {
        let values = headers.metadata().filter(|(key, _)| key.eq_ignore_ascii_case(name));
        values.map(|(_, value)| passes(value)).reduce(|one, other| match self {
            Self::Any => one || other,
            Self::All => one && other,
        })
    }
}

/// An exact name, or a prefix followed by `*`.
#[derive(Debug, Clone, PartialEq)]
struct NamePattern {
    text: String,
    is_prefix: bool,
    ignores_case: bool,
}

impl NamePattern {
    fn read(text: &str, field: impl FnOnce() -> String) -> Result<Self, InvalidField> {
        let (prefix, is_prefix) = text.strip_suffix('*').map_or((text, false), |prefix| (prefix, true));
        if prefix.contains('*') {
            let problem = format!("`{text}` has a `*` that is not at its end");
            return Err(InvalidField::new(field(), problem));
        }
        Ok(Self { text: names::unescape(prefix).to_owned(), is_prefix, ignores_case: false })
    }

    fn matches(&self, name: &str) -> bool {
        let name = if self.is_prefix { name.get(..self.text.len()) } else { Some(name) };
        name.is_some_and(|name| {
            if self.ignores_case { name.eq_ignore_ascii_case(&self.text) } else { name == self.text }
        })
    }
}

fn patterns(field: &str, texts: &[String]) -> Result<Vec<NamePattern>, InvalidField> {
    let read = |(at, text): (usize, &String)| {
        let place = || format!("{field}[{at}]");
        if text.is_empty() {
            return Err(InvalidField::new(place(), "is empty"));
        }
        NamePattern::read(text, place)
    };
    texts.iter().enumerate().map(read).collect()
}

/// A `percent` condition. Calls are selected by hashing a key, so all nodes always make the same
/// choice for the same key.
#[derive(Debug, Clone, PartialEq)]
struct Share {
    /// The fraction of keys to select, from 0 to 1.
    part: f64,
    /// The metadata name whose value is hashed. If empty or missing, the call's key is used.
    by: String,
    /// The rule's name, which salts the hash so that different rules select different calls.
    rule: String,
}

impl Share {
    fn read(percent: f64, by: &str, rule: &str) -> Result<Self, InvalidField> {
        if !(0.0..=100.0).contains(&percent) {
            return Err(InvalidField::new("percent", "must be between 0 and 100"));
        }
        Ok(Self { part: percent / 100.0, by: names::unescape(by).to_owned(), rule: rule.to_owned() })
    }

    fn has(&self, call: &CallView<'_>, spellings: Spellings) -> bool {
        if self.by.is_empty() {
            return self.has_key(call.key);
        }
        let by_metadata = spellings.test(call.headers, &self.by, |value| self.has_key(value));
        by_metadata.unwrap_or_else(|| self.has_key(call.key))
    }

    /// Returns whether `key` is selected. Raising the percentage never deselects a key.
    fn has_key(&self, key: &str) -> bool {
        let digest = Sha256::new().chain_update(&self.rule).chain_update([0]).chain_update(key).finalize();
        let place = digest.iter().take(4).fold(0, |number, byte| number << 8 | u32::from(*byte));
        f64::from(place) < self.part * 2f64.powi(32)
    }
}

/// Converts an IPv4-mapped network such as `::ffff:10.0.0.0/104` to IPv4. Callers' addresses are
/// converted in the same way.
fn without_mapping(network: IpNet) -> IpNet {
    let IpNet::V6(mapped) = network else { return network };
    let parts = mapped.addr().to_ipv4_mapped().zip(mapped.prefix_len().checked_sub(96));
    parts.and_then(|(address, prefix)| Ipv4Net::new(address, prefix).ok()).map_or(network, IpNet::V4)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matcher(when: api::CallMatch) -> CallMatcher {
        CallMatcher::read(&when, "canary").unwrap()
    }

    fn call<'a>(headers: &'a Headers, key: &'a str) -> CallView<'a> {
        CallView {
            caller: "token:shop",
            address: "::ffff:10.1.2.3".parse().ok(),
            action: "reboot",
            headers,
            key,
        }
    }

    #[test]
    fn larger_percentage_includes_keys_of_smaller_one() {
        let share = |percent| matcher(api::CallMatch { percent: Some(percent), ..Default::default() });
        let headers = Headers::default();
        let has = |percent, key: &str| share(percent).matches(&call(&headers, key));
        let keys: Vec<String> = (0..2_000).map(|number| number.to_string()).collect();
        let in_five: Vec<_> = keys.iter().filter(|key| has(5.0, key)).collect();
        assert!((60..140).contains(&in_five.len()), "{}", in_five.len());
        assert!(in_five.iter().all(|key| has(20.0, key) && has(100.0, key) && !has(0.0, key)));
        assert!(keys.iter().all(|key| has(100.0, key)));
    }

    #[test]
    fn percent_by_metadata_alone_determines_match() {
        let when = api::CallMatch { percent: Some(50.0), percent_by: "userId".into(), ..Default::default() };
        let by_user = matcher(when);
        let of = |user: &str| Headers::new(String::new(), [("userid".to_owned(), user.to_owned())].into());
        for user in 0..20 {
            let headers = of(&user.to_string());
            let first = by_user.matches(&call(&headers, "0"));
            assert!((1..20).all(|key| by_user.matches(&call(&headers, &key.to_string())) == first));
        }
    }

    #[test]
    fn duplicate_key_in_different_case_cannot_evade_percentage() {
        let when = api::CallMatch { percent: Some(50.0), percent_by: "user".into(), ..Default::default() };
        let by_user = matcher(when);
        let headers = |entries: &[(&str, u32)]| {
            let entries = entries.iter().map(|(name, user)| (name.to_string(), user.to_string()));
            Headers::new(String::new(), entries.collect())
        };
        let is_inside = |user: &u32| by_user.matches(&call(&headers(&[("user", *user)]), ""));
        let inside = (0..).find(is_inside).unwrap();
        let outside = (0..).find(|user| !is_inside(user)).unwrap();
        for entries in [[("user", inside), ("User", outside)], [("user", outside), ("User", inside)]] {
            let headers = headers(&entries);
            assert!(by_user.matches(&call(&headers, "")));
            assert!(!by_user.matches_strictly(&call(&headers, "")));
        }
    }

    #[test]
    fn only_a_deny_rule_matches_what_a_mistyped_name_meant() {
        let headers = Headers::default();
        for (caller, action) in [
            ("token:Shop", "reboot"),
            ("token:SH*", "reboot"),
            ("token:old, token: shop", "reboot"),
            ("token:shop", "wipe, reboot "),
        ] {
            let when = api::CallMatch {
                callers: vec![caller.into()],
                actions: vec![action.into()],
                ..Default::default()
            };
            let (deny, call) = (CallMatcher::read_denied(&when, "closed").unwrap(), call(&headers, ""));
            assert!(deny.matches(&call) && !matcher(when).matches(&call), "{caller} {action}");
            assert!(!deny.matches(&CallView { caller: "token:other", ..call }));
        }
        let confirmed = api::CallMatch { actions: vec![r"\wipe,reboot".into()], ..Default::default() };
        let deny = CallMatcher::read_denied(&confirmed, "closed").unwrap();
        let matches = |action| deny.matches(&CallView { action, ..call(&headers, "") });
        assert!(matches("wipe,reboot") && !matches("reboot"));
    }

    #[test]
    fn ipv4_mapped_network_matches_ipv4_callers() {
        for (network, matches) in
            [("::ffff:10.1.2.3", true), ("::ffff:10.0.0.0/104", true), ("::ffff:11.0.0.0/104", false)]
        {
            let rule = matcher(api::CallMatch { addresses: vec![network.into()], ..Default::default() });
            assert_eq!(rule.matches(&call(&Headers::default(), "")), matches, "{network}");
        }
    }
}
