//! Predicts whether a node would start with the given settings, and finds mistakes in its
//! certificates and access rules. It reads the configured files but modifies nothing.

use std::{
    net::{IpAddr, TcpListener},
    path::Path,
    time::SystemTime,
};

use rollcall_registry::storage::identity;

use crate::{
    config::Settings,
    limits::EXPIRES_SOON,
    security::{self, Certificates},
    webhook::WebhookTargets,
};

/// Human-readable findings about the next start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NextStart {
    /// Errors that would prevent the start, and definite misconfigurations.
    pub problems: Vec<String>,
    /// Probable mistakes, and certificates that expire within [`EXPIRES_SOON`].
    pub warnings: Vec<String>,
}

impl NextStart {
    /// Checks the certificates, access rules, webhook secrets, data directory and listen addresses.
    pub fn inspect(settings: &Settings, now: SystemTime) -> Self {
        let certificates = Certificates::load(settings);
        let listeners = certificates.as_ref().ok().and_then(|loaded| loaded.services.clone());
        let access = security::access(settings, listeners);
        let mut found = Self::default();
        match &certificates {
            Ok(certificates) => {
                found
                    .problems
                    .extend(settings.security.peers.iter().flat_map(security::lint::peer_certificate));
                found.warnings.extend(security::lint::server_certificate(certificates, settings));
                for (listener, end) in certificates.ends() {
                    found.note_expiry(&format!("a certificate or CA of the `{listener}` listener"), end, now);
                }
            }
            Err(error) => found.problems.push(error.to_string()),
        }
        found.problems.extend(access.err().map(|error| error.to_string()));
        found.problems.extend(WebhookTargets::load(&settings.webhooks).err().map(|error| error.to_string()));
        // A real start reaches these checks only if the earlier ones pass.
        if found.problems.is_empty() {
            found.problems.extend(directory(settings).into_iter().chain(addresses(settings)));
        }
        found
    }

    /// Records a problem if `what` has expired, or a warning if it expires soon.
    fn note_expiry(&mut self, what: &str, end: SystemTime, now: SystemTime) {
        match ends_soon(end, now) {
            Some(Expiry::Ended) => {
                self.problems.push(format!("{what} has expired: renew it, or TLS handshakes will fail"))
            }
            Some(Expiry::In(days)) => self.warnings.push(format!("{what} expires in {days} days")),
            None => {}
        }
    }
}

/// An imminent or past expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// Already expired.
    Ended,
    /// Expires in this many whole days.
    In(u64),
}

/// Classifies the expiry time `end`. Returns `None` if it is more than [`EXPIRES_SOON`] away.
pub fn ends_soon(end: SystemTime, now: SystemTime) -> Option<Expiry> {
    match end.duration_since(now) {
        Err(_) => Some(Expiry::Ended),
        Ok(left) if left <= EXPIRES_SOON => Some(Expiry::In(left.as_secs() / 86_400)),
        Ok(_) => None,
    }
}

/// Returns a warning if the access rules in `file` are overridden by different `stored` rules.
pub fn without_effect(file: &Path, stored: &str) -> Option<String> {
    let written = rollcall_transport::read_text(file).unwrap_or_default();
    let differs = !stored.is_empty() && written.trim() != stored.trim();
    let what = "has no effect, apart from `revoked`: it is overridden by different access rules stored in the cluster";
    differs.then(|| format!("the `access` file {} {what}", file.display()))
}

/// Returns the error message for a node that has no cluster to bootstrap or join.
pub(crate) fn no_cluster_message(data_dir: &str) -> String {
    format!(
        "{data_dir} belongs to no cluster yet, and none is configured: use --join HOST:PORT,... to join an \
         existing cluster, add --bootstrap-expect COUNT to create one with several nodes, or use \
         --bootstrap-expect 1 to create a single-node cluster"
    )
}

/// Returns the reason that this node cannot start from its data directory, if any.
fn directory(settings: &Settings) -> Option<String> {
    let data_dir = settings.data_dir.display();
    if settings.data_dir.exists() && !settings.data_dir.is_dir() {
        return Some(format!("{data_dir} is not a directory"));
    }
    let known = identity::peek(&settings.data_dir);
    if let Some(known) = known.as_ref().filter(|known| known.name != settings.name) {
        return Some(format!(
            "the data directory {data_dir} belongs to node {}, but this node is named {}: \
             change `name` or `data_dir`",
            known.name, settings.name
        ));
    }
    let is_member = known.is_some_and(|known| !known.cluster_id.is_empty() && !known.removed);
    let has_no_cluster = !is_member && settings.join.is_empty() && settings.bootstrap_expect == 0;
    has_no_cluster.then(|| no_cluster_message(&data_dir.to_string()))
}

/// Returns an error for each listener whose IP address cannot be bound on this machine.
fn addresses(settings: &Settings) -> Vec<String> {
    let listen = &settings.listen;
    let all = [
        ("api_addr", listen.api),
        ("device_addr", listen.device),
        ("peer_addr", listen.peer),
        ("http_addr", listen.http),
    ];
    let all = all.into_iter().chain(listen.sekiro.map(|address| ("sekiro_addr", address)));
    let all = all.chain(listen.mqtt.map(|address| ("mqtt_addr", address)));
    // Bind port 0, because a running node may be using the configured port.
    let problem = |ip: IpAddr| TcpListener::bind((ip, 0)).err();
    all.filter_map(|(key, address)| Some(format!("{key} = `{address}`: {}", problem(address.ip())?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::{Environment, Layers, SettingFlags, table, table::Setting};

    fn inspect(given: &[(&'static Setting, &str)]) -> NextStart {
        let given = given.iter().map(|(setting, value)| (*setting, value.to_string())).collect();
        let environment = Environment { hostname: "n1".to_owned(), ..Environment::default() };
        let layers = Layers::gather(&SettingFlags { config: None, given }, &environment).unwrap();
        NextStart::inspect(&Settings::from_layers(&layers).unwrap(), SystemTime::now())
    }

    #[test]
    fn settings_that_would_fail_startup_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().display().to_string();
        let base = [(&table::INSECURE, "true"), (&table::DATA_DIR, path.as_str())];
        let with = |more: &[(&'static Setting, &str)]| inspect(&[&base[..], more].concat());
        assert_eq!(with(&[(&table::BOOTSTRAP_EXPECT, "1")]), NextStart::default());
        assert!(with(&[]).problems[0].contains("belongs to no cluster yet"));
        let elsewhere = [(&table::BOOTSTRAP_EXPECT, "1"), (&table::API_ADDR, "192.0.2.1:7400")];
        assert!(with(&elsewhere).problems[0].starts_with("api_addr = `192.0.2.1:7400`: "));
        let absent = with(&[(&table::ACCESS, "/absent")]);
        assert_eq!(absent.problems.len(), 1, "{absent:?}");
    }

    #[test]
    fn expiry_within_two_weeks_is_reported() {
        let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
        assert_eq!(ends_soon(now + 15 * day, now), None);
        assert_eq!(ends_soon(now + 13 * day, now), Some(Expiry::In(13)));
        assert_eq!(ends_soon(now - day, now), Some(Expiry::Ended));
    }
}
