//! Measures the throughput and latency of session changes (opens and closes), which the registry
//! batches into Raft entries. Three registries run in separate processes, each driven by in-process
//! callers.

use std::{net::TcpListener, path::Path, time::Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rollcall_cluster_tests::{
    Scratch,
    host::footprint::{directory_bytes, resident_bytes},
};
use serde_json::Value;

use crate::{children::Helper, limits::FOUNDERS};

/// A cluster of registry processes.
pub(crate) struct Registries {
    nodes: Vec<Helper>,
    peers: Vec<String>,
    scratch: Scratch,
}

impl Registries {
    /// Starts the registries and waits until they have formed a cluster.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let scratch = Scratch::new("bench-registry")?;
        // Reserve one extra port for the node that joins later.
        let reserved: Vec<TcpListener> =
            (0..=FOUNDERS).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
        let peers: Vec<String> = reserved
            .iter()
            .map(|listener| listener.local_addr().map(|addr| addr.to_string()))
            .collect::<Result<_, _>>()?;
        drop(reserved);
        let mut registries = Self { nodes: Vec::new(), peers, scratch };
        for _ in 0..FOUNDERS {
            registries.add()?;
        }
        for node in &mut registries.nodes {
            node.expect("joined").await?;
        }
        Ok(registries)
    }

    /// Starts the next node.
    fn add(&mut self) -> anyhow::Result<&mut Helper> {
        let number = self.nodes.len();
        let directory = self.scratch.path().join(format!("n{}", number + 1));
        let mut arguments = vec!["registry-node".to_owned(), number.to_string()];
        arguments.push(directory.display().to_string());
        arguments.extend(self.peers.iter().cloned());
        self.nodes.push(Helper::start(&arguments)?);
        self.nodes.last_mut().context("the node list should not be empty")
    }

    /// Opens `sessions` sessions, spread over all nodes. Returns the rate per second.
    pub(crate) async fn fill(&mut self, sessions: u64) -> anyhow::Result<f64> {
        let (each, begun) = (sessions / self.nodes.len() as u64, Instant::now());
        self.send_to_all(&format!("fill {each}")).await?;
        Ok(sessions as f64 / begun.elapsed().as_secs_f64())
    }

    /// Takes a snapshot on all nodes concurrently. Returns the elapsed seconds.
    pub(crate) async fn snapshot(&mut self) -> anyhow::Result<f64> {
        let begun = Instant::now();
        self.send_to_all("snapshot").await?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Starts a node with an empty data directory, and returns the seconds until it has joined.
    /// Fails if it then has fewer than `sessions` sessions.
    pub(crate) async fn newcomer(&mut self, sessions: u64) -> anyhow::Result<f64> {
        let begun = Instant::now();
        let node = self.add()?;
        node.expect("joined").await?;
        node.send("sessions").await?;
        let reply: Value = serde_json::from_str(&node.recv().await?)?;
        let has = reply["sessions"].as_u64().context("the node's reply has no session count")?;
        ensure!(has >= sessions, "the new node has only {has} of {sessions} sessions after joining");
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Returns the cluster's changes per second with `outstanding` changes in flight in total.
    pub(crate) async fn rate(&mut self, outstanding: usize, millis: u128) -> anyhow::Result<f64> {
        let each = outstanding / self.nodes.len();
        let answers = self.send_to_all(&format!("closed {each} {millis}")).await?;
        let rates: Option<Vec<f64>> = answers.iter().map(|answer| answer["rate"].as_f64()).collect();
        Ok(rates.context("a node's reply has no rate")?.iter().sum())
    }

    /// Returns the median of the nodes' p50 latencies and the highest p99, in microseconds, at a
    /// total of `rate` changes per second.
    pub(crate) async fn latency(&mut self, rate: usize, millis: u128) -> anyhow::Result<(f64, f64)> {
        let each = rate.div_ceil(self.nodes.len());
        let answers = self.send_to_all(&format!("open {each} {millis}")).await?;
        let figure = |name: &str| -> anyhow::Result<Vec<f64>> {
            answers
                .iter()
                .map(|answer| answer[name].as_f64().context("a node's reply has no latency"))
                .collect()
        };
        let mut p50 = figure("p50")?;
        p50.sort_by(f64::total_cmp);
        Ok((p50[p50.len() / 2], figure("p99")?.into_iter().fold(0.0, f64::max)))
    }

    /// Returns the total resident memory and disk usage of all nodes, in bytes.
    pub(crate) fn footprint(&self) -> anyhow::Result<(u64, u64)> {
        let resident =
            self.nodes.iter().filter_map(Helper::pid).map(resident_bytes).sum::<anyhow::Result<_>>()?;
        Ok((resident, directory_bytes(self.scratch.path())?))
    }

    /// Returns the parent directory of the nodes' data directories.
    pub(crate) fn directory(&self) -> &Path {
        self.scratch.path()
    }

    /// Stops the registries and removes their data.
    pub(crate) async fn finish(self) -> anyhow::Result<()> {
        for node in self.nodes {
            node.kill().await?;
        }
        self.scratch.discard()
    }

    async fn send_to_all(&mut self, command: &str) -> anyhow::Result<Vec<Value>> {
        let requests = self.nodes.iter_mut().map(async |node| {
            node.send(command).await?;
            anyhow::Ok(serde_json::from_str::<Value>(&node.recv().await?)?)
        });
        try_join_all(requests).await
    }
}
