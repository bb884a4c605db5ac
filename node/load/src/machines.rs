//! Coordinates a distributed test through the cluster under test.
//!
//! A machine is one `rollcall bench --join` process. Each machine attaches as a device in the group
//! `rollcall-bench` and lists that group until enough machines are present. The machine with the
//! smallest id is the coordinator: all machines call its `begin` action, which replies with the
//! members and the start time once the expected number of machines have called it. After the test,
//! each machine calls the `report` action of every other member and merges the reports, so all of
//! them print the same result.

use std::{collections::HashSet, sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_agent::{Agent, AgentHandle, Call, HandlerError, Reply};
use rollcall_proto::{
    api::{InvokeRequest, ListDevicesRequest, Reason, registry_service_client::RegistryServiceClient},
    client::{CallError, Client},
};
use rollcall_server::limits::MAX_PAGE_SIZE;
use rollcall_transport::AuthorizedChannel;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};

use super::{
    device_ids::host_name,
    devices::{DeviceEndpoints, problem_of},
    limits::{ATTACH_TIMEOUT, MACHINE_AWAY, MACHINES, REPORT_TIMEOUT, SHOWN},
    report::{Report, merge},
    team::{Gathering, Team, now},
};

/// The group that the machines join.
const GROUP: &str = "rollcall-bench";
/// The action that replies with the [`Team`] once all machines have called it.
const BEGIN: &str = "begin";
/// The action that replies with a machine's report once its test has finished.
const REPORT: &str = "report";

/// This machine's membership in a distributed test.
pub struct Machines {
    agent: AgentHandle,
    client: Client,
    name: String,
    team: Team,
    report: watch::Sender<Option<Bytes>>,
    /// The names of the machines that have fetched this machine's report.
    fetched_by: watch::Sender<HashSet<Bytes>>,
}

impl Machines {
    /// Joins the test and waits until `count` machines, including this one, are present. Progress
    /// messages are passed to `show`. Returns the start time, as a duration since the Unix epoch.
    ///
    /// # Errors
    /// Fails if the credentials may not attach to, list or call the group, if no node accepts the
    /// device, or if the clocks differ too much.
    pub async fn join(
        count: usize,
        endpoints: DeviceEndpoints,
        client: Client,
        channel: AuthorizedChannel,
        show: impl Fn(String),
    ) -> Result<(Self, Duration), String> {
        let name = format!("bench-{}-{:08x}", host_name(), rand::random::<u32>());
        let (report, fetched_by) = (watch::Sender::default(), watch::Sender::default());
        let agent = start(&name, endpoints, count, report.clone(), fetched_by.clone());
        let mut state = agent.state();
        let attached = state.wait_for(|state| state.is_attached() || state.stopped().is_some());
        if !matches!(timeout(ATTACH_TIMEOUT, attached).await, Ok(Ok(state)) if state.is_attached()) {
            let problem =
                problem_of(&agent.state().borrow()).unwrap_or_else(|| "no node responded".to_owned());
            return Err(format!("{name} cannot join the group {GROUP}: {problem}"));
        }
        let mut machines = Self { agent, client, name, team: Team::default(), report, fetched_by };
        let (mut registry, mut shown) = (RegistryServiceClient::new(channel), 0);
        loop {
            let present = match present(&mut registry).await {
                Ok(present) => present,
                Err(status) if is_permanent(status.code()) => {
                    let why = status.message();
                    return Err(format!("cannot list the devices of group {GROUP}: {why}"));
                }
                Err(status) => {
                    show(format!("looking for the other machines: {}", status.message()));
                    sleep(SHOWN).await;
                    continue;
                }
            };
            if present.len() != shown {
                shown = present.len();
                show(format!("{shown} of {count} machines have joined"));
            }
            // The list may include a dead machine whose session has not ended yet, or machines of
            // another test, so the coordinator decides who takes part.
            let first =
                present.iter().min().filter(|_| present.len() >= count && present.contains(&machines.name));
            if let Some(first) = first {
                match machines.invoke_machine(first, BEGIN, MACHINE_AWAY).await {
                    Ok(team) => {
                        machines.team =
                            serde_json::from_slice(&team).map_err(|error| format!("{first}: {error}"))?;
                        let begin = machines.team.begin(now());
                        return begin
                            .map(|begin| (machines, begin))
                            .map_err(|why| format!("invalid start time from {first}: {why}"));
                    }
                    Err(error) if is_permanent(error.code) => {
                        return Err(format!("cannot call {first}: {error}"));
                    }
                    Err(error) => show(format!("waiting for {first}: {error}")),
                }
            }
            sleep(SHOWN).await;
        }
    }

