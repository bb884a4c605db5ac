//! Applies changes to many device records, and reports the result for each device.
//!
//! The API changes one record per request, so a batch is not atomic. Commands therefore plan and
//! validate all changes first, and leave out the devices that are already in the wanted state. A
//! batch that fails or is interrupted can simply be run again.

use std::{cell::Cell, collections::HashMap, error::Error, pin::pin, time::Duration};

use futures::{StreamExt, future::ready, stream};
use rollcall_proto::api::{
    CreateDeviceRequest, DeleteDeviceRequest, DismissDeviceRequest, UpdateDeviceRequest,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::{Client, label::Relabel};
use crate::cli::{
    CliError, Exit,
    exit::Failure,
    limits::{BATCH_IN_FLIGHT, BATCH_RETRY_TIMEOUT},
    output::{self, Format},
    progress,
};

/// The shortest delay before a retry, so that a tiny retry delay does not cause a busy loop.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The planned changes of a command.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) changes: Vec<Change>,
    /// The number of selected devices that need no change.
    pub(super) unchanged: usize,
    /// The devices that a dry run reports as refused, with the reason.
    pub(super) forbidden: HashMap<String, String>,
}

/// A change to one device.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) device_id: String,
    /// The device's row in an imported file.
    pub(super) row: Option<usize>,
    /// The change as a past participle, such as `disabled`.
    pub(super) kind: &'static str,
    /// The new values, if `kind` does not tell them.
    pub(super) detail: String,
    pub(super) request: Request,
}

#[derive(Debug)]
pub(super) enum Request {
    Create(CreateDeviceRequest),
    Update(UpdateDeviceRequest),
    Delete(DeleteDeviceRequest),
    Dismiss(DismissDeviceRequest),
    Relabel(Relabel),
}

/// Whether a batch is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Apply,
    DryRun,
}

impl Mode {
    pub(super) fn of_flag(dry_run: bool) -> Self {
        if dry_run { Self::DryRun } else { Self::Apply }
    }
}

/// The result of a successful request.
#[derive(Default)]
struct Applied {
    /// Whether a deleted device still has an enrolled key.
    has_key: bool,
}

impl FromIterator<Option<Change>> for Batch {
    fn from_iter<I: IntoIterator<Item = Option<Change>>>(planned: I) -> Self {
        let mut batch = Self::default();
        for change in planned {
            match change {
                Some(change) => batch.changes.push(change),
                None => batch.unchanged += 1,
            }
        }
        batch
    }
}

impl Batch {
    /// Sends the requests and prints their results in order. A device that is refused does not stop
    /// the batch, but a failure that would affect every further request does.
    ///
    /// # Errors
    /// Fails if any change was not applied.
    pub(super) async fn run(self, client: &Client, mode: Mode, form: Format) -> Result<(), CliError> {
        let is_stopped = Cell::new(false);
        let results = stream::iter(&self.changes).take_while(|_| ready(!is_stopped.get())).map(
            async |change| match mode {
                Mode::Apply => {
                    (change, with_retries(async || change.request.send(client.clone()).await).await)
                }
                Mode::DryRun => match self.forbidden.get(&change.device_id) {
                    Some(reason) => (change, Err(Status::permission_denied(reason))),
                    None => (change, Ok(Applied::default())),
                },
            },
        );
        let mut results = pin!(results.buffered(BATCH_IN_FLIGHT));
        let bar = progress::devices(self.changes.len() as u64);
        let mut documents = Vec::new();
        let mut changed = 0;
        let mut failed = 0;
        let mut exit = Exit::Refused;
        while let Some((change, result)) = results.next().await {
            match &result {
                Ok(_) => changed += 1,
                Err(status) => {
                    failed += 1;
                    if status.source().is_some() {
                        exit = Exit::Unreachable;
                    }
                    is_stopped.set(is_stopped.get() || affects_all_requests(status));
                }
            }
            match form {
                Format::Json => documents.push(change.as_json(&result)),
                Format::Text => bar.suspend(|| output::print_line(&change.in_words(&result, mode)))?,
            }
            bar.inc(1);
        }
        bar.finish_and_clear();

        let skipped = self.changes.len() - changed - failed;
        let unchanged = self.unchanged;
        if form == Format::Json {
            output::print_json(&json!({
                "dry_run": mode == Mode::DryRun,
                "devices": documents,
                "changed": changed,
                "unchanged": unchanged,
                "failed": failed,
                "skipped": skipped,
            }))?;
        }
        if failed > 0 && mode == Mode::DryRun {
            let text = format!(
                "dry run: {changed} to change, {unchanged} unchanged, {failed} not permitted\n  hint: `rollcall \
                 whoami` lists your permissions"
            );
            return Err(CliError::Local(exit, text));
        }
        if failed > 0 {
            let text = format!(
                "{changed} changed, {unchanged} unchanged, {failed} failed, {skipped} skipped\n  hint: the \
                 command is safe to run again"
            );
            return Err(CliError::Local(exit, text));
        }
        match (form, mode) {
            (Format::Json, _) => {}
            (Format::Text, Mode::Apply) => {
                output::print_stderr(&format!("{changed} changed, {unchanged} unchanged"))
            }
            (Format::Text, Mode::DryRun) => {
                output::print_stderr(&format!("dry run: {changed} to change, {unchanged} unchanged"))
            }
        }
        Ok(())
    }
}

