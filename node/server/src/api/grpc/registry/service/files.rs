//! Exports devices, and plans imports.

use std::{collections::HashMap, sync::Arc};

use prost::Message;
use rollcall_proto::api::{ListDevicesRequest, PlanDeviceImportRequest, PlanDeviceImportResponse};
use rollcall_registry::{
    Registrar, RegistryView,
    model::ids::DeviceKey,
    view::{DeviceFilter, DeviceView},
};
use rollcall_router::Reason;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    task::spawn_blocking,
};

use super::RegistryApi;
use crate::{
    access::{Identity, Verb},
    api::{
        error::Refusal,
        grpc::{
            authorization::{Groups, affected_groups},
            consistency::{catch_up, cluster_id},
            convert,
        },
    },
    calls::{InvalidField, validate},
    device_files::{DeviceFile, Origin, Planner, export},
    limits::{DEVICE_FILE_BYTES, DEVICE_FILE_ROWS, EXPORT_BYTES},
    natural_order,
};

/// A node processes one file at a time, which bounds their memory and CPU use.
static TURN: Semaphore = Semaphore::const_new(1);

impl RegistryApi {
    pub(super) async fn export(&self, query: ListDevicesRequest) -> Result<String, Refusal> {
        let turn = TURN.acquire().await.ok();
        let mut query = ListDevicesRequest {
            with_health: true,
            with_counts: false,
            order: 0,
            descending: false,
            page_size: i32::MAX,
            page_token: String::new(),
            ..query
        };
        let mut devices = Vec::new();
        let mut bytes = 0;
        loop {
            let page = self.device_page(query.clone()).await?;
            bytes += page.encoded_len();
            devices.extend(page.devices);
            if devices.len() > DEVICE_FILE_ROWS || bytes > EXPORT_BYTES {
                let problem = "matches too many devices: narrow it, or use `rollcall devices export`";
                return Err(InvalidField::new("query", problem).into());
            }
            if page.next_page_token.is_empty() {
                break;
            }
            query.page_token = page.next_page_token;
        }
        let origin = Origin::new(&cluster_id(&self.cluster), validate::namespace(&query.namespace));
        process(turn, move || {
            devices.sort_by_cached_key(|device| natural_order::key(&device.device_id));
            export::as_csv(&devices, &origin)
        })
        .await
    }

    pub(super) async fn plan_import(
        &self,
        who: Arc<Identity>,
        request: PlanDeviceImportRequest,
    ) -> Result<PlanDeviceImportResponse, Refusal> {
        validate::at_most("file", request.file.len(), DEVICE_FILE_BYTES)?;
        catch_up(&self.cluster).await?;
        let cluster = self.cluster.clone();
        process(TURN.acquire().await.ok(), move || {
            let view = cluster.view();
            let namespace = validate::namespace(&request.namespace);
            let file = DeviceFile::parse(&request, DEVICE_FILE_ROWS)?;
            let listed = file.device_ids();
            let mut existing = HashMap::new();
            view.visit_devices(namespace, &DeviceFilter::default(), |device| {
                let id = device.key.device.as_str();
                if (listed.contains(id) || listed.contains(id.trim_start_matches('0')))
                    && may_read(&who, &device)
                {
                    existing.insert(id.to_owned(), convert::device(&device, view));
                }
            });
            let check_permission = |id: &str, groups: &[String]| {
                check_permission(&who, view, &DeviceKey::new(namespace, id), groups)
            };
            let origin = Origin::new(&cluster_id(&cluster), namespace);
            Ok(Planner { namespace, origin, existing: &existing, check_permission }.plan(file))
        })
        .await
    }
}

/// Runs `work` on a blocking thread, which keeps `turn` even if the request is cancelled.
async fn process<T: Send + 'static>(
    turn: Option<SemaphorePermit<'static>>,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, Refusal> {
    let result = spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    let result = result.await.map_err(|error| Refusal::not_executed(Reason::Internal, error.to_string()))?;
    result.map_err(|problem| Refusal::not_executed(Reason::InvalidArgument, problem))
}

fn may_read(who: &Identity, device: &DeviceView) -> bool {
    let groups = device.profile.groups.iter().map(|group| Some(group.as_str()));
    groups.chain([None]).any(|group| who.may(Verb::Read, &device.key.namespace, group))
}

/// Predicts the authorization of a change. Like a real refusal, the error names no hidden group.
fn check_permission(
    who: &Identity,
    view: &RegistryView,
    device: &DeviceKey,
    groups: &[String],
) -> Result<(), String> {
    let may = |group: &str| who.may(Verb::Administer, &device.namespace, Some(group));
    let is_authorized = who.may(Verb::Administer, &device.namespace, None)
        || affected_groups(view, device, Groups::Assigned(groups))
            .is_some_and(|all| all.iter().all(|group| may(group)));
    if is_authorized && view.device(device).is_none_or(|known| may_read(who, &known)) {
        return Ok(());
    }
    let name = &who.name;
    Err(match groups.iter().find(|group| !may(group)) {
        Some(group) => format!("{name} may not administer the group `{group}`"),
        None if groups.is_empty() && !is_authorized => {
            format!("{name} may not administer a device without groups")
        }
        None => {
            format!("the id `{}` belongs to a device that {name} may not read or administer", device.device)
        }
    })
}
