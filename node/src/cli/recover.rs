//! `rollcall cluster recover --unsafe`: creates a new cluster from the data of one surviving node,
//! either immediately or when that node next starts.

use std::{
    io::{self, BufRead, Write},
    path::PathBuf,
};

use clap::{ArgAction, Args};
use rollcall_registry::{
    backup::{Survivor, SurvivorReport, schedule_recovery},
    model::ids::LogIndex,
};
use serde_json::json;

use super::{
    CliError,
    output::{self, Format, Output},
    progress::{blocking, waiting},
    snapshot::print_new_cluster,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall cluster recover --unsafe --data-dir /var/lib/rollcall --yes"];

/// Arguments of `rollcall cluster recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// Confirm that acknowledged changes are lost if the surviving node does not have them
    /// (required)
    #[arg(long = "unsafe", required = true, action = ArgAction::SetTrue)]
    is_unsafe: bool,
    /// Data directory of the surviving node, which must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Recover at the node's next start (within an hour), from the data it has then; the node may
    /// still be running, as in a pod
    #[arg(long)]
    at_next_start: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

impl Recover {
    pub(super) async fn run(self) -> Result<(), CliError> {
        if self.at_next_start {
            return self.order().await;
        }
        let directory = self.data_dir.clone();
        let survivor = waiting("reading the data directory", move || Survivor::examine(&directory)).await??;
        output::print_stderr(&in_words(survivor.report()));
        if !self.yes && !blocking(confirmed).await?? {
            return Err(CliError::Io("not confirmed: nothing was changed".to_owned()));
        }
        let recovered = waiting("creating the new cluster", move || survivor.recover()).await??;
        print_new_cluster(&recovered, &self.data_dir.display().to_string(), self.output.output)
    }

    async fn order(self) -> Result<(), CliError> {
        output::print_stderr(ORDERED);
        if !self.yes && !blocking(confirmed).await?? {
            return Err(CliError::Io("not confirmed: nothing was changed".to_owned()));
        }
        let order = blocking(move || schedule_recovery(&self.data_dir)).await??.display().to_string();
        match self.output.output {
            Format::Json => output::print_json(&json!({ "order": order }))?,
            Format::Text => {
                output::print_line(&format!(
                    "Restart the node to recover. To cancel before then, remove {order}"
                ))?;
            }
        }
        Ok(())
    }
}

/// The warning for `--at-next-start`. Another process is using the data directory, so the command
/// cannot report yet which data will be lost.
const ORDERED: &str = "At its next start, the node will create a new cluster from its data and log what was lost.\n\
    Changes that the other voters acknowledged without this node will be lost permanently.\n\
    All sessions will end, and devices will reconnect.\n\
    The other nodes can never rejoin with their existing data directories.\n\
    If one of them might still return, wait for it instead.";

fn in_words(loss: &SurvivorReport) -> String {
    let index = |at: Option<LogIndex>| at.map_or_else(|| "none".to_owned(), |index| index.to_string());
    let facts = output::facts([
        ("survivor", format!("{} (node {}) of cluster {}", loss.name, loss.node, loss.cluster)),
        ("last log entry", format!("{} (term {})", loss.last_log, loss.last_term)),
        ("committed", format!("{}, or later", index(loss.committed))),
        ("applied on disk", index(loss.snapshot)),
        ("voters", loss.voters.join(", ")),
        ("lost voters", loss.lost_voters.join(", ")),
        ("devices", format!("{} known, {} connected", loss.devices, loss.sessions)),
    ]);
    format!(
        "{facts}\n\n\
         This will create a new cluster from the data above.\n\
         Changes that the lost voters acknowledged after entry {} will be lost permanently.\n\
         Entries up to that one are kept, even if they were never acknowledged.\n\
         All sessions will end, and devices will reconnect.\n\
         The lost nodes can never rejoin with their existing data directories.\n\
         If one of them might still return, wait for it instead.",
        loss.last_log
    )
}

/// Prompts for confirmation and blocks on stdin. Any input other than `yes` declines.
pub(super) fn confirmed() -> io::Result<bool> {
    eprint!("Type yes to continue: ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}
