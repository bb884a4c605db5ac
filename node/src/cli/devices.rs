//! `rollcall devices`: lists, watches and disconnects devices. The submodules and `devices_edit`
//! change their records.

mod batch;
mod count;
mod dismiss;
mod export;
mod filter;
mod import;
mod label;
mod selection;
mod switch;

use clap::{Args, Subcommand, ValueEnum};
use rollcall_proto::api::{
    Device, DeviceEventKind, DeviceOrder, DisconnectDeviceRequest, GetDeviceRequest,
    GetRegistryPolicyRequest, ListDevicesRequest, WatchCursor, WatchDevicesRequest, WatchDevicesResponse,
    registry_service_client::RegistryServiceClient,
};
use rollcall_proto::control::escape;
pub(super) use rollcall_server::device_files::cell;
use rollcall_server::{
    calls::validate,
    device_files::Origin,
    device_order::{self, Columns},
    limits::MAX_PAGE_SIZE,
};
use rollcall_transport::AuthorizedChannel;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tonic::Streaming;

use self::{
    count::Count,
    dismiss::Dismiss,
    export::Export,
    filter::Filter,
    import::Import,
    label::Label,
    switch::{State, Switch},
};
use super::{
    CliError, client,
    device_status::DeviceStatus,
    devices_edit::{Create, Policy, Update},
    format,
    output::{self, Format, Output},
    overload, reopen,
};
use crate::table::{self, Row};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall devices list --group demo -l kind=demo --connected --output json",
    "rollcall devices list --disconnected --id-contains kiosk",
    "rollcall devices list --health failing,silent,ejected,detached --sort last-seen",
    "rollcall devices list --missing",
    "rollcall devices count --by rollcall.agent",
    "rollcall devices get demo-1",
    "rollcall devices status demo-1",
    "rollcall devices watch --group demo",
    "rollcall devices export --group demo > devices.csv",
    "rollcall devices export --assigned --output json",
    "printf '%s\\n' device_id,groups,label:site kiosk-7,kiosks,hz1 > kiosks.csv && rollcall devices import kiosks.csv",
    "rollcall devices dismiss kiosk-7",
    "rollcall devices export | rollcall devices import - --namespace staging --dry-run",
    "rollcall devices label demo-1 site=hz1 floor=2",
    "rollcall devices label demo-1 floor-",
    "rollcall devices label --group demo -l kind=demo ring=canary --dry-run",
    "rollcall devices disconnect demo-3",
];

#[derive(Debug, Subcommand)]
pub enum Devices {
    /// List devices and their health.
    List(List),
    /// Count devices, in total or by the values of a label.
    Count(Count),
    /// Show a device.
    Get(Get),
    /// Show a device's connection, why its last session ended, and its recent failed calls.
    Status(DeviceStatus),
    /// Stream device changes until Ctrl-C.
    Watch(Watch),
    /// End a device's session; the device may reconnect.
    Disconnect(Disconnect),
    /// Register a device.
    Create(Create),
    /// Change a device's assigned groups and labels.
    Update(Update),
    /// Set or remove single labels of a device, or of all devices that match selectors.
    Label(Label),
    /// Delete the records of devices and end their sessions.
    ///
    /// A disabled device is refused, because only its record keeps it out.
    Delete(switch::Delete),
    /// Allow disabled devices to attach and receive calls again.
    Enable(Switch),
    /// End the sessions of devices, and refuse the devices until they are enabled.
    Disable(Switch),
    /// Stop reporting offline devices as a problem, until they have connected again.
    Dismiss(Dismiss),
    /// Print devices as CSV or JSON, for a spreadsheet or for `rollcall devices import`.
    Export(Export),
    /// Create and update devices from a CSV or JSON file.
    ///
    /// A CSV file needs a header row with the column `device_id`, and may have `groups`, `enabled`
    /// and one `label:KEY` column per label. Whatever has no column stays as it is, and so do
    /// devices that are not in the file. Of an export, only the cells that you edited are applied. If
    /// any row is invalid, the command lists the errors, changes nothing and exits with code 2.
    Import(Import),
    /// Show or change which devices may attach and how long their records are kept, in all namespaces.
    Policy(Policy),
}

