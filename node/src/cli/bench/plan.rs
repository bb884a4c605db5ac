//! Turns the arguments of `rollcall bench` into a validated plan of calls and simulated devices.
//! Nothing is sent until the whole plan is valid.

use std::{sync::Arc, time::Duration};

use rollcall_load::{
    call_mix::{CallKind, CallMix},
    caller::{Route, Transport},
    device_group::DeviceGroup,
    limits::{IN_FLIGHT_AT_RATE, IN_FLIGHT_BY_HTTP, OTHER_FILES},
    load_file, replay,
    run::{Load, LoadMode},
    schedule::Schedule,
    target_cluster::Demand,
};
use rollcall_proto::{api::InvokeRequest, client::limits::TIMEOUT};
use rollcall_server::calls::validate;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{Bench, read};
use crate::cli::CliError;

/// The default rate, in calls per second.
const RATE: f64 = 100.0;
/// The default duration of a test.
const DURATION: Duration = Duration::from_secs(10);

/// A validated load test.
pub(super) struct Plan {
    /// `None` if the test only runs simulated devices.
    pub(super) load: Option<Load>,
    pub(super) devices: Vec<DeviceGroup>,
    pub(super) route: Route,
}

impl Bench {
    /// Reads the input files and validates the arguments.
    pub(super) async fn plan(&self) -> Result<Plan, CliError> {
        let mut times = None;
        let (calls, mut devices) = if let Some(path) = &self.file {
            let named = |problem| CliError::Usage(format!("{}: {problem}", path.display()));
            let (calls, devices) =
                load_file::read(&read(path).await?, &self.payload.namespace).map_err(named)?;
            (CallMix::by_share(calls), devices)
        } else if let Some(path) = &self.replay {
            let named = |problem| CliError::Usage(format!("{}: {problem}", path.display()));
            let recording = replay::read(&read(path).await?).map_err(named)?;
            times = Some(recording.times.into());
            (CallMix::in_turn(recording.calls), Vec::new())
        } else {
            self.single().await?
        };
        for group in &mut devices {
            if group.actions.is_empty() {
                group.actions = calls.actions_of(&group.namespace, &group.group);
            }
            if group.actions.is_empty() {
                group.actions.push("*".to_owned());
            }
        }
        let has_payload = self.group.is_some() && calls.has_payloads();
        let load = self.load(calls, times)?;
        if load.is_none() && devices.is_empty() {
            return Err(CliError::Usage("--rate 0 sends no calls, so it requires --devices".to_owned()));
        }
        if load.is_none() && self.join.is_some() {
            let message = "--join is only for machines that send calls: omit it with --rate 0";
            return Err(CliError::Usage(message.to_owned()));
        }
        self.refuse_unused_flags(load.as_ref(), &devices, has_payload).map_err(CliError::Usage)?;
        if !self.device_addr.is_empty() && self.nodes.target()?.credentials.are_saved {
            let message = "a context's credentials are not sent to --device-addr: pass credentials with \
                           --token-file, or with --cert and --key";
            return Err(CliError::Usage(message.to_owned()));
        }
        let route = Route {
            addresses: self.nodes.addresses()?,
            access: self.nodes.load_access()?,
            transport: self.transport.unwrap_or(Transport::Unary),
            connections: self.node_connections.unwrap_or(1),
            timeout: self.timeout.unwrap_or(TIMEOUT),
        };
        let plan = Plan { load, devices, route };
        allow_open_files(plan.open_files()).map_err(CliError::Usage)?;
        Ok(plan)
    }

    /// Builds the calls and simulated devices for the single group and action on the command line.
    async fn single(&self) -> Result<(CallMix, Vec<DeviceGroup>), CliError> {
        let (group, action) =
            (self.group.clone().unwrap_or_default(), self.action.clone().unwrap_or_default());
        validate::literal("group", &group, || false)
            .map_err(|invalid| CliError::Usage(invalid.to_string()))?;
        let request = InvokeRequest {
            namespace: self.payload.namespace.clone(),
            group: group.clone(),
            action,
            payload: self.payload.payload().await?,
            content_type: self.payload.content_type(),
            metadata: self.payload.metadata.iter().cloned().collect(),
            labels: self.payload.labels.iter().cloned().collect(),
            ..InvokeRequest::default()
        };
        let call = CallKind::new(request, self.payload_size.clone(), 1.0).map_err(CliError::Usage)?;
        let mut devices = Vec::new();
        if self.devices.count > 0 {
            let namespace = self.payload.namespace.clone();
            let simulated = DeviceGroup { group, namespace, ..self.devices.clone() };
            simulated.check().map_err(CliError::Usage)?;
            devices.push(simulated);
        }
        Ok((CallMix::by_share(vec![call]), devices))
    }

