//! Child process with many agents that all lose their node simultaneously.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use rollcall_agent::{Access, Agent, AgentHandle, AgentState};
use rollcall_cluster_tests::Certificates;
use tokio::task::JoinSet;

use crate::{
    children::{parent_gone, send},
    limits::STORM_OPENING,
    router::devices::echo,
};

/// The devices and their nodes.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of devices.
    count: usize,
    /// URL of the node that the devices attach to first.
    node: String,
    /// Comma-separated URLs of the nodes to fail over to.
    #[arg(value_delimiter = ',')]
    others: Vec<String>,
    /// Directory with the cluster's certificates, if it uses TLS.
    #[arg(long)]
    certificates: Option<PathBuf>,
}

/// Attaches all devices, reports when half and when all of them have reattached, and runs until the
/// parent exits.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let access = match &options.certificates {
        Some(directory) => Certificates::at(directory).access(Some("harness"))?,
        None => Access::default(),
    };
    let mut agents: Vec<AgentHandle> = Vec::with_capacity(options.count);
    for number in 0..options.count {
        agents.push(agent(&options, &access, number));
        // Stagger the initial attaches, as real devices connect over the course of a day.
        if number >= STORM_OPENING {
            agents[number - STORM_OPENING].attached().await?;
        }
    }
    let mut moves = JoinSet::new();
    for agent in &agents {
        agent.attached().await?;
        let mut state = agent.state();
        let epoch = epoch(&state.borrow()).context("the agent is not attached")?;
        moves.spawn(async move {
            // Waiting cannot fail, because the agent outlives this task.
            let _ = state.wait_for(|state| self::epoch(state).is_some_and(|now| now != epoch)).await;
        });
    }
    send("attached");
    let moved = async {
        for number in 1..=options.count {
            moves.join_next().await;
            if number == options.count.div_ceil(2) {
                send("half");
            }
        }
        send("back");
        std::future::pending::<()>().await
    };
    tokio::select! {
        () = moved => {}
        () = parent_gone() => {}
    }
    Ok(())
}

fn agent(options: &Options, access: &Access, number: usize) -> AgentHandle {
    let others = options.others.iter().filter(|url| **url != options.node).cloned();
    Agent::builder(std::iter::once(options.node.clone()).chain(others))
        .in_order()
        .access(access.clone())
        .device(format!("storm-{number}"))
        .group("storm")
        .action("echo", echo)
        .start()
}

fn epoch(state: &AgentState) -> Option<u64> {
    match state {
        AgentState::Attached { epoch, .. } => Some(*epoch),
        _ => None,
    }
}
