//! Finds the devices that a command changes: those that it names, or those that match selectors.

use std::{
    collections::{BTreeSet, HashMap},
    io::IsTerminal,
};

use clap::Args;
use rollcall_proto::api::{Consistency, Device, GetDeviceRequest, ListDevicesRequest};
use tonic::Status;

use super::{
    Client, Common,
    batch::{Batch, Change, Mode, Request, with_retries},
    filter::{self, Filter},
};
use crate::cli::{CliError, Exit, output, permissions, progress::blocking, recover::confirmed};

/// The flags of the commands that can change many devices.
#[derive(Debug, Args)]
pub(super) struct Selection {
    /// Print the changes without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) common: Common,
    #[command(flatten)]
    filter: Filter,
    /// Every device in the namespace
    #[arg(long, conflicts_with = "Filter")]
    all: bool,
    /// Whether the user must confirm a deletion by selectors.
    #[arg(skip)]
    pub(super) asks: bool,
}

impl Selection {
    pub(super) fn has_selectors(&self) -> bool {
        self.all || self.filter != Filter::default()
    }

    pub(super) fn mode(&self) -> Mode {
        Mode::of_flag(self.dry_run)
    }

    /// Finds the devices, plans a change for each with `plan`, and applies the changes. `plan`
    /// returns `None` for a device that needs no change.
    ///
    /// # Errors
    /// Fails without changing anything if no device matches, a named device does not exist, or
    /// `plan` fails. Also fails if a change is refused.
    pub(super) async fn apply(
        &self,
        named: &[String],
        plan: impl Fn(Device) -> Result<Option<Change>, CliError>,
    ) -> Result<(), CliError> {
        if named.is_empty() != self.has_selectors() {
            let message =
                "either name the devices, or select them with flags such as --group, --label or --all";
            return Err(CliError::Usage(message.to_owned()));
        }
        let mut client = self.common.client().await?;
        let mut devices = Vec::new();
        for device_id in named.iter().collect::<BTreeSet<_>>() {
            devices.push(
                with_retries(async || latest(&mut client, &self.common.namespace, device_id).await).await?,
            );
        }
        if named.is_empty() {
            devices = self.matching(&mut client).await?;
            if self.asks && !self.dry_run {
                self.confirm_deletion(devices.len()).await?;
            }
        }
        let mut forbidden = if self.dry_run { self.forbidden(&devices).await? } else { HashMap::new() };
        let disabled = devices.iter().filter(|device| !device.enabled);
        let disabled: BTreeSet<_> = disabled.map(|device| device.device_id.clone()).collect();
        let batch: Batch = devices.into_iter().map(plan).collect::<Result<_, _>>()?;
        for change in &batch.changes {
            if matches!(change.request, Request::Delete(_)) && disabled.contains(&change.device_id) {
                let reason = "it is disabled, and deleting its record would let it attach again";
                forbidden.entry(change.device_id.clone()).or_insert_with(|| reason.to_owned());
            }
        }
        Batch { forbidden, ..batch }.run(&client, self.mode(), self.common.form()).await
    }

    async fn confirm_deletion(&self, count: usize) -> Result<(), CliError> {
        let effect = format!(
            "this deletes every selected device of the namespace `{}` ({count})",
            self.common.namespace
        );
        if std::io::stdin().is_terminal() {
            output::print_stderr(&effect);
            let declined = || CliError::Usage("nothing was deleted".to_owned());
            return blocking(confirmed).await??.then_some(()).ok_or_else(declined);
        }
        if self.all {
            return Err(CliError::Usage(format!("{effect}: add --yes to confirm; nothing was deleted")));
        }
        Ok(())
    }

    /// Returns the reason for each of `devices` that the caller may not change.
    async fn forbidden(&self, devices: &[Device]) -> Result<HashMap<String, String>, CliError> {
        let caller = permissions::who_am_i(self.common.nodes.connect().await?).await?;
        let reason = |device: &Device| {
            let reason = permissions::check_device(&caller, &self.common.namespace, &device.groups).err()?;
            Some((device.device_id.clone(), reason))
        };
        Ok(devices.iter().filter_map(reason).collect())
    }

    async fn matching(&self, client: &mut Client) -> Result<Vec<Device>, CliError> {
        let Common { namespace, nodes, .. } = &self.common;
        let request = ListDevicesRequest {
            consistency: Consistency::Linearizable.into(),
            ..self.filter.request(namespace)?
        };
        let devices = filter::list(client, request, None, |device| device).await?;
        if devices.is_empty() {
            let hint = self.filter.unknown_name(nodes, namespace).await;
            let hint =
                hint.as_deref().unwrap_or("`rollcall devices list` shows the devices and their labels");
            let text =
                format!("no device of the namespace `{namespace}` matches the selectors\n  hint: {hint}");
            return Err(CliError::Local(Exit::Refused, text));
        }
        Ok(devices)
    }
}

/// Reads a device's record, including every change that has been acknowledged.
pub(super) async fn latest(client: &mut Client, namespace: &str, device_id: &str) -> Result<Device, Status> {
    let request = GetDeviceRequest {
        namespace: namespace.to_owned(),
        device_id: device_id.to_owned(),
        consistency: Consistency::Linearizable.into(),
        ..GetDeviceRequest::default()
    };
    Ok(client.get_device(request).await?.into_inner().device.unwrap_or_default())
}
