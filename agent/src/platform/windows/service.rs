//! `rollcall-agent service`, and the agent's life as a Windows service.

use std::{
    env,
    io::Write,
    path::{Path, PathBuf},
    process::{self, ExitCode},
    time::Duration,
};

use anyhow::Context;
use clap::Parser;
use rollcall_logging::LogStyle;
use tokio::sync::Notify;
use tracing_appender::rolling::{RollingFileAppender, Rotation};
use windows_service::{
    service::{
        ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
    },
    service_control_handler::{self, ServiceControlHandlerResult},
    service_dispatcher,
};

use super::install;
use crate::cli::{self, Options};

pub(super) const NAME: &str = "rollcall-agent";
/// The directory for the log files, next to the configuration file.
pub(super) const LOGS: &str = "rollcall-agent-logs";
const LOG_DAYS: usize = 7;
/// The time that a stop may take beyond the grace period of running calls.
const STOP_MARGIN: Duration = Duration::from_secs(10);
/// The seconds that running calls may take without `--grace-s`: as long as a stopping node waits.
const STOP_ESTIMATE_S: u64 = 300;

/// Manages the Windows service `rollcall-agent`. Run these commands as an administrator.
#[derive(Parser)]
#[command(bin_name = "rollcall-agent service")]
enum ServiceCommand {
    /// Install and start the service, which runs this binary from its current location.
    Install {
        /// TOML file with all options of the agent.
        #[arg(long, value_name = "PATH")]
        config: PathBuf,
    },
    /// Stop and remove the service. The configuration, the key and the logs are kept.
    Uninstall,
    /// The command with which Windows starts the service.
    #[command(hide = true)]
    Run { config: PathBuf },
}

fn command() -> ServiceCommand {
    ServiceCommand::parse_from(env::args_os().skip(1))
}

/// Runs a `service` command. Returns `None` if the agent is to run in the foreground.
pub(crate) fn supervise() -> Option<ExitCode> {
    env::args_os().nth(1).filter(|word| word == "service")?;
    let result = match command() {
        ServiceCommand::Install { config } => install::install(&config),
        ServiceCommand::Uninstall => install::uninstall(),
        ServiceCommand::Run { .. } => service_dispatcher::start(NAME, service_main)
            .context("only the service manager can use `service run`"),
    };
    let result = result.inspect_err(|error| eprintln!("error: {error:#}"));
    Some(ExitCode::from(if result.is_ok() { 0 } else { 2 }))
}

extern "system" fn service_main(_count: u32, _arguments: *mut *mut u16) {
    let ServiceCommand::Run { config } = command() else { return };
    if let Err(error) = run(&config) {
        // A service has nowhere else to report that its log cannot be written.
        let _ = log_file(&config).map(|mut log| writeln!(log, "error: {error:#}"));
        // Windows restarts a service that exits without having reported a stop.
        process::exit(1);
    }
}

fn log_file(config: &Path) -> anyhow::Result<RollingFileAppender> {
    let files = RollingFileAppender::builder().rotation(Rotation::DAILY).max_log_files(LOG_DAYS);
    Ok(files.filename_suffix("log").build(config.with_file_name(LOGS))?)
}

#[tokio::main(flavor = "current_thread")]
async fn run(config: &Path) -> anyhow::Result<()> {
    static STOP: Notify = Notify::const_new();
    let manager = service_control_handler::register(NAME, |control| {
        match control {
            ServiceControl::Stop | ServiceControl::Shutdown => STOP.notify_one(),
            ServiceControl::Interrogate => {}
            _ => return ServiceControlHandlerResult::NotImplemented,
        }
        ServiceControlHandlerResult::NoError
    })?;
    let report = |current_state, exit_code, wait_hint| {
        manager.set_service_status(ServiceStatus {
            service_type: ServiceType::OWN_PROCESS,
            current_state,
            controls_accepted: ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN,
            exit_code,
            checkpoint: 0,
            wait_hint,
            process_id: None,
        })
    };
    report(ServiceState::Running, ServiceExitCode::NO_ERROR, Duration::ZERO)?;
    let options = read_options(config)?;
    cli::log::install(&options, log_file(config)?, LogStyle::Plain)?;
    let stop_within =
        Duration::from_secs(options.grace_s.unwrap_or(STOP_ESTIMATE_S).min(u16::MAX.into())) + STOP_MARGIN;
    let stop = async {
        STOP.notified().await;
        if let Err(error) = report(ServiceState::StopPending, ServiceExitCode::NO_ERROR, stop_within) {
            tracing::warn!(%error, "failed to report the stop to the service manager");
        }
        "service stop"
    };
    let code = Box::pin(cli::run(options, stop)).await?;
    let exit_code = match (0..=u8::MAX).find(|number| ExitCode::from(*number) == code) {
        Some(0) => ServiceExitCode::NO_ERROR,
        // A restart cannot help a malformed device or a revoked key.
        Some(refusal @ (3 | 5)) => ServiceExitCode::ServiceSpecific(refusal.into()),
        _ => anyhow::bail!("the agent has failed, and Windows will restart it"),
    };
    Ok(report(ServiceState::Stopped, exit_code, Duration::ZERO)?)
}

/// Reads the file at the absolute path `config`, whose directory becomes the working directory.
pub(super) fn read_options(config: &Path) -> anyhow::Result<Options> {
    env::set_current_dir(config.with_file_name("."))
        .with_context(|| format!("cannot read {}", config.display()))?;
    // Variables are ignored, because those of the installing user would not apply to the service.
    cli::variables::parse(vec![NAME.into(), "--config".into(), config.into()], |_| None)
        .map_err(|error| anyhow::anyhow!("{}", error.to_string().trim_start_matches("error: ").trim_end()))
}
