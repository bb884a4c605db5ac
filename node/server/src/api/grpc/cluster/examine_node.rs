//! `ExamineNode`: checks this node's disk, open files, DNS resolution, clock and configuration.

use std::collections::BTreeSet;

use rollcall_proto::api::{ExamineNodeResponse, NameFound};
use rollcall_registry::{Registrar, Registry, clock::wall_clock};
use rollcall_router::Router;
use tokio::task::spawn_blocking;
use tracing::subscriber::{NoSubscriber, with_default};

use crate::{
    api::error::{Refusal, status::kind},
    config::{self, AccessSource, Settings},
    health::{NextStart, Readiness, examine, without_effect},
    telemetry::CallStats,
};

/// Runs the checks and returns their results.
///
/// # Errors
/// Fails with `DATA_DIR` if the data directory is not writable.
pub(super) async fn examine(
    cluster: &Registry,
    router: &Router<Registry>,
    calls: &CallStats,
    settings: &Settings,
    readiness: Readiness,
) -> Result<ExamineNodeResponse, Refusal> {
    let disk = examine::disk(settings.data_dir.clone()).await.map_err(|error| {
        let message = format!("data directory {} is not writable: {error}", settings.data_dir.display());
        Refusal::new(kind::DATA_DIR, message)
    })?;
    let files = examine::open_files();
    let names = examine::names(names(cluster, settings)).await;
    let mut next_start = next_start(settings.clone()).await;
    if let (AccessSource::File(path), Some(stored)) =
        (&settings.security.access, cluster.view().access_rules())
    {
        next_start.warnings.extend(without_effect(path, &stored.text));
    }
    next_start.warnings.extend(calls.access_log_warning());
    let status = cluster.status();
    Ok(ExamineNodeResponse {
        node: status.name,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        clock: Some(wall_clock().into()),
        ready: readiness.is_ready(),
        readiness: readiness.to_string(),
        lease_remaining: cluster.lease_remaining().try_into().ok(),
        applied_index: status.applied.0,
        last_log_index: status.last_log.0,
        fsync: disk.fsync.try_into().ok(),
        disk_free_bytes: disk.free_bytes,
        disk_bytes: disk.bytes,
        open_files: files.open,
        open_files_limit: files.limit.unwrap_or_default(),
        names: names.into_iter().map(name).collect(),
        sessions: router.device_count() as u64,
        calls_in_flight: router.calls_in_flight() as u64,
        common_settings: vec![
            format!("voters={}", settings.voters),
            format!("max_payload={}", settings.calls.max_payload_bytes),
        ],
        start_problems: next_start.problems,
        start_warnings: next_start.warnings,
        session_repairs: router.session_audit().repairs,
    })
}

/// Returns the problems that this node would have if it restarted now.
async fn next_start(running: Settings) -> NextStart {
    let look = move || {
        let settings = match config::reload() {
            Some(Ok(settings)) => settings,
            Some(Err(problems)) => {
                let problems = problems.iter().map(ToString::to_string).collect();
                return NextStart { problems, ..NextStart::default() };
            }
            None => running,
        };
        // Suppress startup warnings, which would be misleading in the log of a running node.
        with_default(NoSubscriber::default(), || NextStart::look(&settings, wall_clock()))
    };
    // The check reads files, so it can block. If it panics, no problems are reported.
    spawn_blocking(look).await.unwrap_or_default()
}

/// Returns the addresses to resolve: the join list and the addresses that nodes advertise.
fn names(cluster: &Registry, settings: &Settings) -> BTreeSet<String> {
    let joined = settings.join.iter().map(ToString::to_string);
    let nodes = cluster.view().nodes();
    let advertised = nodes.iter().flat_map(|node| [&node.addresses.peer, &node.addresses.api]);
    joined.chain(advertised.filter(|name| !name.is_empty()).cloned()).collect()
}

fn name(found: examine::NameFound) -> NameFound {
    NameFound { name: found.name, error: found.error.unwrap_or_default(), took: found.took.try_into().ok() }
}
