//! Allows and forbids nodes to join the cluster.

use std::net::IpAddr;

use rollcall_registry::{
    Registrar, Registry,
    commands::SetAdmission,
    limits::ADMISSION_NAME_BYTES,
    model::{admission::host_of, ids::LogIndex},
};

use crate::{api::error::Refusal, calls::InvalidField};

/// Admits the previous member called `name`, or the host or wildcard `name`.
pub(super) async fn admit(cluster: &Registry, name: String) -> Result<LogIndex, Refusal> {
    let view = cluster.view();
    let is_known =
        view.node_by_name(&name).is_some() || view.admissions().all().iter().any(|entry| entry.name == name);
    if !is_known && !is_host(&name) {
        let expected = "must be the name of a removed node, or a DNS name or IP address without a port";
        return Err(InvalidField::new("name", expected).into());
    }
    commit(cluster, SetAdmission { name, removed: false }).await
}

/// Withdraws the admission of a node that is not a member. Returns `None` if there is none.
pub(super) async fn withdraw(cluster: &Registry, name: String) -> Result<Option<LogIndex>, Refusal> {
    let view = cluster.view();
    let is_member = view.nodes().iter().any(|node| host_of(&node.addresses.peer) == name);
    if is_member || !view.admissions().all().iter().any(|entry| entry.name == name && !entry.removed) {
        return Ok(None);
    }
    commit(cluster, SetAdmission { name, removed: true }).await.map(Some)
}

async fn commit(cluster: &Registry, change: SetAdmission) -> Result<LogIndex, Refusal> {
    Box::pin(cluster.administer(change.into())).await.map_err(|error| Refusal::of_administration("", &error))
}

fn is_host(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_dns_name = name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label);
    name.len() <= ADMISSION_NAME_BYTES && (is_dns_name || name.parse::<IpAddr>().is_ok())
}