    /// Publishes this machine's report, fetches the other machines' reports and merges them all.
    ///
    /// # Errors
    /// Fails if a machine is unreachable or its report cannot be merged.
    pub async fn exchange(self, report: Report) -> Result<Report, String> {
        let own = serde_json::to_vec(&report).map_err(|error| error.to_string())?;
        self.report.send_replace(Some(own.into()));
        let mut reports = vec![(self.name.clone(), report)];
        for other in self.others() {
            let report = Box::pin(self.report_of(other)).await;
            let report = report.map_err(|error| format!("cannot fetch the report of {other}: {error}"))?;
            let report = serde_json::from_slice(&report);
            reports.push((
                other.clone(),
                report.map_err(|error| format!("invalid report from {other}: {error}"))?,
            ));
        }
        let (mut fetched_by, others) = (self.fetched_by.subscribe(), self.others().count());
        let all_fetched = fetched_by.wait_for(|fetched_by| fetched_by.len() >= others);
        // Time out, because a machine that has died will never fetch the report.
        let _ = timeout(MACHINE_AWAY, all_fetched).await;
        self.agent.shutdown_within(MACHINE_AWAY).await;
        merge(reports)
    }

    fn others(&self) -> impl Iterator<Item = &String> {
        self.team.machines.iter().filter(|machine| **machine != self.name)
    }

    async fn report_of(&self, machine: &str) -> Result<Bytes, CallError> {
        let end = Instant::now() + REPORT_TIMEOUT;
        loop {
            match self.invoke_machine(machine, REPORT, REPORT_TIMEOUT).await {
                // Retry, because the cluster caps call timeouts and may shed calls while other
                // machines are still generating load.
                Err(error) if is_transient(&error) && Instant::now() < end => sleep(SHOWN).await,
                answer => return answer,
            }
        }
    }

    async fn invoke_machine(
        &self,
        machine: &str,
        action: &str,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let request = InvokeRequest {
            group: GROUP.to_owned(),
            device_id: machine.to_owned(),
            action: action.to_owned(),
            payload: self.name.clone().into(),
            idempotent: true,
            connect_wait: MACHINE_AWAY.try_into().ok(),
            timeout: timeout.try_into().ok(),
            ..InvokeRequest::default()
        };
        self.client.invoke(request).await.map(|answer| answer.payload)
    }
}

/// Lists the ids of the connected machines.
async fn present(registry: &mut RegistryServiceClient<AuthorizedChannel>) -> Result<Vec<String>, Status> {
    let request = ListDevicesRequest {
        group: GROUP.to_owned(),
        connected_only: true,
        page_size: MAX_PAGE_SIZE as i32,
        ..ListDevicesRequest::default()
    };
    let listed = registry.list_devices(request).await?.into_inner();
    Ok(listed.devices.into_iter().map(|device| device.device_id).collect())
}

/// Returns whether fetching a report should be retried after `error`.
fn is_transient(error: &CallError) -> bool {
    error.reason == Reason::Deadline || error.code == Code::ResourceExhausted
}

/// Returns whether an error is permanent.
fn is_permanent(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}

/// Starts the agent that represents this machine in the cluster.
fn start(
    name: &str,
    endpoints: DeviceEndpoints,
    count: usize,
    report: watch::Sender<Option<Bytes>>,
    fetched_by: watch::Sender<HashSet<Bytes>>,
) -> AgentHandle {
    let gathering = Arc::new(Gathering::new(name, count));
    let gather = move |call: Call| {
        let gathering = Arc::clone(&gathering);
        async move {
            let team = gathering.join(std::str::from_utf8(&call.payload)?).await;
            let team = team.ok_or_else(|| HandlerError::new("this machine has joined another test"))?;
            Ok::<_, HandlerError>(Reply::from(serde_json::to_vec(&team)?))
        }
    };
    let serve_report = move |call: Call| {
        let (mut report, fetched_by) = (report.subscribe(), fetched_by.clone());
        async move {
            let report = report.wait_for(Option::is_some).await.ok().and_then(|report| report.clone());
            fetched_by.send_modify(|fetched_by| {
                fetched_by.insert(call.payload);
            });
            report.map(Reply::from).ok_or_else(|| HandlerError::new("the test ended without a report"))
        }
    };
    Agent::builder(endpoints.servers)
        .access(endpoints.access)
        .agent_name(concat!("rollcall-bench/", env!("CARGO_PKG_VERSION")))
        .device(name)
        .group(GROUP)
        .capacity(2 * MACHINES as u32)
        .action(BEGIN, gather)
        .action(REPORT, serve_report)
        .start()
}
