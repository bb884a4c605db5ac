//! Runs a load test: inspects the cluster, starts simulated devices, sends the calls and prints the
//! report.

use std::{
    cell::{Cell, RefCell},
    fs::OpenOptions,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use indicatif::{ProgressBar, ProgressStyle};
use rollcall_load::{
    caller::Caller,
    device_group::DeviceGroup,
    device_ids::{DeviceIds, host_name},
    devices::{DeviceEndpoints, Fleet},
    expectation::in_words,
    interrupt::Interrupt,
    machines::Machines,
    report::{Report, node_figures},
    run::{Load, Progress, Run, run},
    target_cluster::TargetCluster,
};
use rollcall_proto::api::{
    Consistency, GetActivityRequest, ListDevicesRequest, WhoAmIRequest,
    cluster_service_client::ClusterServiceClient, registry_service_client::RegistryServiceClient,
};
use rollcall_server::limits::MAX_PAGE_SIZE;
use rollcall_transport::AuthorizedChannel;
use tokio::time::sleep;
use tonic::Status;

use super::{Bench, plan::Plan, show};
use crate::cli::{
    CliError, Exit, nodes, output,
    permissions::{self, Operation},
};

impl Bench {
    pub(super) async fn measure(self) -> Result<ExitCode, CliError> {
        let plan = self.plan().await?;
        let clients = plan.route.clients().map_err(|error| CliError::Usage(format!("--addr: {error}")))?;
        let channel = self.nodes.connect().await?;
        let cluster = examine(channel.clone()).await?;
        let load: Vec<String> = plan.in_words();
        self.announce(&plan, &cluster, &load, channel.clone()).await?;
        if let Some(path) = &self.html {
            // Fail on an unwritable path before sending any calls.
            let opened = OpenOptions::new().append(true).create(true).open(path);
            opened.map_err(|error| CliError::Usage(format!("cannot write {}: {error}", path.display())))?;
        }

        let mut interrupt = Interrupt::catch()?;
        let Plan { load: planned, devices, route } = plan;
        let (mut fleet, mut machines, mut min_index) = (None, None, 0);
        if !devices.is_empty() {
            let started = tokio::select! {
                started = attach(self.endpoints(&cluster, &devices)?, devices.clone()) => started?,
                () = interrupt.caught() => return Ok(Exit::Interrupted.into()),
            };
            fleet = Some(started);
            min_index = present_index(channel.clone(), &devices[0]).await;
        }
        let mut done = match planned {
            Some(mut load) => {
                load.calls.min_index = min_index;
                let caller = Caller::open(route, clients).await?;
                if let Some(count) = self.join {
                    let (joined, begin) = tokio::select! {
                        joined = self.join(count, self.endpoints(&cluster, &[])?, channel.clone()) => joined?,
                        () = interrupt.caught() => return Ok(Exit::Interrupted.into()),
                    };
                    (machines, load.begin) = (Some(joined), begin);
                }
                call(load, caller, &mut interrupt).await?
            }
            None => hold(self.duration, &mut interrupt).await,
        };
        // Query the nodes before detaching the simulated devices, so that they are still counted.
        let nodes = activity(channel, done.start).await;
        let figures = fleet.as_ref().map(Fleet::figures);
        let mut report = Report {
            load: load.into_iter().collect(),
            callers: 1,
            cluster_id: cluster.id,
            start: done.start,
            seconds: done.length.as_secs_f64(),
            unfinished: done.unfinished,
            answered_by_end: Some(done.answered_by_end),
            nodes,
            calls: done.calls,
            devices: figures,
        };
        let mut problem = None;
        if let Some(machines) = machines.filter(|_| !done.is_interrupted) {
            tokio::select! {
                exchanged = machines.exchange(report.clone()) => match exchanged {
                    Ok(joint) => report = joint,
                    Err(why) => problem = Some(format!("the report covers only this machine: {why}")),
                },
                () = interrupt.caught() => done.is_interrupted = true,
            }
        }
        // Detach only now, because other machines may have been calling these devices.
        if let Some(fleet) = fleet {
            fleet.leave().await;
        }
        let is_expected = show::report(&report, &self.expect, self.output.output, self.html.as_deref())?;
        if let Some(problem) = problem {
            return Err(refused(problem));
        }
        Ok(match (done.is_interrupted, is_expected) {
            (true, _) => Exit::Interrupted.into(),
            (false, false) => Exit::Unexpected.into(),
            (false, true) => ExitCode::SUCCESS,
        })
    }

    /// Prints the target cluster and the planned load.
    ///
    /// # Errors
    /// Fails if the load requires confirmation and `--yes` was not given.
    async fn announce(
        &self,
        plan: &Plan,
        cluster: &TargetCluster,
        load: &[String],
        channel: AuthorizedChannel,
    ) -> Result<(), CliError> {
        let kind = if cluster.is_for_trials() {
            "a local development cluster"
        } else {
            "not a local development cluster"
        };
        let names: Vec<&str> = cluster.nodes.iter().map(|node| &*node.name).collect();
        let nodes = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        output::print_stderr(&format!("cluster {}{nodes}: {kind}", cluster.id));
        load.iter().for_each(|line| output::print_stderr(&format!("  {line}")));
        let neighbours = neighbours(channel, &plan.devices, &self.ids(&plan.devices)).await;
        match cluster
            .confirmation_reason(plan.demand(self.join.unwrap_or(1), neighbours))
            .filter(|_| !self.yes)
        {
            Some(confirmation_reason) => {
                Err(CliError::Usage(format!("{confirmation_reason}: add --yes to confirm; nothing was sent")))
            }
            None => Ok(()),
        }
    }

    /// Waits for the other machines of `--join`, printing progress, and returns the agreed start
    /// time.
    async fn join(
        &self,
        count: usize,
        endpoints: DeviceEndpoints,
        channel: AuthorizedChannel,
    ) -> Result<(Machines, Duration), CliError> {
        let shown = RefCell::<String>::default();
        let show = |line: String| {
            if *shown.borrow() != line {
                output::print_stderr(&format!("  {line}"));
                shown.replace(line);
            }
        };
        Machines::join(count, endpoints, self.nodes.client()?, channel, show).await.map_err(refused)
    }

    /// Returns the ids of the simulated devices. The default prefix includes the host name, so that
    /// ids differ between machines.
    fn ids(&self, devices: &[DeviceGroup]) -> DeviceIds {
        let prefix = self.device_prefix.clone().unwrap_or_else(|| format!("bench-{}-", host_name()));
        DeviceIds::new(prefix, devices)
    }

    /// Determines where simulated devices connect: `--device-addr`, or else the addresses that the
    /// nodes advertise.
    ///
    /// # Errors
    /// Fails if no device address is available.
    fn endpoints(
        &self,
        cluster: &TargetCluster,
        devices: &[DeviceGroup],
    ) -> Result<DeviceEndpoints, CliError> {
        let advertised =
            cluster.nodes.iter().map(|node| &node.device_addr).filter(|address| !address.is_empty());
        let servers = match &self.device_addr[..] {
            [] => advertised.map(|address| self.nodes.url_of(address)).collect::<Result<_, _>>()?,
            given => given.to_vec(),
        };
        if servers.is_empty() {
            let message = "cannot determine the nodes' device addresses (none is advertised, or these \
                         credentials may not list nodes): set --device-addr";
            return Err(CliError::Usage(message.to_owned()));
        }
        Ok(DeviceEndpoints { servers, access: self.nodes.load_access()?, ids: self.ids(devices) })
    }
}

/// Fetches the cluster's id, access mode and nodes.
async fn examine(channel: AuthorizedChannel) -> Result<TargetCluster, CliError> {
    let caller = ClusterServiceClient::new(channel.clone()).who_am_i(WhoAmIRequest {}).await?.into_inner();
    let nodes = if permissions::may_call(&caller, "ListNodes") {
        nodes::all(channel).await.unwrap_or_default()
    } else {
        Vec::new()
    };
    let administer = Operation { verb: "administer", ..Operation::default() };
    let is_open = caller.open || (caller.credential == "none" && administer.is_allowed_for(&caller));
    Ok(TargetCluster { id: caller.cluster_id, is_open, nodes })
}

async fn may_read(channel: AuthorizedChannel, group: &DeviceGroup) -> bool {
    let caller = permissions::who_am_i(channel).await.ok();
    caller.is_none_or(|caller| permissions::may(&caller, "read", &group.namespace, Some(&group.group)))
}

/// Counts the connected devices in `groups` that do not belong to this process. Prints a note for
/// each group that cannot be listed.
async fn neighbours(channel: AuthorizedChannel, groups: &[DeviceGroup], ids: &DeviceIds) -> u64 {
    let mut registry = RegistryServiceClient::new(channel.clone());
    let mut found = 0;
    for group in groups {
        let counted = if may_read(channel.clone(), group).await {
            neighbours_in(&mut registry, group, ids).await
        } else {
            Err(Status::permission_denied("this requires the `read` permission"))
        };
        match counted {
            Ok(devices) => found += devices,
            Err(status) => output::print_stderr(&format!(
                "  cannot check for other connected devices in {}/{}: {}",
                group.namespace,
                group.group,
                status.message()
            )),
        }
    }
    found
}

/// Counts a group's connected devices that do not belong to this process, stopping at the first
/// page that has any.
async fn neighbours_in(
    registry: &mut RegistryServiceClient<AuthorizedChannel>,
    group: &DeviceGroup,
    ids: &DeviceIds,
) -> Result<u64, Status> {
    let mut request = ListDevicesRequest {
        namespace: group.namespace.clone(),
        group: group.group.clone(),
        connected_only: true,
        page_size: MAX_PAGE_SIZE as i32,
        ..ListDevicesRequest::default()
    };
    loop {
        let page = registry.list_devices(request.clone()).await?.into_inner();
        let found = page.devices.iter().filter(|device| !ids.contains(&device.device_id)).count();
        if found > 0 || page.next_page_token.is_empty() {
            return Ok(found as u64);
        }
        request.page_token = page.next_page_token;
    }
}

/// Returns a Raft log index at which all currently attached devices are in the registry, or 0 if
/// the caller is not permitted to list `group`.
async fn present_index(channel: AuthorizedChannel, group: &DeviceGroup) -> u64 {
    if !may_read(channel.clone(), group).await {
        return 0;
    }
    let request = ListDevicesRequest {
        namespace: group.namespace.clone(),
        group: group.group.clone(),
        page_size: 1,
        consistency: Consistency::Linearizable.into(),
        ..ListDevicesRequest::default()
    };
    let answer = RegistryServiceClient::new(channel).list_devices(request).await;
    answer.map_or(0, |page| page.into_inner().index)
}

/// Starts the devices and waits until all of them are attached.
async fn attach(endpoints: DeviceEndpoints, groups: Vec<DeviceGroup>) -> Result<Fleet, CliError> {
    let bar = bar(
        "{bar:30} {pos}/{len} simulated devices are attached",
        groups.iter().map(|group| u64::from(group.count)).sum(),
    );
    let fleet = Fleet::start(endpoints, groups);
    let attached = fleet.attached(|count| bar.set_position(count)).await;
    bar.finish_and_clear();
    attached.map_err(refused)?;
    Ok(fleet)
}

/// Builds the error for a test that failed because of the cluster or another machine.
fn refused(problem: String) -> CliError {
    CliError::Local(Exit::Refused, problem)
}

/// Sends the calls while showing a progress bar.
async fn call(load: Load, caller: Caller, interrupt: &mut Interrupt) -> Result<Run, CliError> {
    let bar = bar("{bar:30} {msg}", u64::try_from(load.length().as_millis()).unwrap_or(u64::MAX));
    let shown = Cell::new((0, Duration::ZERO));
    let on_progress = |progress: &Progress<'_>| {
        let Progress { calls, in_flight, elapsed } = progress;
        let (answered_before, before) = shown.replace((calls.answered, *elapsed));
        let rate = (calls.answered - answered_before) as f64
            / elapsed.saturating_sub(before).as_secs_f64().max(0.001);
        let p99 = calls.latencies.percentile(0.99).map_or_else(|| "-".to_owned(), in_words);
        bar.set_position(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
        bar.set_message(format!(
            "{rate:.0} replies/s, p99 {p99}, {} failed, {in_flight} in flight",
            calls.failed()
        ));
    };
    let done = run(load, caller, interrupt, on_progress).await;
    bar.finish_and_clear();
    Ok(done?)
}

/// Keeps the simulated devices available to other callers for `length`, or until interrupted.
async fn hold(length: Option<Duration>, interrupt: &mut Interrupt) -> Run {
    output::print_stderr("  the devices run until Ctrl-C or the end of --duration");
    let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let end = async {
        match length {
            Some(length) => sleep(length).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = end => {}
        // Ctrl-C is the normal way to stop in this mode, so the run is not marked as interrupted.
        () = interrupt.caught() => {}
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Run { start: start.as_secs(), length: now.saturating_sub(start), ..Run::default() }
}

/// Fetches the nodes' own statistics since `start` (Unix seconds). Returns an empty list if the
/// caller lacks permission.
async fn activity(channel: AuthorizedChannel, start: u64) -> Vec<rollcall_load::report::NodeFigures> {
    if !permissions::who_am_i(channel.clone())
        .await
        .is_ok_and(|caller| permissions::may_call(&caller, "GetActivity"))
    {
        return Vec::new();
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let answer = ClusterServiceClient::new(channel).get_activity(GetActivityRequest { intervals: 0 }).await;
    let elapsed = now.saturating_sub(Duration::from_secs(start));
    answer.map(|activity| node_figures(activity.get_ref(), elapsed)).unwrap_or_default()
}

/// Creates a progress bar, which is drawn only if stderr is a terminal.
fn bar(template: &str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    ProgressBar::new(length).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
