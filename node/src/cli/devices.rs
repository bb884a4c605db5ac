//! `rollcall devices`: lists, watches and disconnects devices. `devices_edit` changes their
//! records.

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    Device, DeviceEventKind, DisconnectDeviceRequest, GetDeviceRequest, ListDevicesRequest, WatchCursor,
    WatchDevicesRequest, WatchDevicesResponse, registry_service_client::RegistryServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use serde_json::{Value, json};
use tonic::Streaming;

use super::{
    CliError, client,
    device_status::DeviceStatus,
    devices_edit::{Access, Create, Delete, Policy, Switch, Update},
    format,
    output::{self, Format, Output},
    pages, reopen,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall devices list --group demo -l kind=demo --connected --output json",
    "rollcall devices list --disconnected --id-contains kiosk",
    "rollcall devices get demo-1",
    "rollcall devices status demo-1",
    "rollcall devices watch --group demo",
    "rollcall devices disconnect demo-3",
];

#[derive(Debug, Subcommand)]
pub enum Devices {
    /// List devices, sorted by id.
    List(List),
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
    /// Delete a device's record and end its session.
    Delete(Delete),
    /// Allow a disabled device to attach and receive calls again.
    Enable(Switch),
    /// End a device's session and refuse the device until it is enabled.
    Disable(Switch),
    /// Show or change which devices may attach and how long their records are kept.
    Policy(Policy),
}

/// Arguments of `rollcall devices list`.
#[derive(Debug, Args)]
pub struct List {
    /// Filter by group
    #[arg(long, default_value = "", hide_default_value = true)]
    group: String,
    /// Filter by label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    labels: Vec<(String, String)>,
    /// Only list devices connected to this node
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    node: String,
    /// Only list connected devices
    #[arg(long)]
    connected: bool,
    /// Only list disconnected devices
    #[arg(long, conflicts_with_all = ["connected", "node"])]
    disconnected: bool,
    /// Only list devices whose id contains this string (case-insensitive)
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    id_contains: String,
    /// Maximum number of devices to list [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    #[command(flatten)]
    common: Common,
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

impl Devices {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::List(list) => list.run().await,
            Self::Get(get) => get.run().await,
            Self::Status(status) => status.run().await,
            Self::Watch(watch) => output::while_read(watch.run()).await,
            Self::Disconnect(disconnect) => disconnect.run().await,
            Self::Create(create) => create.run().await,
            Self::Update(update) => update.run().await,
            Self::Delete(delete) => delete.run().await,
            Self::Enable(switch) => switch.run(Access::Enabled).await,
            Self::Disable(switch) => switch.run(Access::Disabled).await,
            Self::Policy(policy) => policy.run().await,
        }
    }
}

impl List {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let devices = self.all().await?;
        match form {
            Format::Json => {
                let devices: Vec<Value> = devices.iter().map(format::device).collect();
                output::print_json(&json!({ "devices": devices }))?;
            }
            Format::Text => output::print(&output::table(HEADER, devices.iter().map(row)))?,
        }
        Ok(())
    }

    async fn all(self) -> Result<Vec<Device>, CliError> {
        let mut client = self.common.client().await?;
        let request = ListDevicesRequest {
            namespace: self.common.namespace,
            group: self.group,
            labels: self.labels.into_iter().collect(),
            node: self.node,
            connected_only: self.connected,
            disconnected_only: self.disconnected,
            id_contains: self.id_contains,
            page_size: pages::size(self.limit),
            ..ListDevicesRequest::default()
        };
        pages::read(self.limit, async |page_token| {
            let request = ListDevicesRequest { page_token, ..request.clone() };
            let page = client.list_devices(request).await?.into_inner();
            Ok((page.devices, page.next_page_token))
        })
        .await
    }
}

const HEADER: [&str; 8] = ["device", "node", "epoch", "capacity", "groups", "actions", "labels", "state"];

fn row(device: &Device) -> [String; 8] {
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
    ]
}

impl Get {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = GetDeviceRequest {
            namespace: self.common.namespace,
            device_id: self.device,
            ..GetDeviceRequest::default()
        };
        let device = client.get_device(request).await?.into_inner().device.unwrap_or_default();
        match form {
            Format::Json => output::print_json(&format::device(&device))?,
            Format::Text => {
                let [id, node, epoch, capacity, groups, actions, labels, state] = row(&device);
                output::print(&output::facts([
                    ("device", id),
                    ("state", state),
                    ("node", node),
                    ("epoch", epoch),
                    ("capacity", capacity),
                    ("groups", groups),
                    ("actions", actions),
                    ("labels", labels),
                    ("record", format::record(&device)),
                    ("etag", device.etag.clone()),
                ]))?;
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
                Format::Text => output::say(&in_words(&change))?,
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
        Ok(self.common.client().await?.watch_devices(request).await?.into_inner())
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
            Format::Text => output::say(&format!("{}: disconnected (epoch {})", self.device, ended.epoch))?,
        }
        Ok(())
    }
}
