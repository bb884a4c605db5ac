//! Simulates 50 phones at two sites, with one process per site. One site stays healthy, and the
//! other is behind an access point that fails.

use anyhow::Context;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use rollcall_agent::{Agent, AgentHandle, Call, HandlerError, Reply};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::tally;
use crate::{
    children::{Helper, parent_gone, send},
    limits::{APP_RESTART, CALL_LASTS, LARGE_BYTES, PHONE_CAPACITY},
    router::devices::echo,
};

pub(super) const SIGN: &str = "sign";
pub(super) const BUSINESS: &str = "business";

/// Returns the group of the phones at `site`.
pub(super) fn group(site: tally::Site) -> &'static str {
    match site {
        tally::Site::Well => "well",
        tally::Site::Behind => "behind",
    }
}

/// The processes of both sites.
pub(super) struct Sites {
    _well: Helper,
    behind: Helper,
}

impl Sites {
    /// Starts both sites and waits until all phones are attached.
    pub(super) async fn start(servers: &[String]) -> anyhow::Result<Self> {
        let mut sites = Vec::new();
        for (site, phones) in [("well", "30"), ("behind", "20")] {
            let mut helper = Helper::start(&["phones", site, phones, &servers.join(",")])?;
            helper.expect("attached").await?;
            sites.push(helper);
        }
        let behind = sites.pop().context("both sites should have been started")?;
        Ok(Self { _well: sites.pop().context("both sites should have been started")?, behind })
    }

    /// Simulates a failed access point by suspending the site's process. Traffic stops, but no
    /// connection is closed.
    pub(super) fn kill_access_point(&self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)
    }

    /// Restores the access point by resuming the site's process.
    pub(super) fn restore_access_point(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let pid = self.behind.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        Ok(kill_process(pid.context("the site process has exited")?, signal)?)
    }
}

/// The phones of one site.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Name of the site, which is also the phones' group.
    site: Name,
    /// Number of phones.
    count: usize,
    /// Comma-separated URLs of the nodes' device listeners.
    #[arg(value_delimiter = ',')]
    servers: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Name {
    Well,
    Behind,
}

/// Attaches the phones, then restarts their apps in turn until the parent exits.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let large = Bytes::from(vec![b'x'; LARGE_BYTES]);
    let mut phones: Vec<AgentHandle> = (0..options.count).map(|at| phone(&options, at, &large)).collect();
    for phone in &phones {
        phone.attached().await?;
    }
    send("attached");
    let restarts = async {
        for at in (0..options.count).cycle() {
            sleep(APP_RESTART).await;
            // Simulate a killed app: it does not detach, and its calls in flight are lost.
            drop(std::mem::replace(&mut phones[at], phone(&options, at, &large)));
        }
    };
    tokio::select! {
        () = restarts => {}
        () = parent_gone() => {}
    }
    Ok(())
}

fn phone(options: &Options, at: usize, large: &Bytes) -> AgentHandle {
    let (site, large) = (
        match options.site {
            Name::Well => "well",
            Name::Behind => "behind",
        },
        large.clone(),
    );
    Agent::builder(options.servers.iter().cloned())
        .device(format!("{site}-{at}"))
        .group(site)
        .label("site", site)
        .capacity(PHONE_CAPACITY)
        .action(SIGN, echo)
        .action(BUSINESS, move |_: Call| {
            let large = large.clone();
            async move {
                sleep(CALL_LASTS).await;
                Ok::<_, HandlerError>(Reply::from(large))
            }
        })
        .start()
}
