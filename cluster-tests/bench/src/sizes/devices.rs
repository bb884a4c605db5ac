//! Child process with idle devices connected over TLS, with one or many devices per connection.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use rollcall_agent::{Access, AgentState, Device, Site, SiteHandle};
use rollcall_cluster_tests::Certificates;

use crate::{
    children::{parent_gone, send},
    limits::CONNECTING,
    router::devices::echo,
};

/// The devices to connect.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// URL of the node's device listener.
    server: String,
    /// Directory with the cluster's certificates.
    certificates: PathBuf,
    /// Number of connections.
    connections: usize,
    /// Number of devices per connection.
    each: usize,
}

/// Attaches all devices and keeps them connected until the parent exits.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let access = Certificates::at(&options.certificates).access(Some("harness"))?;
    let mut open = Vec::with_capacity(options.connections);
    while open.len() < options.connections {
        let next = (open.len()..options.connections).take(CONNECTING);
        let opening: Vec<_> = next.map(|number| (number, options.site(number, &access))).collect();
        for (number, site) in &opening {
            options.attached(*number, site).await?;
        }
        open.extend(opening);
    }
    send("attached");
    parent_gone().await;
    Ok(())
}

impl Options {
    fn ids(&self, connection: usize) -> impl Iterator<Item = String> {
        let each = self.each;
        // The IDs have the same length as those in the registry benchmarks.
        (0..each).map(move |number| format!("sized-{each:04}-{connection:04}-{number:04}"))
    }

    fn site(&self, connection: usize, access: &Access) -> SiteHandle {
        let site = Site::builder([self.server.clone()]).access(access.clone());
        let device = |id: String| Device::new(id).group("sized").label("site", "one").action("echo", echo);
        self.ids(connection).fold(site, |site, id| site.device(device(id))).start()
    }

    async fn attached(&self, connection: usize, site: &SiteHandle) -> anyhow::Result<()> {
        for id in self.ids(connection) {
            let mut state = site.state("default", &id).context("the device is missing from its site")?;
            state.wait_for(AgentState::is_attached).await?;
        }
        Ok(())
    }
}