/// Arguments of `rollcall devices list`.
#[derive(Debug, Args)]
pub struct List {
    /// Sort by id, health, last-seen (oldest first), node or address
    #[arg(long, value_name = "COLUMN", value_enum, default_value_t = Sort::Id, hide_possible_values = true)]
    sort: Sort,
    /// Reverse the order
    #[arg(long)]
    reverse: bool,
    /// Maximum number of devices to list [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    filter: Filter,
}

/// The values of `--sort`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Sort {
    Id,
    Health,
    LastSeen,
    Node,
    Address,
}

impl From<Sort> for DeviceOrder {
    fn from(sort: Sort) -> Self {
        match sort {
            Sort::Id => Self::Natural,
            Sort::Health => Self::Health,
            Sort::LastSeen => Self::LastSeen,
            Sort::Node => Self::Node,
            Sort::Address => Self::Address,
        }
    }
}

/// Arguments of `rollcall devices get`.
#[derive(Debug, Args)]
pub struct Get {
    /// Id of the device
    device: String,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall devices watch`.
#[derive(Debug, Args)]
pub struct Watch {
    /// Filter by group
    #[arg(long, default_value = "", hide_default_value = true)]
    group: String,
    /// Filter by device
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    device: String,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall devices disconnect`.
#[derive(Debug, Args)]
pub struct Disconnect {
    /// Id of the device
    device: String,
    /// Only disconnect if the session still has this epoch
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    epoch: u64,
    #[command(flatten)]
    common: Common,
}

/// The namespace, connection and output flags that many commands share.
#[derive(Debug, Args)]
pub(super) struct Common {
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
    pub(super) namespace: String,
    #[command(flatten)]
    pub(super) nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

type Client = RegistryServiceClient<AuthorizedChannel>;

impl Common {
    pub(super) async fn client(&self) -> Result<Client, CliError> {
        Ok(RegistryServiceClient::new(self.nodes.connect().await?))
    }

    pub(super) fn form(&self) -> Format {
        self.output.output
    }
}

/// Identifies `namespace` of this cluster in exported files.
async fn origin(client: &mut Client, namespace: &str) -> Result<Origin, CliError> {
    let response =
        batch::with_retries(async || client.get_registry_policy(GetRegistryPolicyRequest {}).await).await?;
    Ok(Origin::new(&response.get_ref().cluster_id, validate::namespace(namespace)))
}

impl Devices {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::List(list) => list.run().await,
            Self::Count(count) => count.run().await,
            Self::Get(get) => get.run().await,
            Self::Status(status) => status.run().await,
            Self::Watch(watch) => output::while_read(watch.run()).await,
            Self::Disconnect(disconnect) => disconnect.run().await,
            Self::Create(create) => create.run().await,
            Self::Update(update) => update.run().await,
            Self::Label(label) => label.run().await,
            Self::Delete(delete) => delete.run().await,
            Self::Enable(switch) => switch.run(State::Enabled).await,
            Self::Disable(switch) => switch.run(State::Disabled).await,
            Self::Dismiss(dismiss) => dismiss.run().await,
            Self::Export(export) => export.run().await,
            Self::Import(import) => import.run().await,
            Self::Policy(policy) => policy.run().await,
        }
    }
}

