//! `rollcall serve`: loads the settings, sets up logging and metrics, and runs the node.

use clap::Args;
use rollcall_server::{
    config::{self, ConfigError, Environment, Layers, SettingFlags, Settings, table},
    lifecycle::{self, Ended, stop_on_signals, stop_with_stdin},
    logging, telemetry,
};
use rollcall_transport::{critical_task, exit_on_critical_panic};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use super::{CliError, Exit, output};

/// The `tracing` target of this module. It is set explicitly so that the log filter `rollcall_node`
/// matches all of a node's log lines, whichever crate emits them.
const LOG_TARGET: &str = "rollcall_node::cli::serve";

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall serve --name n1 --data-dir /var/lib/rollcall --join h1:7402,h2:7402,h3:7402 \
     --bootstrap-expect 3 --api-addr 0.0.0.0:7400 --device-addr 0.0.0.0:7401 --peer-addr \
     0.0.0.0:7402 --http-addr 0.0.0.0:7403 --advertise-peer-addr h1:7402"];

/// Arguments of `rollcall serve`.
#[derive(Debug, Args)]
pub struct Serve {
    #[command(flatten)]
    flags: SettingFlags,
}

impl Serve {
    pub(super) async fn run(self) -> Result<(), CliError> {
        disable_core_dumps();
        lifecycle::raise_file_limit();
        exit_on_critical_panic(Exit::Fault.code().into());
        let layers = Layers::gather(&self.flags, &Environment::of_process())?;
        let settings = Settings::from_layers(&layers)?;
        let log = logging::install(&settings.log).map_err(|error| CliError::Io(error.to_string()))?;
        let metrics = telemetry::install_metrics().map_err(|error| CliError::Io(error.to_string()))?;
        tokio::spawn(critical_task(telemetry::keep_up_metrics(metrics.clone(), Some(log.dropped_lines()))));
        config::remember_flags(self.flags.clone());
        let stop = stop_on_signals()?;
        if std::env::var_os(table::LIFELINE_VARIABLE).is_some() {
            stop_with_stdin(stop.clone())?;
        }
        tokio::spawn(reload_on_hangup(self.flags, layers, signal(SignalKind::hangup())?));
        if let Ended::Removed(reason) = Box::pin(lifecycle::serve(settings, metrics, stop)).await? {
            output::print_stderr(&format!("rollcall: {reason}"));
        }
        Ok(())
    }
}

/// Disables core dumps, which would write keys and payloads to disk. Only the soft limit is
/// lowered, so an operator can raise it for the running process.
fn disable_core_dumps() {
    let limit = getrlimit(Resource::Core);
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), ..limit }) {
        output::print_stderr(&format!(
            "rollcall: cannot disable core dumps, so a crash may write keys to disk: {error}"
        ));
    }
}

/// Reloads the settings on each SIGHUP. Invalid settings are logged and ignored.
async fn reload_on_hangup(flags: SettingFlags, started: Layers, mut hangups: tokio::signal::unix::Signal) {
    while hangups.recv().await.is_some() {
        match reload(&flags, &started) {
            Ok(need_restart) if need_restart.is_empty() => {
                tracing::info!(target: LOG_TARGET, log_level = logging::filter(), "reloaded the settings");
            }
            Ok(need_restart) => tracing::warn!(target: LOG_TARGET,
                log_level = logging::filter(),
                need_restart = need_restart.join(", "),
                "reloaded the settings; some changes require a restart"
            ),
            Err(error) => {
                tracing::error!(target: LOG_TARGET, %error, "failed to reload the settings; keeping the previous ones")
            }
        }
    }
}

/// Applies `log_level` and returns the keys of the other changed settings, which require a restart.
fn reload(flags: &SettingFlags, started: &Layers) -> Result<Vec<&'static str>, ConfigError> {
    let layers = Layers::gather(flags, &Environment::of_process())?;
    let settings = Settings::from_layers(&layers)?;
    if let Err(error) = logging::set_filter(&settings.log.filter) {
        tracing::error!(target: LOG_TARGET, %error, "failed to apply the new log_level; keeping the previous one");
    }
    let changed = table::ALL.iter().filter(|setting| layers.get(setting).text != started.get(setting).text);
    Ok(changed.map(|setting| setting.key).filter(|key| *key != table::LOG_LEVEL.key).collect())
}
