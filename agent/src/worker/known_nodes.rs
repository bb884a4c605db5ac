//! Stores the addresses that nodes have advertised next to the device key, so that a device still finds its
//! cluster after a restart if the configured servers are gone.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use crate::core::{Servers, url};

/// Returns the URLs of `servers`, and of the nodes that the device with this `key` has stored.
pub(crate) fn with_stored(servers: &[String], key: Option<&Path>) -> Vec<String> {
    let mut all = Servers::new(servers.iter().filter_map(|server| url(server)).collect());
    if let Some(key) = key {
        all.learn(KnownNodes::load(key, all.configured()).nodes());
    }
    [all.configured(), all.learned()].concat()
}

/// The contents of the file.
pub(super) struct KnownNodes {
    path: PathBuf,
    /// The configured servers, sorted. A device that is given other ones starts afresh.
    servers: Vec<String>,
    nodes: Vec<String>,
}

impl KnownNodes {
    /// Loads the file beside `key`. One that is missing or damaged lists no nodes.
    pub(super) fn load(key: &Path, servers: &[String]) -> Self {
        let path = key.with_extension("servers");
        let mut servers = servers.to_vec();
        servers.sort_unstable();
        let stored = fs::read(&path).ok().and_then(|text| serde_json::from_slice::<Value>(&text).ok());
        let stored = stored.filter(|stored| stored["servers"] == json!(servers));
        let nodes = stored.and_then(|stored| serde_json::from_value(stored["nodes"].clone()).ok());
        Self { path, servers, nodes: nodes.unwrap_or_default() }
    }

    pub(super) fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// Writes the file in the background, if the nodes have changed.
    pub(super) fn store(&mut self, nodes: &[String]) {
        if nodes.len() == self.nodes.len() && nodes.iter().all(|node| self.nodes.contains(node)) {
            return;
        }
        self.nodes = nodes.to_vec();
        let (path, text) =
            (self.path.clone(), json!({ "servers": self.servers, "nodes": nodes }).to_string());
        tokio::task::spawn_blocking(move || {
            let new = path.with_extension("servers.new");
            let written = fs::write(&new, text)
                .and_then(|()| fs::OpenOptions::new().write(true).open(&new)?.sync_all());
            if let Err(error) = written.and_then(|()| fs::rename(&new, &path)) {
                tracing::warn!(%error, path = %path.display(), "failed to store the addresses of the nodes");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_nodes_follow_the_configured_servers() {
        let directory = tempfile::tempdir().unwrap();
        let stored = json!({ "servers": ["https://n1:7401"], "nodes": ["https://n2:7401"] });
        fs::write(directory.path().join("key.servers"), stored.to_string()).unwrap();
        let all = |server: &str| with_stored(&[server.to_owned()], Some(&directory.path().join("key")));
        assert_eq!(all("https://n1:7401/"), ["https://n1:7401", "https://n2:7401"]);
        assert_eq!(all("https://other:7401"), ["https://other:7401"]);
    }
}