impl List {
    /// Sorts a list of several pages here. A node would scan all devices for each page, and a device whose value
    /// changes between two pages would be missing or listed twice.
    async fn fetch<T>(&self, convert: impl Fn(&Device) -> T) -> Result<Vec<T>, CliError> {
        let Common { namespace, nodes, .. } = &self.common;
        let order = DeviceOrder::from(self.sort);
        let one_page = self.limit.filter(|limit| *limit <= MAX_PAGE_SIZE);
        let mut request = ListDevicesRequest { with_health: true, ..self.filter.request(namespace)? };
        if one_page.is_some() {
            request.set_order(order);
            request.descending = self.reverse;
        }
        let keyed = |device: Device| {
            let Device { ref device_id, health, last_seen_time, ref remote_addr, .. } = device;
            let columns = Columns { device_id, health, last_seen_time, remote_addr };
            let holder = || Some(device.session.as_ref()?.node.clone());
            (device_order::key(order, &columns, holder), convert(&device))
        };
        let mut devices = filter::list(&mut self.common.client().await?, request, one_page, keyed).await?;
        devices.sort_by(|(one, _), (other, _)| if self.reverse { other.cmp(one) } else { one.cmp(other) });
        devices.truncate(self.limit.unwrap_or(usize::MAX));
        if devices.is_empty()
            && let Some(hint) = self.filter.unknown_name(nodes, namespace).await
        {
            output::print_stderr(&format!("rollcall: {hint}"));
        }
        Ok(devices.into_iter().map(|(_, device)| device).collect())
    }

    async fn run(self) -> Result<(), CliError> {
        match self.common.form() {
            Format::Json => {
                let devices = self.fetch(|device| format::device(device).to_string()).await?;
                output::print_json_array("devices", devices)?;
            }
            Format::Text => {
                let rows = self.fetch(|device| Row::new(row(device))).await?;
                output::print_lines(table::lines(HEADER, rows))?;
            }
        }
        Ok(())
    }
}

const HEADER: [&str; 12] = [
    "device",
    "node",
    "epoch",
    "capacity",
    "groups",
    "actions",
    "labels",
    "state",
    "health",
    "last seen",
    "address",
    "agent",
];

fn row(device: &Device) -> [String; 12] {
    let session = device.session.as_ref();
    let state = match (device.enabled, session) {
        (false, _) => "disabled",
        (true, Some(_)) => "connected",
        (true, None) => "disconnected",
    };
    [
        device.device_id.clone(),
        session.map(|held| held.node.clone()).unwrap_or_default(),
        session.map(|held| held.epoch.to_string()).unwrap_or_default(),
        session.map(|held| held.capacity.to_string()).unwrap_or_default(),
        device.groups.join(","),
        session.map(|held| held.actions.join(",")).unwrap_or_default(),
        format::labels(device),
        state.to_owned(),
        format::health(device).unwrap_or("unknown").to_owned(),
        match device.last_seen_time {
            None if session.is_none() && device.last_disconnect.is_some() => "unknown".to_owned(),
            time => time.and_then(format::age).unwrap_or_default(),
        },
        device.remote_addr.clone(),
        device.agent.clone(),
    ]
}

