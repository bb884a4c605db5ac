//! A node that reaches no peer and holds only MQTT devices. The numbered scenarios cannot cover this,
//! because their test bed connects agents to every node.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, HEAL_TIMEOUT, MqttConnect, MqttDevice, Node, wait_until};
use rollcall_registry::faults::Failpoint;
use rollcall_router::limits::SCOUTS;
use tokio::{task::JoinSet, time::sleep};

const GROUP: &str = "mqtt";
const DEVICES: usize = 3 * SCOUTS;
const RECONNECT_DELAY: Duration = Duration::from_millis(300);

/// Devices that start on the first node, and try the next one whenever their connection ends.
struct Fleet {
    reconnects: Arc<AtomicUsize>,
    _devices: JoinSet<()>,
}

impl Fleet {
    async fn attach(nodes: &[Arc<Node>]) -> anyhow::Result<Self> {
        let mut addresses = Vec::new();
        for node in nodes {
            addresses.push(node.mqtt_socket().await?);
        }
        let reconnects = Arc::<AtomicUsize>::default();
        let mut devices = JoinSet::new();
        for id in device_ids() {
            let device = MqttDevice::attach(addresses[0], MqttConnect::new(&id, GROUP)).await?;
            devices.spawn(roam(device, id, addresses.clone(), Arc::clone(&reconnects)));
        }
        Ok(Self { reconnects, _devices: devices })
    }

    async fn reconnected(&self, times: usize) -> anyhow::Result<()> {
        wait_until("the devices have reconnected", HEAL_TIMEOUT, async || {
            let reconnects = self.reconnects.load(Ordering::Relaxed);
            ensure!(reconnects == times, "{reconnects} reconnects instead of {times}");
            Ok(())
        })
        .await
    }
}

async fn roam(device: MqttDevice, id: String, addresses: Vec<SocketAddr>, reconnects: Arc<AtomicUsize>) {
    let _closed = device.echo_forever().await;
    for address in addresses.into_iter().cycle().skip(1) {
        sleep(RECONNECT_DELAY).await;
        if let Ok(device) = MqttDevice::attach(address, MqttConnect::new(&id, GROUP)).await {
            reconnects.fetch_add(1, Ordering::Relaxed);
            let _closed = device.echo_forever().await;
        }
    }
}

fn device_ids() -> impl Iterator<Item = String> {
    (0..DEVICES).map(|number| format!("sensor-{number}"))
}

async fn all_callable(through: &Node) -> anyhow::Result<()> {
    let api = through.api()?;
    for id in device_ids() {
        wait_until("the device replies", HEAL_TIMEOUT, async || api.echo(GROUP, &id).await).await?;
    }
    Ok(())
}

fn plan() -> ClusterPlan {
    // A node without a lease calls only devices that have sent a packet within 1.5 heartbeat intervals.
    ClusterPlan::of(3).with_faults().flag("heartbeat-interval", "60s").flag("mqtt-addr", "127.0.0.1:0")
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_devices_leave_a_node_that_is_cut_off() -> anyhow::Result<()> {
    let cluster = plan().start().await?;
    let nodes = cluster.running();
    let fleet = Fleet::attach(&nodes).await?;
    nodes[0].switch(&[Failpoint::RaftCut]).await?;
    fleet.reconnected(DEVICES).await?;
    all_callable(&nodes[2]).await?;
    nodes[0].switch(&[]).await?;
    drop(fleet);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_quorum_disconnects_only_mqtt_scouts_and_they_are_taken_back() -> anyhow::Result<()> {
    let cluster = plan().start().await?;
    let nodes = cluster.running();
    let fleet = Fleet::attach(&nodes).await?;
    nodes[1..].iter().try_for_each(|node| node.kill9())?;
    fleet.reconnected(SCOUTS).await?;
    all_callable(&nodes[0]).await?;
    ensure!(fleet.reconnects.load(Ordering::Relaxed) == SCOUTS, "other devices have followed the scouts");

    nodes[1..].iter().try_for_each(|node| node.start())?;
    cluster.settled(HEAL_TIMEOUT).await?;
    all_callable(&nodes[2]).await?;
    drop(fleet);
    cluster.finish().await
}
