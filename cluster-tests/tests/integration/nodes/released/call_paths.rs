//! Tests every combination of an old or new origin node, holder and agent, with each kind of call.
//! Nodes are upgraded or rolled back one at a time, and each agent stays with its node.

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    Binaries, Cluster, ClusterPlan, FORM_TIMEOUT, HEAL_TIMEOUT, Node, Process, binaries, call, wait_until,
};
use rollcall_proto::{
    api::{
        CreateDeviceRequest, Device, GetGroupPolicyRequest, GroupPolicy, InvokeRequest, SetGroupPolicyRequest,
    },
    client::Client,
};
use rollcall_registry::model::feature_level::FeatureLevel;

use super::release;

const GROUP: &str = "mixed";
/// A device that is registered but never connects.
const REGISTERED: &str = "in-stock";
/// Payload sizes: one that fits in a single frame, and one that is sent in chunks.
const PAYLOAD_BYTES: [usize; 2] = [100, 3_000_000];

/// Starts an agent that has only the address of `node`.
fn start_agent(cluster: &Cluster, node: &Node, programs: &Binaries, device: &str) -> anyhow::Result<Process> {
    let certificates = cluster.certificates()?;
    let file = |name: &str| certificates.file(name).display().to_string();
    let flags = [
        ("--server", node.device_url()),
        ("--device-id", device.to_owned()),
        ("--group", GROUP.to_owned()),
        ("--action", "echo=echo".to_owned()),
        ("--ca", file("ca.pem")),
        ("--cert", file("harness.pem")),
        ("--key", file("harness-key.pem")),
    ];
    let arguments: Vec<String> =
        flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
    Process::spawn(device, &programs.agent, &arguments, &node.logs().join(format!("{device}.log")))
}

/// The records that an administrator has stored.
#[derive(Debug, PartialEq)]
struct Records {
    device: Device,
    policy: GroupPolicy,
}

impl Records {
    async fn store(node: &Node) -> anyhow::Result<Self> {
        let mut registry = node.api()?.registry;
        let device = CreateDeviceRequest {
            device_id: REGISTERED.to_owned(),
            groups: vec!["stock".to_owned()],
            labels: [("site".to_owned(), "hz1".to_owned())].into(),
            disabled: true,
            ..Default::default()
        };
        let device = registry
            .create_device(device)
            .await?
            .into_inner()
            .device
            .context("response should contain the device")?;
        let max_timeout = Some(prost_types::Duration { seconds: 25, nanos: 0 });
        let policy = SetGroupPolicyRequest {
            policy: Some(GroupPolicy { group: GROUP.to_owned(), max_timeout, ..Default::default() }),
            update_mask: Some(prost_types::FieldMask { paths: vec!["max_timeout".to_owned()] }),
        };
        let policy = registry
            .set_group_policy(policy)
            .await?
            .into_inner()
            .policy
            .context("response should contain the policy")?;
        Ok(Self { device, policy })
    }

    async fn read(node: &Node) -> anyhow::Result<Self> {
        let mut api = node.api()?;
        let policy_request = GetGroupPolicyRequest { group: GROUP.to_owned(), ..Default::default() };
        let policy = api
            .registry
            .get_group_policy(policy_request)
            .await?
            .into_inner()
            .policy
            .context("response should contain the policy")?;
        Ok(Self { device: api.device(REGISTERED).await?, policy })
    }

    async fn are_on_all_nodes(&self, cluster: &Cluster) -> anyhow::Result<()> {
        wait_until("each node has the records", HEAL_TIMEOUT, async || {
            for node in &cluster.nodes {
                let read = Self::read(node).await?;
                ensure!(read == *self, "{} has {read:?}, expected {self:?}", node.name);
            }
            Ok(())
        })
        .await
    }
}

/// Calls each device through each node, with a unary call, on a stream, and for a streamed reply.
async fn all_answer(cluster: &Cluster, devices: &[(String, Process)]) -> anyhow::Result<()> {
    let access = cluster.certificates()?.access(Some("harness"))?;
    for node in &cluster.nodes {
        let api = node.api()?;
        let client = Client::builder([node.api_url()]).access(access.clone()).attempts(1).build()?;
        let stream = client.stream(1).await?;
        for (device, _) in devices {
            wait_until("the device is callable", HEAL_TIMEOUT, async || api.echo(GROUP, device).await)
                .await?;
            for bytes in PAYLOAD_BYTES {
                let payload: Bytes = (0..bytes).map(|at| (at % 251) as u8).collect();
                let request = InvokeRequest { device_id: device.clone(), payload, ..call(GROUP, "echo") };
                let answers = [client.invoke(request.clone()).await, stream.call(request.clone()).await];
                for answer in answers {
                    let way = format!("{bytes} bytes to {device} through {}", node.name);
                    ensure!(
                        answer.context(way.clone())?.payload == request.payload,
                        "{way}: reply differs from the request payload"
                    );
                }
                let mut reply = client.stream_reply(request.clone()).await?;
                ensure!(
                    reply.next_piece().await? == Some(request.payload) && reply.next_piece().await?.is_none(),
                    "{device} should send a streaming caller its whole reply through {}",
                    node.name
                );
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn rolling_upgrade_stays_compatible_with_released_nodes_and_agents() -> anyhow::Result<()> {
    let old = &release().await?.binaries;
    let new = binaries().await?;
    let cluster = ClusterPlan::of(3).secured().prepare().await?;
    for node in &cluster.nodes {
        node.start_program(&old.rollcall, &[])?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    let founded = cluster.nodes[0].api()?.cluster().await?;
    let records = Records::store(&cluster.nodes[0]).await?;
    let mut devices = Vec::new();
    for node in &cluster.nodes {
        for (age, programs) in [("old", old), ("new", new)] {
            let device = format!("{age}-on-{}", node.name);
            devices.push((device.clone(), start_agent(&cluster, node, programs, &device)?));
        }
    }
    let level = founded.feature_level;
    for (step, (node, programs)) in [(0, new), (0, old), (0, new), (1, new), (2, new)].into_iter().enumerate()
    {
        let node = &cluster.nodes[node];
        all_answer(&cluster, &devices).await.with_context(|| format!("calls failed before step {step}"))?;
        records
            .are_on_all_nodes(&cluster)
            .await
            .with_context(|| format!("record check failed before step {step}"))?;
        let now = node.api()?.cluster().await?.feature_level;
        ensure!(
            now == level,
            "feature level changed to {now} before step {step}, while a node still runs the old release"
        );
        ensure!(node.stop().await?.success(), "{} did not stop cleanly", node.name);
        node.start_program(&programs.rollcall, &[])?;
        cluster.settled(FORM_TIMEOUT).await?;
    }
    wait_until(
        "the cluster reaches the newest feature level with its ID unchanged",
        HEAL_TIMEOUT,
        async || {
            let now = cluster.nodes[0].api()?.cluster().await?;
            ensure!(
                now.cluster_id == founded.cluster_id && now.feature_level == FeatureLevel::NEWEST.0,
                "{now:?}"
            );
            Ok(())
        },
    )
    .await?;
    all_answer(&cluster, &devices).await.context("calls failed after the upgrade")?;
    records.are_on_all_nodes(&cluster).await.context("record check failed after the upgrade")?;
    drop(devices);
    cluster.finish().await
}
