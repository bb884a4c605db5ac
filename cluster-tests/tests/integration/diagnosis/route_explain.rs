//! Tests that `ExplainRoute` agrees with real calls, and has no effect on them.

use std::time::Duration;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, call, refusal, sleep_for,
    wait_until,
};
use rollcall_proto::api::{ExplainRouteRequest, ExplainRouteResponse, InvokeRequest, Reason};
use serde_json::{Value, json};

use super::fleet::{Fleet, STATES, wait_for_queue};

/// What happens to a call, as far as a caller can tell.
#[derive(Debug, PartialEq)]
enum Fate {
    ReachesDevice,
    FallbackReplies,
    Fails { reason: String, rule: String },
}

/// Rule lists that cover every kind of rule, with calls that match and calls that do not.
fn policies() -> Vec<Value> {
    let reply = json!({"name": "reply", "fallback": {"answer": {"text": "later"}}});
    let redirect = json!({"name": "redirect", "fallback": {"group": "spare"}});
    let open = json!({"name": "open", "breaker": {"open": true}});
    vec![
        json!([]),
        json!([{"name": "no-echo", "when": {"actions": ["echo"]}, "deny": {}}]),
        json!([{"name": "no-test", "when": {"metadata": {"stage": "test"}}, "deny": {}}, reply]),
        json!([{"name": "half", "when": {"percent": 50}, "deny": {}}]),
        json!([{"name": "echo-only", "when": {"actions": ["echo"]}, "allow": {}}]),
        json!([{"name": "wide", "limit": {"in_flight": 1000}}, {"name": "low", "priority": {"low": false}}]),
        json!([open]),
        json!([open, redirect]),
        json!([{"name": "gold", "steer": {"labels": {"tier": "gold"}}}]),
        json!([{"name": "iron", "steer": {"labels": {"tier": "iron"}}}]),
        json!([reply]),
        json!([redirect]),
        json!([{"name": "copy", "copy": {"group": "spare"}}, {"name": "sample", "sample": {}}]),
    ]
}

async fn set_rules(cluster: &Cluster, groups: &[&str], rules: &Value) -> anyhow::Result<()> {
    let policies: Vec<_> = groups.iter().map(|group| json!({"group": group, "rules": rules})).collect();
    let request = json!({"policies": policies, "update_mask": "rules"});
    let (status, body) = cluster.nodes[0].post_json("RegistryService/ApplyGroupPolicies", &request).await?;
    ensure!(status == 200, "{rules}: {body}");
    cluster.caught_up(SPREAD_TIMEOUT).await
}

async fn explain(api: &Api, call: &InvokeRequest) -> anyhow::Result<ExplainRouteResponse> {
    let InvokeRequest { group, action, device_id, metadata, request_id, .. } = call.clone();
    let request =
        ExplainRouteRequest { group, action, device_id, metadata, request_id, ..Default::default() };
    Ok(api.registry.clone().explain_route(request).await?.into_inner())
}

fn predicted(route: &ExplainRouteResponse) -> Fate {
    match &route.failure {
        None if route.reachable => Fate::ReachesDevice,
        None => Fate::FallbackReplies,
        Some(failure) => Fate::Fails {
            reason: failure.reason().as_str_name().trim_start_matches("REASON_").to_owned(),
            rule: failure.rule.clone(),
        },
    }
}

