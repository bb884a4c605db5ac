//! Tests the rules of group policies: they are applied from a file and enforced by every node, even
//! while there is no leader.

use std::{fs, time::Duration};

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, call, metric, refusal, retry_if_stalled,
    sleep_for, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use tokio::time::Instant;
use tonic::Code;

/// Policies that route calls in the group `steered` to devices labelled `version=2` if the `user`
/// metadata matches `a*`, and to the other devices otherwise. Calls to a group without devices,
/// such as `empty`, get a fallback reply.
const RULES: &str = r#"
[[policies]]
rules = [{ name = "nobody", fallback = { reasons = ["NO_DEVICE"], answer = { text = "later" } } }]

[[policies]]
group = "steered"

[[policies.rules]]
name = "canary"
when.metadata = { user = "a*" }
steer.labels = { version = "2" }

[[policies.rules]]
name = "rest"
steer.labels = { "!version" = "2" }
"#;

/// The rate limit of the group `limited`, in calls per second.
const PER_SECOND: u32 = 20;

/// Applies `rules` from a file with a byte order mark and CRLF line endings.
async fn apply(through: &Node, cluster: &Cluster, rules: &str) -> anyhow::Result<()> {
    let file = cluster.scratch().directory("policies")?.join("policies.toml");
    fs::write(&file, format!("\u{feff}{}", rules.replace('\n', "\r\n")))?;
    let output =
        through.cli(&["groups", "policy", "apply", &file.display().to_string(), "--output", "json"]).await?;
    output.json().map(drop)
}

async fn answered_by(through: &Node, user: &str) -> anyhow::Result<String> {
    let metadata = [("user".to_owned(), user.to_owned())].into();
    Ok(through.api()?.call(InvokeRequest { metadata, ..call("steered", "echo") }).await?.device_id)
}

async fn is_steered(cluster: &Cluster) -> anyhow::Result<()> {
    for node in cluster.running() {
        for (user, device) in [("ada", "new"), ("zoe", "old")] {
            let answered = answered_by(&node, user).await?;
            ensure!(answered == device, "call for {user} was misrouted to {answered} through {}", node.name);
        }
    }
    Ok(())
}