impl Get {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = GetDeviceRequest {
            namespace: self.common.namespace,
            device_id: self.device,
            with_health: true,
            ..GetDeviceRequest::default()
        };
        let device = client.get_device(request).await?.into_inner().device.unwrap_or_default();
        if let (None, Some(session)) = (format::health(&device), &device.session) {
            output::print_stderr(&format!(
                "rollcall: the health is unknown: {} did not respond",
                escape(&session.node)
            ));
        }
        // A node of 0.3.0 lists only the actions of a session.
        let current =
            device.session.iter().flat_map(|session| &session.actions).map(|action| (action.as_str(), ""));
        let described = device.actions.iter().map(|(action, text)| (action.as_str(), text.as_str()));
        let actions: BTreeMap<_, _> = current.chain(described).collect();
        match form {
            Format::Json => {
                let mut shown = format::device(&device);
                shown["actions"] = serde_json::json!(actions);
                output::print_json(&shown)?;
            }
            Format::Text => {
                let [id, node, epoch, capacity, groups, _, labels, state, health, age, address, agent] =
                    row(&device);
                let last_seen = device.last_seen_time.map(|at| format!("{age} ago, at {at}"));
                output::print(&output::facts([
                    ("device", id),
                    ("state", state),
                    ("health", health),
                    ("last seen", last_seen.unwrap_or(age)),
                    (
                        "last disconnect",
                        device.last_disconnect.as_ref().map(format::last_disconnect).unwrap_or_default(),
                    ),
                    ("address", address),
                    ("agent", agent),
                    ("node", node),
                    ("epoch", epoch),
                    ("capacity", capacity),
                    ("groups", groups),
                    ("actions", actions.keys().copied().collect::<Vec<_>>().join(",")),
                    ("labels", labels),
                    ("record", format::record(&device)),
                    ("etag", device.etag.clone()),
                ]))?;
                if actions.values().any(|text| !text.is_empty()) {
                    let rows = actions.iter().map(|(action, text)| [*action, *text].map(str::to_owned));
                    output::print(&format!("\n{}", output::table(["action", "description"], rows)))?;
                }
            }
        }
        Ok(())
    }
}

impl Watch {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut changes = self.open(None).await?;
        let mut cursor = None;
        loop {
            let change = match changes.message().await {
                Ok(Some(change)) => change,
                Ok(None) => return Ok(()),
                Err(end) => {
                    changes = reopen::after(end, || self.open(cursor.clone())).await?;
                    continue;
                }
            };
            cursor.clone_from(&change.cursor);
            match form {
                _ if change.kind() == DeviceEventKind::Unspecified => {}
                Format::Json => output::print_json_line(&as_json(&change))?,
                Format::Text => output::print_line(&in_words(&change))?,
            }
        }
    }

    async fn open(&self, after: Option<WatchCursor>) -> Result<Streaming<WatchDevicesResponse>, CliError> {
        let request = WatchDevicesRequest {
            namespace: self.common.namespace.clone(),
            group: self.group.clone(),
            device_id: self.device.clone(),
            after,
        };
        let mut client = self.common.client().await?;
        Ok(overload::retry(async || client.watch_devices(request.clone()).await).await?.into_inner())
    }
}

fn kind(change: &WatchDevicesResponse) -> &'static str {
    match change.kind() {
        DeviceEventKind::Unspecified => "unknown",
        DeviceEventKind::Connected => "connected",
        DeviceEventKind::Disconnected => "disconnected",
        DeviceEventKind::Updated => "updated",
        DeviceEventKind::Created => "created",
        DeviceEventKind::Deleted => "deleted",
    }
}

fn as_json(change: &WatchDevicesResponse) -> Value {
    let cursor = change.cursor.clone().unwrap_or_default();
    let WatchCursor { cluster_id, index, position } = cursor;
    json!({
        "kind": kind(change),
        "device": change.device.as_ref().map(format::device),
        "cursor": {"cluster_id": cluster_id, "index": index, "position": position},
    })
}

fn in_words(change: &WatchDevicesResponse) -> String {
    let device = change.device.clone().unwrap_or_default();
    let place = match &device.session {
        Some(held) => format!(" on {}, epoch {}", held.node, held.epoch),
        None => String::new(),
    };
    format!("{:<12}  {}{place}", kind(change), device.device_id)
}

impl Disconnect {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = DisconnectDeviceRequest {
            namespace: self.common.namespace,
            device_id: self.device.clone(),
            epoch: self.epoch,
        };
        let ended = client.disconnect_device(request).await?.into_inner();
        match form {
            Format::Json => output::print_json(&json!({
                "device_id": self.device,
                "epoch": ended.epoch,
                "index": ended.index,
                "cluster_id": ended.cluster_id,
            }))?,
            Format::Text => {
                output::print_line(&format!("{}: disconnected (epoch {})", self.device, ended.epoch))?
            }
        }
        Ok(())
    }
}
