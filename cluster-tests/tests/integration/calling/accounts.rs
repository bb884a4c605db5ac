//! Tests calls while nodes are killed: no call executes twice, every failure reports the correct
//! outcome, and no call is lost.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, ensure};
use rollcall_agent::{Agent, AgentHandle, AgentState, Call, HandlerError, Reply};
use rollcall_cluster_tests::{
    Cluster, HEAL_TIMEOUT, SPREAD_TIMEOUT, call,
    history::Ending,
    metric,
    testbed::{CallCounters, Environment, LoadPlan, TestBed},
    wait_until,
};
use rollcall_proto::{
    api::{InvokeRequest, InvokeResponse, Outcome},
    client::{CallError, Client},
};
use tokio::{sync::watch, task::JoinSet};

/// The number of executions per request ID.
#[derive(Debug, Clone, Default)]
struct Executions(Arc<Mutex<HashMap<String, u32>>>);

impl Executions {
    fn begin(&self, request_id: &str) {
        let mut executions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *executions.entry(request_id.to_owned()).or_default() += 1;
    }

    fn of(&self, request_id: &str) -> u32 {
        let executions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        executions.get(request_id).copied().unwrap_or_default()
    }
}

/// Starts a device whose handler records each execution before doing anything else.
fn device(name: &str, servers: Vec<String>, executions: &Executions) -> AgentHandle {
    let executions = executions.clone();
    let agent = Agent::builder(servers).in_order().device(name.to_owned()).capacity(32).group("noted");
    let handler = move |call: Call| {
        executions.begin(&call.request_id);
        async move {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok::<_, HandlerError>(Reply::from(call.payload))
        }
    };
    agent.action("note", handler).start()
}

type FinishedCall = (String, Result<InvokeResponse, CallError>);

/// Makes sequential calls until `stop` is set, and returns them with their results.
async fn caller(client: Client, name: String, mut stop: watch::Receiver<bool>) -> Vec<FinishedCall> {
    let mut ended = Vec::new();
    while !*stop.borrow_and_update() {
        let request_id = format!("{name}-{}", ended.len());
        let timeout = Duration::from_secs(3).try_into().ok();
        let request = InvokeRequest { request_id: request_id.clone(), timeout, ..call("noted", "note") };
        let result = client.invoke(request).await;
        ended.push((request_id, result));
    }
    ended
}

#[tokio::test(flavor = "multi_thread")]
async fn node_kills_cause_no_duplicate_executions_or_wrong_outcomes() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let executions = Executions::default();
    let mut devices = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        let mut servers = cluster.device_urls();
        servers.rotate_left(number);
        devices.push(device(&format!("noted-{}", node.name), servers, &executions));
    }
    for device in &devices {
        wait_until("the device is attached", SPREAD_TIMEOUT, async || {
            let state = device.state().borrow().clone();
            ensure!(matches!(state, AgentState::Attached { .. }), "{state:?}");
            Ok(())
        })
        .await?;
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let client = Client::builder(cluster.nodes.iter().map(|node| node.api_url())).build()?;
    let (stop, stopped) = watch::channel(false);
    let mut callers = JoinSet::new();
    for number in 0..12 {
        callers.spawn(caller(client.clone(), format!("call-{number}"), stopped.clone()));
    }
    for name in ["n1", "n2"] {
        let node = cluster.node(name)?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        node.kill9()?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.start()?;
        cluster.settled(HEAL_TIMEOUT).await?;
    }
    stop.send(true).context("caller tasks exited early")?;
    let ended: Vec<FinishedCall> = callers.join_all().await.into_iter().flatten().collect();

    let mut counts: HashMap<String, u32> = HashMap::new();
    for (request_id, result) in &ended {
        let executed = executions.of(request_id);
        let label = match result {
            Ok(_) => "replied".to_owned(),
            Err(error) => format!("{} {}", error.outcome.as_str_name(), error.reason_name),
        };
        ensure!(executed <= 1, "{request_id} ran {executed} times: {result:?}");
        match result {
            Ok(_) => ensure!(executed == 1, "{request_id} got a reply but never executed"),
            Err(error) if error.outcome == Outcome::NotExecuted => {
                ensure!(executed == 0, "{request_id} executed but was reported as NOT_EXECUTED: {error}");
            }
            Err(error) if error.outcome == Outcome::Executed => {
                ensure!(executed == 1, "{request_id} was reported as EXECUTED but never executed: {error}");
            }
            Err(_) => {}
        }
        *counts.entry(label).or_default() += 1;
    }
    println!("{} calls: {counts:?}", ended.len());
    let answered = counts.get("replied").copied().unwrap_or_default() as usize;
    ensure!(answered > ended.len() / 2, "only {answered} of {} calls got a reply: {counts:?}", ended.len());
    ensure!(counts.values().sum::<u32>() as usize == ended.len(), "{counts:?}");
    wait_until("no call is in flight", SPREAD_TIMEOUT, async || {
        for node in &cluster.nodes {
            let in_flight = metric(node, "rollcall_calls_in_flight").await?;
            ensure!(in_flight == 0.0, "{} has {in_flight} calls in flight", node.name);
        }
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_metrics_match_caller_results_when_holder_is_killed() -> anyhow::Result<()> {
    let mut testbed =
        TestBed::set(Environment::Loopback, 1).await?.context("loopback test bed should be available")?;
    testbed.begin(1).await?;
    let killed = testbed.follower().await?;
    let survivors = testbed.others(&killed);
    let counted = CallCounters::read(&survivors).await?;
    let lost = testbed.devices_on(&killed.name);
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(survivors.clone(), all)).await?;
    let killed_at = testbed.journal.now();
    killed.kill9()?;
    testbed.all_back(&lost, killed_at).await?;
    killed.start()?;
    let mut violations = testbed.check(load).await;
    violations.extend(counted.check(&testbed).await?);
    ensure!(violations.is_empty(), "{violations:#?}");
    let calls = [testbed.journal.calls(), testbed.background.journal.calls()].concat();
    let failed = calls.iter().filter(|call| !call.ending().is_some_and(Ending::is_reply)).count();
    ensure!(failed > 0, "all {} calls got a reply, but killing the holder should fail some", calls.len());
    testbed.finish().await
}