/// Calls `group` through all nodes concurrently for a few seconds. Returns the number of successful
/// calls and the elapsed time.
async fn call_repeatedly(cluster: &Cluster, group: &str) -> anyhow::Result<(u32, Duration)> {
    let begun = Instant::now();
    let callers = cluster.running().into_iter().map(|node| async move {
        let (api, mut succeeded) = (node.api()?, 0);
        while begun.elapsed() < Duration::from_secs(4) {
            match api.call(call(group, "echo")).await {
                Ok(_) => succeeded += 1,
                refused => {
                    let refused = refusal(refused)?;
                    ensure!(refused.reason == "RATE_LIMITED" && refused.retry_info, "{refused:?}");
                    ensure!(refused.metadata["rule"] == "few", "{refused:?}");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
        }
        anyhow::Ok(succeeded)
    });
    let succeeded = futures::future::try_join_all(callers).await?;
    Ok((succeeded.iter().sum(), begun.elapsed()))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_enforces_rules_even_without_leader() -> anyhow::Result<()> {
    retry_if_stalled(apply_rules_and_lose_the_leader).await
}

async fn apply_rules_and_lose_the_leader() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    let device = |name: &str, group: &str| DeviceBuilder::new(name, group).capacity(4);
    let _old = device("old", "steered").label("version", "1").attach(&[one.device_url()]).await?;
    let _new = device("new", "steered").label("version", "2").attach(&[two.device_url()]).await?;
    let _limited = device("limited", "limited").capacity(64).attach(&[one.device_url()]).await?;
    let single = DeviceBuilder::new("single", "single").attach(&[two.device_url()]).await?;

    apply(&one, &cluster, RULES).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    is_steered(&cluster).await?;
    let fallback = leader.api()?.call(call("empty", "echo")).await?;
    ensure!(
        fallback.payload == "later" && fallback.metadata["rollcall-fallback"] == "nobody",
        "{fallback:?}"
    );

    // A rate limit is cluster-wide. A per-node limit would admit three times as many calls.
    let few = format!(
        "[[policies]]\ngroup = \"limited\"\nrules = [{{ name = \"few\", limit.per_second = {PER_SECOND} }}]"
    );
    apply(&two, &cluster, &few).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (succeeded, within) = call_repeatedly(&cluster, "limited").await?;
    let max_calls = f64::from(PER_SECOND) * (within.as_secs_f64() + 3.0);
    ensure!(
        succeeded > PER_SECOND && f64::from(succeeded) < max_calls,
        "{succeeded} calls in {within:?} do not match the rate limit"
    );

    // A deny rule also affects running and queued calls, whichever node holds their device.
    let calls =
        [one.start_call(sleep_for("single", 60_000))?, leader.start_call(sleep_for("single", 60_000))?];
    single.runs(1).await?;
    let closed = "[[policies]]\ngroup = \"single\"\nrules = [{ name = \"closed\", deny = {} }]";
    apply(&two, &cluster, closed).await?;
    for call in calls {
        let denied = refusal(call.await?)?;
        ensure!(denied.brief() == (Code::PermissionDenied, "PERMISSION_DENIED", "UNKNOWN"), "{denied:?}");
        ensure!(denied.metadata["rule"] == "closed", "{denied:?}");
    }
    single.runs(0).await?;
    let denied = refusal(leader.api()?.call(call("single", "echo")).await)?;
    ensure!(denied.outcome == "NOT_EXECUTED", "{denied:?}");
    let acted =
        metric(&leader, "rollcall_policy_rule_actions_total{device_namespace=\"default\",group=\"single\",rule=\"closed\",kind=\"deny\"}")
            .await?;
    ensure!(acted == 2.0, "expected the deny rule to apply 2 times, got {acted}");

    // Kill the leader and change the rules. The surviving nodes enforce them, and so does the
    // killed node after it restarts.
    leader.kill9()?;
    is_steered(&cluster).await?;
    let swapped = RULES.replace("\"a*\"", "\"z*\"");
    wait_until("the new leader stores the rules", HEAL_TIMEOUT, async || {
        apply(&one, &cluster, &swapped).await
    })
    .await?;
    leader.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in cluster.running() {
        ensure!(answered_by(&node, "zoe").await? == "new", "{} still applies the previous rules", node.name);
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_give_up_on_a_hung_device_open_its_breaker() -> anyhow::Result<()> {
    retry_if_stalled(give_up_on_a_hung_device).await
}

async fn give_up_on_a_hung_device() -> anyhow::Result<()> {
    const BREAKER: &str = r#"
[[policies]]
group = "hung"
default_timeout = "2s"
rules = [{ name = "guard", breaker = { failure_percent = 1, min_calls = 1, pause = "1m" } }]
"#;
    const GIVE_UP_AFTER: Duration = Duration::from_secs(3);
    let cluster = Cluster::start(3).await?;
    let (holder, other, idle) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("hung", "hung").capacity(2).attach(&[holder.device_url()]).await?;
    apply(&holder, &cluster, BREAKER).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    // With a distant deadline, the callers always give up first.
    let hang =
        InvokeRequest { timeout: Some(Duration::from_secs(25).try_into()?), ..sleep_for("hung", 60_000) };
    let give_up = async |node: &Node| {
        let api = node.api()?;
        ensure!(tokio::time::timeout(GIVE_UP_AFTER, api.call(hang.clone())).await.is_err(), "the call ended");
        anyhow::Ok(())
    };
    tokio::try_join!(give_up(&holder), give_up(&other))?;
    ensure!(device.started() == 2, "{} calls reached the device", device.started());
    for node in [&holder, &other] {
        wait_until("the breaker opens", SPREAD_TIMEOUT, async || {
            let refused = refusal(node.api()?.call(call("hung", "echo")).await)?;
            ensure!(refused.brief().1 == "DEVICE_EJECTED", "{refused:?}");
            Ok(())
        })
        .await?;
    }
    idle.api()?.call(call("hung", "echo")).await?;
    cluster.finish().await
}