/// Makes a real call. One that enters the queue of the device `busy` has reached it.
async fn observed(api: &Api, request: InvokeRequest) -> anyhow::Result<Fate> {
    let may_queue = request.group == "busy";
    let result = tokio::select! {
        result = api.call(request) => Some(result),
        queued = wait_for_queue(api, "busy", 1), if may_queue => queued.map(|()| None)?,
    };
    Ok(match result {
        None => wait_for_queue(api, "busy", 0).await.map(|()| Fate::ReachesDevice)?,
        Some(Ok(reply)) if reply.device_id.is_empty() => Fate::FallbackReplies,
        Some(Ok(_)) => Fate::ReachesDevice,
        Some(failed) => {
            let mut refused = refusal(failed)?;
            Fate::Fails { rule: refused.metadata.remove("rule").unwrap_or_default(), reason: refused.reason }
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn verdict_matches_real_call_in_every_state_under_every_rule() -> anyhow::Result<()> {
    let fleet = Fleet::start().await?;
    let cluster = &fleet.cluster;
    let _spare =
        DeviceBuilder::new("spare", "spare").capacity(64).attach(&[cluster.nodes[0].device_url()]).await?;
    let groups: Vec<_> = STATES.iter().map(|(name, _)| *name).chain(["unknown"]).collect();
    let apis = [cluster.nodes[0].api()?, cluster.nodes[1].api()?, fleet.operator()?];
    let mut fates = Vec::new();
    for rules in policies() {
        set_rules(cluster, &groups, &rules).await?;
        for group in &groups {
            // The devices do not offer `missing`, and the caller may not invoke `secret`.
            let calls = [("echo", *group, 0), ("echo", "", 0), ("echo", *group, 1), ("echo", "", 1)];
            for (action, device, client) in calls.into_iter().chain([
                ("missing", *group, 0),
                ("missing", "", 1),
                ("secret", "", 0),
                ("echo", *group, 2),
            ]) {
                let request = InvokeRequest {
                    device_id: device.into(),
                    request_id: format!("r{}", fates.len()),
                    metadata: [("stage".into(), ["test", "live", "live"][fates.len() % 3].into())].into(),
                    ..call(group, action)
                };
                let route = explain(&apis[client], &request).await?;
                let fate = observed(&apis[client], request.clone()).await?;
                ensure!(predicted(&route) == fate, "with {rules}, {request:?} got {fate:?}, but {route:#?}");
                fates.push(fate);
            }
        }
    }
    ensure!(fates.contains(&Fate::ReachesDevice) && fates.contains(&Fate::FallbackReplies));
    for expected in
        "NO_DEVICE NOT_CONNECTED QUEUE_FULL DEVICE_EJECTED DEVICE_DISABLED ACTION_UNKNOWN PERMISSION_DENIED"
            .split(' ')
    {
        let occurred =
            fates.iter().any(|fate| matches!(fate, Fate::Fails { reason, .. } if reason == expected));
        ensure!(occurred, "no call failed with {expected}");
    }

    let node = &cluster.nodes[0];
    let hung = node.cli(&["route", "explain", "ejected"]).await?;
    ensure!(
        hung.stdout.starts_with("NOT reachable from n1: the call would fail with DEVICE_EJECTED"),
        "{hung:?}"
    );
    for (caller, reason) in
        [("anyone", "PERMISSION_DENIED"), ("token:shop", ""), ("token:former", "UNAUTHENTICATED")]
    {
        let route = node
            .cli(&["route", "explain", "ready", "--action", "fail", "--caller", caller, "-o", "json"])
            .await?;
        ensure!(route.json()?["failure"]["reason"].as_str().unwrap_or_default() == reason, "{route:?}");
    }
    let misspelt = node.cli(&["route", "explain", "ready", "--caller", "token:shpo"]).await?;
    ensure!(misspelt.code != Some(0) && misspelt.stderr.contains("token:NAME"), "{misspelt:?}");
    fleet.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_and_breakers_are_reported_but_not_affected() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("caller-in-flight", "2").start().await?;
    let node = &cluster.nodes[0];
    let api = node.api()?;
    let device = DeviceBuilder::new("door-1", "doors").capacity(8).attach(&[node.device_url()]).await?;
    let agree_on = async |action: &str, reason: &str, rule: &str| {
        let expected = Fate::Fails { reason: reason.to_owned(), rule: rule.to_owned() };
        let route = explain(&api, &call("doors", action)).await?;
        ensure!(predicted(&route) == expected, "{route:#?}");
        let fate = observed(&api, call("doors", action)).await?;
        ensure!(fate == expected, "{fate:?}");
        Ok(())
    };
    let rules = json!([
        {"name": "one", "when": {"actions": ["sleep"]}, "limit": {"in_flight": 1}},
        {"name": "slow", "when": {"actions": ["echo"]}, "limit": {"per_second": 1}},
        {"name": "fuse", "when": {"actions": ["fail"]}, "breaker": {"failure_percent": 50, "min_calls": 1, "pause": "600s"}},
        {"name": "keep", "sample": {}},
    ]);
    set_rules(&cluster, &["doors"], &rules).await?;
    for _ in 0..5 {
        ensure!(explain(&api, &call("doors", "echo")).await?.reachable, "explaining used up the rate limit");
    }
    ensure!(device.started() == 0, "explaining called the device");

    ensure!(refusal(api.call(call("doors", "fail")).await)?.reason == "DEVICE_ERROR");
    agree_on("fail", "DEVICE_EJECTED", "fuse").await?;
    let doctor = node.cli(&["doctor"]).await?;
    ensure!(doctor.stdout.contains("circuit breaker `fuse` of group doors is open on n1"), "{doctor:?}");

    let _first = node.start_call(sleep_for("doors", 25_000))?;
    device.runs(1).await?;
    agree_on("sleep", "RATE_LIMITED", "one").await?;
    let counted = node.metrics().await?;
    for rule in ["one", "fuse"] {
        let series = counted.lines().find(|line| line.contains(&format!("rule=\"{rule}\""))).context(rule)?;
        ensure!(series.ends_with(" 1"), "only the real call should be counted: {series}");
    }

    // A half-open breaker admits only a few probes, and explaining must not take them.
    let rules = json!([{"name": "quick", "breaker": {"failure_percent": 50, "min_calls": 1, "pause": "2s"}}]);
    set_rules(&cluster, &["doors"], &rules).await?;
    ensure!(refusal(api.call(call("doors", "fail")).await)?.reason == "DEVICE_ERROR");
    wait_until("the breaker is half-open", HEAL_TIMEOUT, async || {
        ensure!(explain(&api, &call("doors", "echo")).await?.reachable);
        Ok(())
    })
    .await?;
    for _ in 0..20 {
        ensure!(explain(&api, &call("doors", "echo")).await?.reachable, "explaining used up the probes");
    }

    let timeout = Duration::from_secs(60).try_into().ok();
    let _second = node.start_call(InvokeRequest { timeout, ..sleep_for("doors", 25_000) })?;
    device.runs(2).await?;
    let route = explain(&api, &call("doors", "echo")).await?;
    ensure!(route.failure.is_some_and(|failure| failure.reason() == Reason::RateLimited));
    agree_on("echo", "RATE_LIMITED", "").await?;
    cluster.finish().await
}
