//! Starts the cluster, devices and baseline servers of `bench router`, and tunes the connection
//! counts.

use std::collections::BTreeMap;

use anyhow::ensure;
use rollcall_cluster_tests::{Cluster, ClusterPlan};
use tokio::sync::OnceCell;

use super::{
    devices, figures,
    nats::Nats,
    raw_echo,
    redis_lock::RedisLock,
    stream::{self, Expected},
    tls::Encrypted,
    unary,
};
use crate::{children::Helper, limits, load, report::Report};

/// The running cluster and the baselines that it is compared with.
pub(crate) struct Setup {
    pub(crate) cluster: Cluster,
    /// API URL of the origin node, to which callers send all calls.
    pub(crate) entry: String,
    /// URL of the raw echo server.
    pub(crate) raw: String,
    /// The NATS baseline, if it was selected and started successfully.
    pub(crate) nats: Option<Nats>,
    /// The lock-based dispatcher, if it was selected and started successfully.
    pub(crate) redis_lock: Option<RedisLock>,
    /// The best connection count for each target.
    pub(crate) connections: Connections,
    /// A second cluster with TLS, started on first use.
    encrypted: OnceCell<Encrypted>,
    only: String,
    _devices: Helper,
    _raw: Helper,
}

/// The number of connections that callers share, per target.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Connections {
    pub(crate) ours: usize,
    pub(crate) streams: usize,
    pub(crate) raw: usize,
    pub(crate) nats: usize,
}

impl Setup {
    /// Starts all processes, checks that the devices are on the expected nodes, and tunes the
    /// connection counts.
    pub(crate) async fn start(report: &mut Report, only: &str) -> anyhow::Result<Self> {
        // Start even if tests are running other clusters on this machine. Lift the connect rate
        // limit, because the figures measure the nodes' capacity rather than their admission rate.
        let plan = ClusterPlan::of(3).beside_another().flag("connect-rate", "1000000");
        let cluster = plan.start().await?;
        let devices = devices::start(&cluster.device_urls(), None).await?;
        let (raw_process, raw) = raw_echo::start().await?;
        let entry = cluster.nodes[0].api_url();
        let mut setup = Self {
            cluster,
            entry,
            raw,
            nats: None,
            redis_lock: None,
            connections: Connections { ours: 1, streams: 1, raw: 1, nats: 1 },
            encrypted: OnceCell::new(),
            only: only.to_owned(),
            _devices: devices,
            _raw: raw_process,
        };
        setup.start_peers(report).await;
        setup.check().await?;
        setup.tune(report).await?;
        Ok(setup)
    }

    async fn start_peers(&mut self, report: &mut Report) {
        if self.wants(figures::NATS) || self.wants(figures::NATS_DEEP) {
            match Nats::start().await {
                Ok(nats) => self.nats = Some(nats),
                Err(error) => report.not_run("NATS", &format!("{error:#}")),
            }
        }
        if self.wants(figures::REDIS_LOCK) {
            match RedisLock::start().await {
                Ok(dispatcher) => {
                    let retry = dispatcher.retry();
                    report.note(format!("best retry delay for the Redis lock: {retry:?}"));
                    self.redis_lock = Some(dispatcher);
                }
                Err(error) => report.not_run("Redis", &format!("{error:#}")),
            }
        }
    }

    /// Returns `true` if `--only` selects the figure `name`.
    pub(crate) fn wants(&self, name: &str) -> bool {
        name.contains(&self.only)
    }

    /// Returns the TLS cluster, starting it if necessary.
    pub(super) async fn encrypted(&self) -> anyhow::Result<&Encrypted> {
        self.encrypted.get_or_try_init(Encrypted::start).await
    }

    /// Returns the group whose devices the origin node holds.
    pub(crate) fn local(&self) -> String {
        devices::group(0)
    }

    /// Returns a group whose devices another node holds.
    pub(crate) fn remote(&self) -> String {
        devices::group(1)
    }

    async fn check(&self) -> anyhow::Result<()> {
        self.cluster.caught_up(rollcall_cluster_tests::SPREAD_TIMEOUT).await?;
        for (group, node) in [(self.local(), "n1"), (self.remote(), "n2")] {
            let mut caller = unary::UnaryCaller::new(unary::connect(&self.entry).await?, unary::echo(&group));
            let answer = caller.ask().await?;
            ensure!(
                answer.node == node,
                "a device of {group} is attached to the wrong node: {}",
                answer.node
            );
        }
        Ok(())
    }

    /// Finds the connection count with the highest throughput for each target.
    async fn tune(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let [mut ours, mut streams, mut raw, mut nats] = <[Rates; 4]>::default();
        for connections in [limits::CONNECTIONS; limits::TUNING_PASSES].concat() {
            ours.add(connections, unary_rate(&self.entry, &self.remote(), connections).await?);
            raw.add(connections, unary_rate(&self.raw, "", connections).await?);
            let (request, expected) = (unary::echo(&self.remote()), Expected::Replied);
            let (in_flight, window) = (limits::PIPELINED, limits::TUNING);
            let rate = stream::rate(&self.entry, &request, expected, connections, in_flight, window).await?;
            streams.add(connections, rate);
            if let Some(peer) = &self.nats {
                let callers = peer.callers(limits::PIPELINED, connections).await?;
                nats.add(connections, load::rate(callers, limits::TUNING).await?);
            }
        }
        self.connections =
            Connections { ours: ours.best(), streams: streams.best(), raw: raw.best(), nats: nats.best() };
        let Connections { ours, streams, raw, nats } = self.connections;
        report.note(format!(
            "best number of connections: {ours} to Rollcall ({streams} for InvokeStream), {raw} to the raw echo, {nats} to NATS"
        ));
        Ok(())
    }

    pub(crate) async fn finish(self) -> anyhow::Result<()> {
        self.nats.map_or(Ok(()), Nats::finish)?;
        self.redis_lock.map_or(Ok(()), RedisLock::finish)?;
        if let Some(encrypted) = self.encrypted.into_inner() {
            encrypted.finish().await?;
        }
        self.cluster.finish().await
    }
}

/// The sum of the measured rates for each connection count.
#[derive(Default)]
struct Rates(BTreeMap<usize, f64>);

impl Rates {
    fn add(&mut self, connections: usize, rate: f64) {
        *self.0.entry(connections).or_default() += rate;
    }

    fn best(&self) -> usize {
        self.0.iter().max_by(|one, other| one.1.total_cmp(other.1)).map_or(1, |(connections, _)| *connections)
    }
}

async fn unary_rate(url: &str, group: &str, connections: usize) -> anyhow::Result<f64> {
    let callers = unary::UnaryCaller::many(url, &unary::echo(group), limits::CALLERS, connections).await?;
    load::rate(callers, limits::TUNING).await
}
