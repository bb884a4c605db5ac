//! `bench attacks`: measures how abusive traffic affects the latency of legitimate calls.
//!
//! The benchmark starts three nodes with TLS and authentication, and sends calls through one of
//! them at a fixed rate. For each kind of attack, it measures the p99 latency before and while a
//! child process attacks that node. The goal is that the latency at most doubles. It also measures
//! how quickly new access rules take effect on all nodes.

pub(crate) mod attacker;
mod connection;
mod kinds;
mod pattern;
mod rules_latency;

use std::process::ExitCode;

use clap::{Args, ValueEnum};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, SPREAD_TIMEOUT,
    cluster::secured_cluster::{claims, claims_with, rules},
    tokens::TokenIssuer,
};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    children::Helper,
    limits::{ATTACK_ROUNDS, ATTACK_SETTLED, SAMPLE, SMALL_RATE, WARM_UP},
    load,
    report::{Bound, Figure, Report, ReportOptions},
    router::{
        devices,
        unary::{UnaryCaller, connect_as, echo},
    },
};
use kinds::{ATTACKS, Attack, Kind};

const RULES_LATENCY: &str = "until every node obeys `access set`";

/// Options of `bench attacks`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of interleaved before/during measurements per attack.
    #[arg(long, default_value_t = ATTACK_ROUNDS)]
    rounds: usize,
    /// Measure only the attacks and figures whose names contain this string.
    #[arg(long, default_value = "")]
    only: String,
}

/// Runs the benchmark. Each round measures the selected attacks in sequence.
pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let wanted: Vec<_> = ATTACKS.iter().filter(|attack| attack.during.contains(&options.only)).collect();
    let wants_rules_latency = RULES_LATENCY.contains(&options.only);
    let mut figures: Vec<_> = wanted.iter().flat_map(|attack| figures_of(attack)).collect();
    figures
        .extend(wants_rules_latency.then(|| Figure::new(RULES_LATENCY, "ms").goal(Bound::AtMost(1_000.0))));
    let mut report = options.report.begin("Calls under attack", figures).await?;
    report.note(format!("{SMALL_RATE} calls per second through the attacked node, over TLS"));
    report.note(
        "attackers have unrestricted credentials, send at a fixed rate and run at the lowest priority (nice 19)",
    );
    let setup = Setup::start().await?;
    for _ in 0..options.rounds {
        for attack in &wanted {
            setup.measure(attack, &mut report).await?;
        }
        if wants_rules_latency {
            rules_latency::measure(&setup.cluster, &mut report).await?;
        }
    }
    let code = report.finish()?;
    setup.cluster.finish().await?;
    Ok(code)
}

fn figures_of(attack: &Attack) -> [Figure; 3] {
    [
        Figure::new(attack.before, "µs"),
        Figure::new(attack.during, "µs").against(attack.before, Bound::AtMost(2.0)),
        Figure::new(attack.sent, attack.unit),
    ]
}

/// Three nodes with authentication, their devices, and a legitimate caller.
struct Setup {
    cluster: Cluster,
    caller: UnaryCaller,
    /// A token that carries the signature of a different token.
    forged: String,
    _devices: Helper,
}

impl Setup {
    async fn start() -> anyhow::Result<Self> {
        let issuer = TokenIssuer::new()?;
        let plan = ClusterPlan::of(3).beside_another().secured();
        let cluster = plan.access(&rules("shop"), &[("keys.json", &issuer.key_set())]).start().await?;
        let devices = devices::start(&cluster.device_urls(), Some(cluster.certificates()?)).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        let access = cluster.certificates()?.access(Some("harness"))?;
        let channel = connect_as(&cluster.nodes[0].api_url(), &access).await?;
        let caller = UnaryCaller::new(channel, echo(&devices::group(1)));
        Ok(Self { cluster, caller, forged: forged(&issuer), _devices: devices })
    }

    async fn measure(&self, attack: &Attack, report: &mut Report) -> anyhow::Result<()> {
        report.add(attack.before, self.p99().await?);
        let mut attacker = self.attack(attack.kind).await?;
        sleep(WARM_UP).await;
        report.add(attack.during, self.p99().await?);
        attacker.send("enough").await?;
        report.add(attack.sent, attacker.recv().await?.parse()?);
        attacker.kill().await?;
        sleep(ATTACK_SETTLED).await;
        Ok(())
    }

    async fn p99(&self) -> anyhow::Result<f64> {
        Ok(load::at_rate(self.caller.clone(), SMALL_RATE, SAMPLE).await?.percentile_us(0.99))
    }

    /// Starts an attacker process and waits until the attack has begun.
    async fn attack(&self, kind: Kind) -> anyhow::Result<Helper> {
        let kind = kind.to_possible_value().map(|kind| kind.get_name().to_owned()).unwrap_or_default();
        let (node, certificates) = (&self.cluster.nodes[0], self.cluster.certificates()?);
        let mut attacker = Helper::start(&[
            "attacker".to_owned(),
            kind,
            node.api_url(),
            node.device_url(),
            format!("https://{}", node.peer_addr()),
            certificates.directory().display().to_string(),
            self.forged.clone(),
        ])?;
        attacker.expect("begun").await?;
        Ok(attacker)
    }
}

fn forged(issuer: &TokenIssuer) -> String {
    let (good, other) = (issuer.sign(&claims()), issuer.sign(&claims_with(json!({"sub": "mallory"}))));
    let claimed = other.rsplit_once('.').map_or("", |(claimed, _)| claimed);
    let signature = good.rsplit_once('.').map_or("", |(_, signature)| signature);
    format!("{claimed}.{signature}")
}
