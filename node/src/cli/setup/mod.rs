//! `rollcall setup`: turns a machine with the Debian package into a secured node.
//!
//! The first server creates two private CAs, for server and peer certificates, and an administrator's
//! token. An invitation copies them to a further server, which issues its own certificates. All
//! servers are therefore equal: each can invite another and renew its certificates, and losing the
//! first one loses nothing.

pub(super) mod backup;
mod certificates;
mod device;
mod directory;
mod invitation;
mod server;

use clap::Subcommand;

use self::{directory::Directory, invitation::Invitation};
use super::CliError;

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall setup server n1.example.com",
    "rollcall setup server n1.example.com --own-certificate",
    "rollcall setup server n1.example.com --shared-name fleet.example.com",
    "rollcall setup device kiosk-1 --group kiosks --action uptime=exec:uptime",
    "rollcall setup invite",
    "rollcall setup join n2.example.com",
    "rollcall setup renew",
    "rollcall setup restore rollcall.backup",
];

#[derive(Debug, Subcommand)]
pub enum Setup {
    /// Make this machine the first node of a new cluster.
    ///
    /// Writes settings, certificates, access rules and an administrator's token, starts the systemd
    /// service, and saves the cluster as the current context. It is safe to run again.
    Server {
        #[command(flatten)]
        server: server::Server,
        /// Serve fullchain.pem and privkey.pem from the directory, such as those of certbot, instead
        /// of a certificate from a new private CA
        #[arg(long)]
        own_certificate: bool,
        /// DNS name that resolves to all servers, or to their load balancer. The certificates cover it, and
        /// `setup device` gives it to devices
        #[arg(long, value_name = "HOST", value_parser = server::host)]
        shared_name: Option<String>,
    },
    /// Print a script that installs, enrols and starts the agent on a Debian-based device.
    ///
    /// Pipe it to `sudo sh` on the device within a day. It contains a single-use enrolment token.
    Device(device::Device),
    /// Print an invitation to pipe to `rollcall setup join` on a further server.
    ///
    /// It passes on the keys of the CAs and the administrator's token. It works once, within an hour,
    /// and only until this node restarts.
    Invite(Directory),
    /// Make this machine a further node, with the invitation on standard input.
    Join(server::Server),
    /// Renew the certificates that `rollcall setup` issued to this node, for two years.
    Renew(Directory),
    /// Make this machine the first node of a cluster that is restored from a backup.
    ///
    /// Restores the settings, keys and data of the server that saved the backup, and starts the systemd
    /// service. The machine needs that server's DNS name or address.
    Restore(backup::Restore),
}

impl Setup {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Server { server, own_certificate, shared_name } => {
                let source =
                    if own_certificate { certificates::Source::Own } else { certificates::Source::PrivateCa };
                server.create(source, shared_name.as_deref()).await
            }
            Self::Restore(restore) => restore.run().await,
            Self::Device(device) => device.print_script().await,
            Self::Invite(directory) => Invitation::print(&directory).await,
            Self::Join(server) => server.join(Invitation::from_stdin()?).await,
            Self::Renew(directory) => certificates::renew(&directory),
        }
    }
}
