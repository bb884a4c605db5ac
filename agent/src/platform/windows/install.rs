//! Installs and removes the Windows service.

use std::{
    env, fs,
    path::{self, Path},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context, ensure};
use windows_service::{
    service::{
        ServiceAccess, ServiceAction, ServiceActionType, ServiceErrorControl, ServiceFailureActions,
        ServiceFailureResetPeriod, ServiceInfo, ServiceStartType, ServiceState, ServiceType,
    },
    service_manager::{ServiceManager, ServiceManagerAccess},
};

use super::service::{LOGS, NAME, read_options};

/// The accounts SYSTEM, Administrators and LocalService, whose names depend on the system's language.
const TRUSTED_SIDS: [&str; 3] = ["S-1-5-18", "S-1-5-32-544", "S-1-5-19"];
const RESTART_DELAY: Duration = Duration::from_secs(10);
const STOP_POLL: Duration = Duration::from_millis(200);

fn manager() -> anyhow::Result<ServiceManager> {
    ServiceManager::local_computer(
        None::<&str>,
        ServiceManagerAccess::CONNECT | ServiceManagerAccess::CREATE_SERVICE,
    )
    .context("cannot manage services; run this command as an administrator")
}

pub(super) fn install(config: &Path) -> anyhow::Result<()> {
    let config = path::absolute(config)?;
    let options = read_options(&config)?;
    let manager = manager()?;
    ensure!(
        manager.open_service(NAME, ServiceAccess::QUERY_STATUS).is_err(),
        "the service {NAME} is already installed; run `rollcall-agent service uninstall` first"
    );
    let logs = config.with_file_name(LOGS);
    for directory in options.key_dir.iter().chain([&logs]) {
        fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        restrict(directory, "(OI)(CI)F")?;
    }
    let secrets = [&options.key, &options.token_file, &options.enrol_token_file];
    for file in secrets.into_iter().flatten().filter(|file| file.exists()) {
        restrict(file, "F")?;
    }
    let definition = ServiceInfo {
        name: NAME.into(),
        display_name: "Rollcall agent".into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: env::current_exe()?,
        launch_arguments: vec!["service".into(), "run".into(), config.into()],
        dependencies: Vec::new(),
        account_name: Some(r"NT AUTHORITY\LocalService".into()),
        account_password: None,
    };
    let service = manager
        .create_service(&definition, ServiceAccess::CHANGE_CONFIG | ServiceAccess::START)
        .context("cannot create the service")?;
    let restart = ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::Never,
        reboot_msg: None,
        command: None,
        actions: Some(vec![ServiceAction { action_type: ServiceActionType::Restart, delay: RESTART_DELAY }]),
    };
    service.update_failure_actions(restart).context("cannot configure restarts of the service")?;
    service
        .start::<&str>(&[])
        .context("the service is installed, but cannot start; can LocalService read this binary?")?;
    println!("Started the service {NAME}. Its log is in {}", logs.display());
    Ok(())
}

/// Replaces the inherited permissions of `path` with `rights` for the trusted accounts.
fn restrict(path: &Path, rights: &str) -> anyhow::Result<()> {
    let mut icacls = Command::new("icacls");
    icacls
        .arg(path)
        .args(["/inheritance:r", "/grant:r"])
        .args(TRUSTED_SIDS.map(|sid| format!("*{sid}:{rights}")));
    let output = icacls.output().context("cannot run icacls")?;
    let problem = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cannot restrict access to {}: {}", path.display(), problem.trim());
    Ok(())
}

pub(super) fn uninstall() -> anyhow::Result<()> {
    let access = ServiceAccess::QUERY_STATUS | ServiceAccess::STOP | ServiceAccess::DELETE;
    let service =
        manager()?.open_service(NAME, access).with_context(|| format!("cannot find the service {NAME}"))?;
    loop {
        match service.query_status()?.current_state {
            ServiceState::Stopped => break,
            ServiceState::Running => {
                service.stop().context("cannot stop the service")?;
            }
            _ => {}
        }
        thread::sleep(STOP_POLL);
    }
    service.delete().context("cannot remove the service")?;
    println!("Removed the service {NAME}");
    Ok(())
}
