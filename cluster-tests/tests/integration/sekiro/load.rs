//! Tests many Sekiro and Rollcall devices and callers together: no reply is lost or delivered to
//! the wrong caller.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::future::{join, try_join_all};
use rollcall_cluster_tests::{
    Api, DeviceBuilder, SPREAD_TIMEOUT, SharedClusterGuard, TestDevice, call, retry_if_stalled, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use rollcall_testkit::load::{Schedule, open_loop};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{CLUSTER, address, get, page::Page, phone::Phone};

/// The numbers of Sekiro binary-protocol devices, Sekiro WebSocket devices and Rollcall agents, and
/// the call rate of each kind of caller.
const PHONES: usize = 100;
const PAGES: usize = 50;
const AGENTS: usize = 50;
const CALLS_PER_SECOND: f64 = 50.0;
const GROUP: &str = "crowd";

#[tokio::test(flavor = "multi_thread")]
async fn replies_are_not_lost_or_misrouted_under_load() -> anyhow::Result<()> {
    retry_if_stalled(async || call_for(Duration::from_secs(3)).await).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn replies_are_not_lost_or_misrouted_under_sustained_load() -> anyhow::Result<()> {
    retry_if_stalled(async || call_for(Duration::from_secs(60)).await).await
}

async fn call_for(time: Duration) -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let addresses: Arc<[String]> =
        cluster.nodes.iter().map(|node| address(node)).collect::<Result<_, _>>()?;
    let (_agents, _others) = devices(&cluster, &addresses).await?;
    let apis = cluster.nodes.iter().map(|node| node.api()).collect::<Result<Vec<_>, _>>()?;
    // Sekiro callers call any device, and Rollcall callers call Sekiro devices by ID.
    let calls = open_loop(Schedule::constant(CALLS_PER_SECOND, time), |number, _| {
        join(old_call(Arc::clone(&addresses), number), new_call(apis[number % apis.len()].clone(), number))
    });
    let ended = calls.await?.join_all().await;
    let calls = 2 * ended.len();
    let failed: Vec<_> = ended.into_iter().flat_map(|(old, new)| [old.err(), new.err()]).flatten().collect();
    ensure!(failed.is_empty(), "{} of {calls} calls failed: {:#}", failed.len(), failed[0]);
    cluster.finish().await
}

async fn old_call(addresses: Arc<[String]>, number: usize) -> anyhow::Result<()> {
    let mark = format!("old-{number}");
    let path = format!("/business/invoke?group={GROUP}&action=echo&mark={mark}");
    let answered = get(&addresses[number % addresses.len()], &path).await?;
    let answered: Value = serde_json::from_str(&answered).with_context(|| answered.clone())?;
    // WebSocket devices reply with the parameters directly, without a `data` wrapper.
    let echoed = answered.get("data").unwrap_or(&answered);
    ensure!(echoed["mark"].is_string(), "call {mark} received an unexpected reply: {answered}");
    // Panic so that `retry_if_stalled` does not rerun the test: a stalled machine cannot explain a
    // misrouted reply.
    assert_eq!(echoed["mark"], mark.as_str(), "{answered}");
    Ok(())
}

async fn new_call(api: Api, number: usize) -> anyhow::Result<()> {
    let (mark, old) = (format!("new-{number}"), number % (PHONES + PAGES));
    let payload = Bytes::from(json!({"mark": mark}).to_string());
    let device_id = format!("{GROUP}/{old}");
    let request = InvokeRequest { payload, device_id, ..call(GROUP, "echo") };
    let answered = api.call(request).await.with_context(|| mark.clone())?;
    let echoed: Value = serde_json::from_slice(&answered.payload)?;
    assert!(
        echoed["mark"] == mark.as_str() && echoed["of"] == old,
        "call {mark} received the wrong reply: {answered:?}"
    );
    Ok(())
}

/// Attaches all devices, which echo the parameters of each call. Dropping them disconnects them.
async fn devices(
    cluster: &SharedClusterGuard,
    addresses: &[String],
) -> anyhow::Result<(Vec<TestDevice>, JoinSet<anyhow::Result<()>>)> {
    let agent = |number: usize| async move {
        let node = &cluster.nodes[number % cluster.nodes.len()];
        DeviceBuilder::new(&format!("agent-{number}"), GROUP).capacity(15).attach(&[node.device_url()]).await
    };
    let agents = try_join_all((0..AGENTS).map(agent).map(Box::pin)).await?;
    let mut others = JoinSet::new();
    for number in 0..PHONES + PAGES {
        let (address, id) = (&addresses[number % addresses.len()], number.to_string());
        if number < PHONES {
            let mut phone = Phone::register(address, GROUP, &id).await?;
            others.spawn(async move {
                while let Ok(call) = phone.called().await {
                    phone.answer(call.number, &with_id(&call.parameters, number)?).await?;
                }
                Ok(())
            });
        } else {
            let mut page = Page::register(address, &format!("/register?group={GROUP}&clientId={id}")).await?;
            others.spawn(async move {
                while let Ok((_, call)) = page.called().await {
                    page.send(with_id(&call.to_string(), number)?).await?;
                }
                Ok(())
            });
        }
    }
    wait_until("every node lists all devices", SPREAD_TIMEOUT, async || {
        for address in addresses {
            let list = get(address, &format!("/business/clientQueue?group={GROUP}")).await?;
            let count = list.matches("\",\"").count() + 1;
            ensure!(count == PHONES + PAGES + AGENTS, "node lists {count} devices");
        }
        Ok(())
    })
    .await?;
    Ok((agents, others))
}

/// Adds the ID of the receiving device to `parameters`.
fn with_id(parameters: &str, id: usize) -> anyhow::Result<String> {
    let mut object: Value = serde_json::from_str(parameters)?;
    object["of"] = id.into();
    Ok(object.to_string())
}
