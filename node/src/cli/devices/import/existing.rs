//! Reads the records that an import is compared with, as far as the caller may read them.

use std::collections::{BTreeSet, HashMap};

use rollcall_proto::{
    api::{Consistency, Device, ListDevicesRequest, WhoAmIResponse},
    control::escape,
};
use rollcall_server::device_files::DeviceFile;
use tonic::Code;

use crate::cli::{
    CliError, Exit,
    devices::{Client, batch::with_retries, filter, selection},
    permissions,
};

/// Returns the records by device ID.
///
/// A caller who may read only some groups cannot list the namespace. It lists the groups that its
/// rules or the file name. If a rule has a pattern, further groups may match it, so the remaining
/// devices of the file are read one by one.
pub(super) async fn read(
    client: &mut Client,
    caller: &WhoAmIResponse,
    namespace: &str,
    file: &DeviceFile,
) -> Result<HashMap<String, Device>, CliError> {
    let readable = permissions::groups_with(caller, "read", namespace);
    if caller.open || permissions::matches(&readable, None) {
        return list(client, namespace, "").await;
    }
    if readable.is_empty() {
        let text = format!(
            "an import compares the file with the existing devices, but {} may not read any group of the \
             namespace `{}`\n  hint: `rollcall whoami` lists your permissions",
            escape(&caller.name),
            escape(namespace)
        );
        return Err(CliError::Local(Exit::Refused, text));
    }
    let is_listable = |group: &&str| !group.contains('*') && permissions::matches(&readable, Some(group));
    let groups: BTreeSet<&str> = readable.iter().copied().chain(file.groups()).filter(is_listable).collect();
    let mut existing = HashMap::new();
    for group in groups {
        existing.extend(list(client, namespace, group).await?);
    }
    if readable.iter().any(|pattern| pattern.ends_with('*')) {
        for device_id in file.device_ids() {
            if existing.contains_key(device_id) {
                continue;
            }
            match with_retries(async || selection::latest(client, namespace, device_id).await).await {
                Ok(device) => drop(existing.insert(device_id.to_owned(), device)),
                // The row is planned as a new device, which also validates its ID.
                Err(status)
                    if matches!(
                        status.code(),
                        Code::NotFound | Code::PermissionDenied | Code::InvalidArgument
                    ) => {}
                Err(status) => return Err(status.into()),
            }
        }
    }
    Ok(existing)
}

async fn list(
    client: &mut Client,
    namespace: &str,
    group: &str,
) -> Result<HashMap<String, Device>, CliError> {
    let request = ListDevicesRequest {
        namespace: namespace.to_owned(),
        group: group.to_owned(),
        consistency: Consistency::Linearizable.into(),
        ..ListDevicesRequest::default()
    };
    let devices = filter::list(client, request, None, |device| (device.device_id.clone(), device)).await?;
    Ok(devices.into_iter().collect())
}
