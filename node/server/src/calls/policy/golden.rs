//! Runs the golden scripts in `golden/` against the policy rules. Times are in milliseconds.
//!
//! Configuration:
//!
//! - `rules JSON` replaces the rules of the group `sign`.
//! - `target JSON` replaces the rules of every other group.
//! - `timeout TIME` sets the default timeout for subsequent rules.
//! - `nodes COUNT` and `pressure PERCENT` set the cluster size and the node's load.
//!
//! Calls:
//!
//! - `TIME NAME calls CALLER ACTION` starts a call. Optional arguments are `key:KEY`,
//!   `from:ADDRESS`, `device:ID`, `idempotent`, `timeout:TIME`, `label:KEY=VALUE` and metadata as
//!   `KEY=VALUE`.
//! - `TIME NAME answered` and `TIME NAME failed REASON OUTCOME [STAGE]` complete it.
//! - `TIME NAME abandoned [device]` abandons it, optionally while its device has it.
//!
//! Reports and samples:
//!
//! - `TIME peer-report CALLS PER_SECOND IN_FLIGHT ACCOUNT` receives a report from another node.
//! - `TIME expire-reports` expires old reports.
//! - `TIME report` and `TIME samples` print this node's usage report and samples.

use std::{
    collections::BTreeMap,
    fmt::Write,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use metrics::Counter;
use parking_lot::Mutex;
use rollcall_proto::peer;
use rollcall_router::{Call, ClosedGroups, Failure, Outcome, Reason, Reply, Stage};
use rollcall_testkit::{golden, package_path};
use tokio::time::Instant;

use super::{
    chain::{Chain, ChainSource, check_rules},
    fallback::{MARK, stored_reply},
    matcher::CallView,
    reports::{self, PeerReports},
    ruled_call::{Next, Origin, RuleStates, RuledCall},
};
use crate::{access::Identity, calls::Headers, policy_file};

/// The rules of all groups that calls are redirected to.
#[derive(Default)]
struct Target(Mutex<Arc<Chain>>);

impl ChainSource for Target {
    fn chain(&self, _namespace: &str, _group: &str) -> Option<Arc<Chain>> {
        Some(Arc::clone(&self.0.lock()))
    }

    fn closed_groups(&self, _call: &Call, _view: &CallView<'_>) -> Option<Arc<ClosedGroups>> {
        None
    }
}

struct Script {
    start: Instant,
    states: Arc<RuleStates>,
    peers: PeerReports,
    chain: Arc<Chain>,
    target: Arc<Target>,
    default_timeout: Duration,
    pressure: u32,
    calls: BTreeMap<String, RuledCall>,
    abandoned_at_device: BTreeMap<String, Arc<AtomicBool>>,
    effects: String,
}

impl Script {
    fn new() -> Self {
        let states = Arc::<RuleStates>::default();
        Self {
            start: Instant::now(),
            states,
            peers: PeerReports::default(),
            chain: Arc::default(),
            target: Arc::default(),
            default_timeout: Duration::from_secs(30),
            pressure: 0,
            calls: BTreeMap::new(),
            abandoned_at_device: BTreeMap::new(),
            effects: String::new(),
        }
    }

    fn run(&mut self, line: &str) {
        let number = |word: &str| word.parse::<u32>().expect("argument should be a number");
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["rules", ref rules @ ..] => self.chain = self.read(&rules.join(" ")),
            ["target", ref rules @ ..] => {
                let chain = self.read(&rules.join(" "));
                *self.target.0.lock() = chain;
            }
            ["timeout", time] => self.default_timeout = Duration::from_millis(number(time).into()),
            ["nodes", count] => self.states.nodes.store(number(count), Relaxed),
            ["pressure", percent] => self.pressure = number(percent),
            [time, ref rest @ ..] => {
                let now = self.start + Duration::from_millis(number(time).into());
                match *rest {
                    ["report"] => {
                        let mut usages = reports::report(&self.states);
                        usages.sort_by(|one, other| one.name.cmp(&other.name));
                        for peer::Usage { name, calls, per_second, in_flight } in usages {
                            let name = name.replace('\0', "/");
                            self.print_line(format_args!(
                                "{name}: {calls} started, limit {per_second}/s, {in_flight} in flight"
                            ));
                        }
                    }
                    ["peer-report", calls, per_second, in_flight, name] => {
                        let [calls, per_second, in_flight] = [calls, per_second, in_flight].map(number);
                        let usage =
                            peer::Usage { name: name.replace('/', "\0"), calls, per_second, in_flight };
                        let report = peer::ReportUsageRequest {
                            node_id: 2,
                            usages: vec![usage],
                            ..Default::default()
                        };
                        self.peers.apply_report(report, &self.states, now);
                    }
                    ["samples"] => {
                        let samples = self.states.samples.after("default", 0);
                        for sample in samples {
                            let (name, rule) = (&sample.call.request_id, &sample.rule);
                            let end = sample
                                .result
                                .as_ref()
                                .err()
                                .map_or("answered", |failure| failure.reason.as_str());
                            self.print_line(format_args!(
                                "{name}: {end}, sampled by {rule}, took {:?}",
                                sample.elapsed
                            ));
                        }
                    }
                    ["expire-reports"] => self.peers.forget_silent(now),
                    [name, "calls", caller, action, ref details @ ..] => {
                        self.call(name, caller, action, details, now)
                    }
                    [name, "abandoned", ref stage @ ..] => {
                        if stage == ["device"] {
                            self.abandoned_at_device[name].store(true, Relaxed);
                        }
                        self.calls.remove(name).expect("named call should be in flight").abandoned(now);
                    }
                    [name, "answered"] => {
                        let reply = stored_reply(&"device reply".into(), &Headers::default(), now, now);
                        self.ended(name, Ok(reply), now);
                    }
                    [name, "failed", reason, outcome, ref stage @ ..] => {
                        let reason = Reason::ALL
                            .into_iter()
                            .find(|it| it.as_str() == reason)
                            .expect("failure reason should be known");
                        let outcome = Outcome::ALL
                            .into_iter()
                            .find(|it| it.as_str() == outcome)
                            .expect("outcome should be known");
                        let stage = stage.first().and_then(|stage| Stage::from_name(stage));
                        self.ended(name, Err(Failure { stage, ..Failure::new(reason, outcome, "") }), now);
                    }
                    _ => panic!("unknown input {line:?}"),
                }
            }
            [] => {}
        }
    }

    fn print_line(&mut self, effect: std::fmt::Arguments<'_>) {
        writeln!(self.effects, "{effect}").expect("writing to a string cannot fail");
    }

    fn read(&mut self, rules: &str) -> Arc<Chain> {
        let policies = policy_file::read(&format!(r#"{{"policies":[{{"group":"sign","rules":{rules}}}]}}"#));
        let policy = policies.expect("rules should parse").remove(0);
        if let Err(invalid) = check_rules(&policy) {
            self.print_line(format_args!("{invalid}"));
            return Arc::clone(&self.chain);
        }
        let chain = Chain::read(&policy, None, |_, _| Counter::noop()).unwrap_or_default();
        Arc::new(Chain { default_timeout: self.default_timeout, ..chain })
    }

    fn call(&mut self, name: &str, caller: &str, action: &str, details: &[&str], now: Instant) {
        let mut call = Call::new("sign", action, name);
        (call.arrived, call.deadline) = (now, now + Duration::from_secs(30));
        let (mut address, mut metadata) = (None, Vec::new());
        for detail in details {
            match detail.split_once(':').unwrap_or(("", detail)) {
                ("key", key) => call.affinity_key = Some(key.to_owned()),
                ("timeout", time) => {
                    call.deadline = now
                        + Duration::from_millis(
                            time.parse().expect("timeout should be a number of milliseconds"),
                        )
                }
                ("from", from) => address = from.parse().ok(),
                ("device", device) => call.device_id = Some(device.into()),
                ("label", label) => {
                    let (key, value) = label.split_once('=').expect("label should be KEY=VALUE");
                    call.labels.push((key.into(), value.into()));
                }
                (_, "idempotent") => call.idempotent = true,
                (_, entry) => {
                    let (key, value) = entry.split_once('=').expect("metadata should be KEY=VALUE");
                    metadata.push((key.to_owned(), value.to_owned()));
                }
            }
        }
        call.headers = Headers::new(String::new(), metadata.into_iter().collect());
        let mut identity = Identity::everybody();
        caller.clone_into(&mut identity.name);
        let (states, chain, pressure) = (Arc::clone(&self.states), Arc::clone(&self.chain), self.pressure);
        let origin = Origin { caller: &identity, address };
        let (mut ruled, refused) =
            RuledCall::new(states, chain, &call).evaluate(&self.target, &mut call, origin, || pressure, now);
        self.abandoned_at_device.extend(call.abandoned_at_device.clone().map(|flag| (name.to_owned(), flag)));
        for copied in ruled.take_copies() {
            self.print_line(format_args!("{name}: copied to the group {}", copied.call.group));
        }
        self.calls.insert(name.to_owned(), ruled);
        match refused {
            Some(failure) => self.ended(name, Err(failure), now),
            None => {
                let labels: Vec<String> =
                    call.labels.iter().map(|(key, value)| format!(" {key}={value}")).collect();
                self.print_line(format_args!("{name}: admitted{}", labels.concat()));
            }
        }
    }

    fn ended(&mut self, name: &str, mut result: Result<Reply, Failure>, now: Instant) {
        let mut ruled = self.calls.remove(name).expect("named call should be in flight");
        if let Next::Call(call) = ruled.ended(&mut result, now) {
            self.calls.insert(name.to_owned(), ruled);
            return self.print_line(format_args!("{name}: redirected to the group {}", call.group));
        }
        drop(ruled);
        match result {
            Ok(reply) => {
                let by = reply.headers.get(MARK).map(|rule| format!(", by {rule}")).unwrap_or_default();
                let text = String::from_utf8_lossy(&reply.payload).into_owned();
                self.print_line(format_args!("{name}: answered \"{text}\"{by}"));
            }
            Err(failure) => {
                let Failure { reason, outcome, retry_after, .. } = failure;
                let by = failure.rule().map(|rule| format!(", by {rule}")).unwrap_or_default();
                let retry = retry_after.map(|pause| format!(", retry after {pause:?}")).unwrap_or_default();
                self.print_line(format_args!("{name}: {reason} {outcome}{by}{retry}"));
            }
        }
    }
}

#[test]
fn rules_match_golden_scripts() {
    for path in golden::scripts(&package_path!("src/calls/policy/golden")) {
        let mut script = Script::new();
        golden::check_lines(&path, |line| {
            script.run(line);
            mem::take(&mut script.effects)
        });
    }
}
