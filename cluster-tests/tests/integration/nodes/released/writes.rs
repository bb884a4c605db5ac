//! Stores device records and device commands during an upgrade, and checks that every node keeps
//! the acknowledged ones. The writes go to each node in turn, so some of them fail.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use parking_lot::Mutex;
use rollcall_cluster_tests::{Cluster, CommandClient, HEAL_TIMEOUT, Node, command_to, wait_until};
use rollcall_proto::api::{CreateDeviceRequest, Device, ListDevicesRequest, SendCommandRequest, command};
use tokio::{task::JoinSet, time::sleep};

use super::fleet::{ACTION, CONTENT_TYPE, GROUP};

const RECORD_GROUP: &str = "stock";
const RECORD_INTERVAL: Duration = Duration::from_millis(200);
const COMMAND_INTERVAL: Duration = Duration::from_millis(300);

/// An acknowledged device command.
#[derive(Debug, Clone)]
pub(super) struct SentCommand {
    id: String,
    payload: String,
}

impl SentCommand {
    pub(super) async fn send(node: &Node, device: &str, number: usize) -> anyhow::Result<Self> {
        let payload = format!("command {device} {number}\n");
        let request = SendCommandRequest {
            payload: payload.clone().into(),
            content_type: CONTENT_TYPE.to_owned(),
            ..command_to(device, GROUP, ACTION)
        };
        Ok(Self { id: CommandClient::of(node)?.store(request).await?, payload })
    }
}

/// Dropping this stops the writes.
pub(super) struct Writes {
    records: Arc<Mutex<Vec<Device>>>,
    /// The commands since the last check. Older ones make room for new ones, because a device has a
    /// limited number.
    commands: Arc<Mutex<Vec<SentCommand>>>,
    _tasks: JoinSet<()>,
}

impl Writes {
    pub(super) fn start(cluster: &Cluster, devices: &[&'static str]) -> Self {
        let records = Arc::default();
        let commands = Arc::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(create_records(cluster.nodes.clone(), Arc::clone(&records)));
        tasks.spawn(send_commands(cluster.nodes.clone(), devices.to_vec(), Arc::clone(&commands)));
        Self { records, commands, _tasks: tasks }
    }

    /// Waits until another record and another command are acknowledged.
    pub(super) async fn progress(&self) -> anyhow::Result<()> {
        let records = self.records.lock().len();
        let commands = self.commands.lock().len();
        wait_until("the cluster accepts writes", HEAL_TIMEOUT, async || {
            ensure!(self.records.lock().len() > records, "no new record");
            ensure!(self.commands.lock().len() > commands, "no new command");
            Ok(())
        })
        .await
    }

    /// Checks the acknowledged writes on all nodes, and returns the numbers of records and commands.
    pub(super) async fn check(&self, cluster: &Cluster) -> anyhow::Result<(usize, usize)> {
        let records = self.records.lock().clone();
        let commands = std::mem::take(&mut *self.commands.lock());
        cluster.caught_up(HEAL_TIMEOUT).await?;
        for node in &cluster.nodes {
            // An overloaded node refuses lists.
            let stored =
                wait_until("the node lists its records", HEAL_TIMEOUT, async || list_records(node).await)
                    .await?;
            for record in &records {
                let found = stored.get(&record.device_id);
                ensure!(found == Some(record), "{} has {found:?}, expected {record:?}", node.name);
            }
        }
        await_replies(cluster, &commands).await?;
        Ok((records.len(), commands.len()))
    }
}

/// Waits until every node has the right reply to each of `commands`.
pub(super) async fn await_replies(cluster: &Cluster, commands: &[SentCommand]) -> anyhow::Result<()> {
    for node in &cluster.nodes {
        let client = CommandClient::of(node)?;
        for sent in commands {
            wait_until(&format!("{} has the reply to {sent:?}", node.name), 2 * HEAL_TIMEOUT, async || {
                let stored = client.get(&sent.id).await?;
                let has_reply = matches!(&stored.result, Some(command::Result::Response(reply)) if reply.payload == sent.payload);
                ensure!(has_reply, "{stored:?}");
                Ok(())
            })
            .await?;
        }
    }
    Ok(())
}

async fn create_records(nodes: Vec<Arc<Node>>, acknowledged: Arc<Mutex<Vec<Device>>>) {
    for number in 0.. {
        if let Ok(record) = create_record(&nodes[number % nodes.len()], number).await {
            acknowledged.lock().push(record);
        }
        sleep(RECORD_INTERVAL).await;
    }
}

async fn send_commands(
    nodes: Vec<Arc<Node>>,
    devices: Vec<&'static str>,
    acknowledged: Arc<Mutex<Vec<SentCommand>>>,
) {
    for number in 0.. {
        let device = devices[number % devices.len()];
        if let Ok(sent) = SentCommand::send(&nodes[number % nodes.len()], device, number).await {
            acknowledged.lock().push(sent);
        }
        sleep(COMMAND_INTERVAL).await;
    }
}

async fn create_record(node: &Node, number: usize) -> anyhow::Result<Device> {
    let request = CreateDeviceRequest {
        device_id: format!("record-{number}"),
        groups: vec![RECORD_GROUP.to_owned()],
        labels: [("serial".to_owned(), number.to_string())].into(),
        disabled: number.is_multiple_of(2),
        ..Default::default()
    };
    let created = node.api()?.registry.create_device(request).await?.into_inner();
    created.device.context("response should contain the device")
}

async fn list_records(node: &Node) -> anyhow::Result<BTreeMap<String, Device>> {
    let mut registry = node.api()?.registry;
    let mut request = ListDevicesRequest { group: RECORD_GROUP.to_owned(), ..Default::default() };
    let mut records = BTreeMap::new();
    loop {
        let page = registry.list_devices(request.clone()).await?.into_inner();
        records.extend(page.devices.into_iter().map(|device| (device.device_id.clone(), device)));
        if page.next_page_token.is_empty() {
            return Ok(records);
        }
        request.page_token = page.next_page_token;
    }
}