/// Returns whether the credentials, the connection or the cluster failed, rather than one change.
fn affects_all_requests(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::Unavailable | Code::DeadlineExceeded)
        || status.source().is_some()
}

/// Sends a request, retrying for as long as the node asks for it, as it does when the caller exceeds
/// its request rate.
pub(super) async fn with_retries<T>(mut send: impl AsyncFnMut() -> Result<T, Status>) -> Result<T, Status> {
    let deadline = Instant::now() + BATCH_RETRY_TIMEOUT;
    loop {
        let result = Box::pin(send()).await;
        match result.as_ref().err().and_then(|status| status.get_details_retry_info()?.retry_delay) {
            Some(delay) if delay < deadline.duration_since(Instant::now()) => {
                sleep(delay.max(MIN_RETRY_DELAY)).await;
            }
            _ => return result,
        }
    }
}

impl Request {
    async fn send(&self, mut client: Client) -> Result<Applied, Status> {
        match self {
            Self::Create(request) => drop(client.create_device(request.clone()).await?),
            Self::Update(request) => drop(client.update_device(request.clone()).await?),
            Self::Dismiss(request) => drop(client.dismiss_device(request.clone()).await?),
            Self::Relabel(relabel) => relabel.send(client).await?,
            Self::Delete(request) => {
                return Ok(Applied {
                    has_key: client.delete_device(request.clone()).await?.get_ref().has_key,
                });
            }
        }
        Ok(Applied::default())
    }
}

impl Change {
    fn in_words(&self, result: &Result<Applied, Status>, mode: Mode) -> String {
        let Self { device_id, kind, detail, .. } = self;
        let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
        match result {
            Ok(_) if mode == Mode::DryRun => format!("{device_id}: would be {kind}{detail}"),
            Ok(Applied { has_key: true }) => {
                format!("{device_id}: {kind}, but still enrolled: `rollcall enrol revoke` revokes its key")
            }
            Ok(_) => format!("{device_id}: {kind}{detail}"),
            Err(status) if mode == Mode::DryRun => {
                format!("{device_id}: would be refused: {}", status.message())
            }
            Err(status) => {
                let row = self.row.map(|row| format!(" in row {row}")).unwrap_or_default();
                format!("{device_id}: FAILED{row}: {}", describe(status))
            }
        }
    }

    fn as_json(&self, result: &Result<Applied, Status>) -> Value {
        json!({
            "device_id": self.device_id,
            "row": self.row,
            "change": self.kind,
            "detail": self.detail,
            "has_key": result.as_ref().is_ok_and(|applied| applied.has_key),
            "error": result.as_ref().err().map(describe),
        })
    }
}

fn describe(status: &Status) -> String {
    if status.source().is_some() {
        return "the connection was lost, so the change may or may not have been applied".to_owned();
    }
    Failure::of_status(status).to_string().lines().next().unwrap_or_default().to_owned()
}
