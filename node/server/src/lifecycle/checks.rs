//! Startup checks for likely operational problems. They only log warnings.

use std::{os::unix::fs::PermissionsExt, path::PathBuf, time::SystemTime};

use futures::future::join_all;
use rollcall_registry::{Registrar, Registry, clock::wall_clock};
use rollcall_transport::Connector;

use crate::{
    config::{AccessSource, Settings},
    health::{examine, peers},
    limits::{FSYNC_SLOW, MAX_CLOCK_SKEW, MIN_OPEN_FILES, NAME_SLOW},
};

const OTHERS_READ: u32 = 0o006;
const OTHERS_WRITE: u32 = 0o002;

/// Warns if the open file limit is too low for a gateway.
pub(super) fn warn_of_file_limit() {
    // `None` means unlimited.
    let Some(limit) = examine::open_files().limit else { return };
    if limit < MIN_OPEN_FILES {
        tracing::warn!(
            limit,
            wanted = MIN_OPEN_FILES,
            "the limit on open files is low, and each device connection needs one; raise it with \
             ulimit -n, or LimitNOFILE= in systemd"
        );
    }
}

/// Warns if fsync is slow, since every registry change waits for one.
pub(super) async fn warn_of_slow_disk(data_dir: PathBuf) {
    match examine::disk(data_dir).await {
        Ok(disk) if disk.fsync > FSYNC_SLOW => tracing::warn!(
            fsync_ms = disk.fsync.as_secs_f64() * 1e3,
            "fsync is slow on the data directory, and every device attach waits for it on a majority of \
             the nodes; use a faster disk"
        ),
        Ok(_) => {}
        Err(error) => tracing::debug!(%error, "failed to measure the disk of the data directory"),
    }
}

/// Warns about `join` addresses that resolve slowly or not at all. Every new connection to a peer
/// performs a lookup.
pub(super) async fn warn_of_names(join: Vec<String>) {
    for found in examine::names(join).await {
        if let Some(error) = found.error {
            tracing::warn!(name = found.name, error, "failed to resolve an address in `join`");
        } else if found.took > NAME_SLOW {
            tracing::warn!(
                name = found.name,
                took_ms = found.took.as_secs_f64() * 1e3,
                "DNS lookup of an address in `join` is slow; check this machine's name server"
            );
        }
    }
}

/// Warns about clock skew between nodes, which affects record expiry and the comparison of logs.
pub(super) async fn warn_of_clocks(cluster: &Registry, connector: &Connector) {
    let this = cluster.node();
    let others: Vec<_> =
        cluster.view().nodes().into_iter().filter(|node| node.id != this && node.up).collect();
    let answers = join_all(others.iter().map(|node| peers::ask(cluster, connector, node))).await;
    for (node, answer) in others.iter().zip(answers) {
        let theirs =
            answer.and_then(|answer| answer.clock).and_then(|clock| SystemTime::try_from(clock).ok());
        let Some(theirs) = theirs else { continue };
        let ours = wall_clock();
        let skew = ours.duration_since(theirs).unwrap_or_else(|later| later.duration());
        if skew > MAX_CLOCK_SKEW {
            tracing::warn!(
                node = %node.name,
                apart_s = skew.as_secs_f64(),
                "large clock skew between this node and a peer; run NTP on both machines"
            );
        }
    }
}

/// Warns about world-accessible keys and secrets, and about world-writable access rules.
pub(super) fn warn_of_exposed_files(settings: &Settings) {
    let security = &settings.security;
    let webhooks = settings.webhooks.files().map(|path| (path, OTHERS_READ));
    let listeners = security.listeners.iter().map(|own| (&own.key, OTHERS_READ));
    let peers = security.peers.iter().map(|peers| (&peers.identity.key, OTHERS_READ));
    let rules = match &security.access {
        AccessSource::File(path) => Some((path, OTHERS_WRITE)),
        AccessSource::Open | AccessSource::Unset => None,
    };
    for (path, bits) in listeners.chain(peers).chain(rules).chain(webhooks) {
        let mode = std::fs::metadata(path).map(|file| file.permissions().mode());
        if mode.is_ok_and(|mode| mode & bits != 0) {
            tracing::warn!(
                path = %path.display(),
                "insecure file permissions: all local users can read this secret or modify these access \
                 rules; restrict the file with chmod"
            );
        }
    }
}