    /// Builds the schedule of the calls. `times` holds the recorded start times for `--replay`.
    /// Returns `None` if there are no calls to send.
    fn load(&self, calls: CallMix, times: Option<Arc<[Duration]>>) -> Result<Option<Load>, CliError> {
        if self.rate == Some(0.0) || calls.targets().is_empty() {
            return Ok(None);
        }
        let warm_up = self.warm_up.unwrap_or_default();
        let length = self.duration.unwrap_or(DURATION) + warm_up;
        if self.duration.is_some_and(|duration| duration.is_zero()) {
            return Err(CliError::Usage("--duration must be greater than 0s".to_owned()));
        }
        let drive = match (self.rate, self.in_flight, times) {
            (Some(rate), _, _) => LoadMode::Open(Schedule::constant(rate, length)),
            (None, Some(_), _) => LoadMode::Closed(length),
            (None, None, None) => LoadMode::Open(Schedule::constant(RATE, length)),
            (None, None, Some(times)) => {
                LoadMode::Open(Schedule::recorded(times, self.speed.unwrap_or(1.0), self.duration))
            }
        };
        let limit = calls.most_in_flight();
        let default_in_flight =
            if self.transport == Some(Transport::Http) { IN_FLIGHT_BY_HTTP } else { IN_FLIGHT_AT_RATE };
        let in_flight = self.in_flight.unwrap_or(default_in_flight.min(limit));
        if in_flight > limit {
            return Err(CliError::Usage(format!(
                "--in-flight {in_flight} would use too much memory: the limit for this payload size is {limit}"
            )));
        }
        Ok(Some(Load { drive, calls, in_flight, warm_up, begin: Duration::ZERO }))
    }
}

impl Plan {
    /// Returns the total load of `machines` machines that each run this plan. `neighbours` is the
    /// number of other connected devices in the simulated groups.
    pub(super) fn demand(&self, machines: usize, neighbours: u64) -> Demand {
        let rate = match &self.load {
            Some(Load { drive: LoadMode::Open(schedule), .. }) => {
                Some(schedule.busiest_second() * machines as f64)
            }
            Some(Load { drive: LoadMode::Closed(_), .. }) => None,
            None => Some(0.0),
        };
        let in_flight = self.load.as_ref().map_or(0, |load| load.in_flight) * machines;
        let devices = self.devices.iter().map(|group| u64::from(group.count)).sum::<u64>() * machines as u64;
        Demand { rate, in_flight, devices, neighbours }
    }

    /// Describes the plan, with one line for the calls and one for each group of simulated devices.
    pub(super) fn in_words(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(load) = &self.load {
            let targets = load.calls.targets();
            let called = match &targets[..] {
                [target] => (*target).to_owned(),
                targets => format!("{} actions", targets.len()),
            };
            let pace = match &load.drive {
                LoadMode::Open(schedule) => {
                    format!("up to {:.0} calls per second", schedule.busiest_second().ceil())
                }
                LoadMode::Closed(_) => format!("{} concurrent calls", load.in_flight),
            };
            let by = match self.route.transport {
                Transport::Unary => "gRPC",
                Transport::Stream => "gRPC streams",
                Transport::Http => "HTTP",
            };
            let length = humantime::format_duration(Duration::from_millis(load.length().as_millis() as u64));
            lines.push(format!("{pace} to {called} for {length}, over {by}"));
        }
        lines.extend(self.devices.iter().map(|group| {
            let DeviceGroup { count, namespace, group: name, .. } = group;
            let time = group.service_time.as_ref().map_or("immediately".to_owned(), |times| format!("in {times}"));
            let connections = group.connections();
            format!("{count} simulated devices in {namespace}/{name} on {connections} connections, replying {time}")
        }));
        lines
    }

    /// Returns the number of file descriptors that the test needs.
    fn open_files(&self) -> u64 {
        let callers = match (&self.load, self.route.transport) {
            (Some(load), Transport::Http) => load.in_flight as u64,
            _ => self.route.addresses.len() as u64 * u64::from(self.route.connections),
        };
        callers + self.devices.iter().map(|group| u64::from(group.connections())).sum::<u64>() + OTHER_FILES
    }
}

/// Raises the soft limit on open files to `needed`, if the hard limit allows.
fn allow_open_files(needed: u64) -> Result<(), String> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    let raised = Rlimit { current: Some(needed), maximum };
    if maximum.is_none_or(|maximum| maximum >= needed) && setrlimit(Resource::Nofile, raised).is_ok() {
        return Ok(());
    }
    let limit = maximum.or(current).unwrap_or_default();
    Err(format!(
        "the connections need {needed} open files, but the limit is {limit}: raise it with `ulimit -n`"
    ))
}
