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
    output::{self, Form, Output},
    progress::{blocking, waiting},
    snapshot::print_new_cluster,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall cluster recover --unsafe --data-dir /var/lib/rollcall --yes"];

/// Arguments of `rollcall cluster recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// Required. You accept that acknowledged changes are lost if the survivor does not have them
    #[arg(long = "unsafe", required = true, action = ArgAction::SetTrue)]
    is_unsafe: bool,
    /// The data folder of the surviving node, which must not run
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Make the new cluster when the node starts next, within an hour, from the data that it has then; the node may run now, as in a pod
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
        let folder = self.data_dir.clone();
        let survivor = waiting("reading the data folder", move || Survivor::examine(&folder)).await??;
        output::tell(&in_words(survivor.report()));
        if !self.yes && !blocking(confirmed).await?? {
            return Err(CliError::Io("not confirmed: nothing was changed".to_owned()));
        }
        let recovered = waiting("making the new cluster", move || survivor.recover()).await??;
        print_new_cluster(&recovered, &self.data_dir.display().to_string(), self.output.output)
    }

    async fn order(self) -> Result<(), CliError> {
        output::tell(ORDERED);
        if !self.yes && !blocking(confirmed).await?? {
            return Err(CliError::Io("not confirmed: nothing was changed".to_owned()));
        }
        let order = blocking(move || schedule_recovery(&self.data_dir)).await??.display().to_string();
        match self.output.output {
            Form::Json => output::print_json(&json!({ "order": order }))?,
            Form::Text => {
                output::say(&format!("Start the node again. To undo this before, remove {order}"))?;
            }
        }
        Ok(())
    }
}

/// The warning for `--at-next-start`. Another process is using the data directory, so the losses
/// cannot be determined yet.
const ORDERED: &str = "When the node starts next, it makes a new cluster from the data that it has then, and logs what was lost.\n\
    Changes that the other voters have acknowledged without this node are lost for good. All sessions end; devices connect again.\n\
    The other nodes can never come back with their data folders. If one of them may still come back, wait for it instead.";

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
         This makes a new cluster from these data. Changes that the lost voters have acknowledged after entry {} are lost for good.\n\
         Entries up to it stay, even if they were never acknowledged. All sessions end; devices connect again.\n\
         The lost nodes can never come back with their data folders. If one of them may still come back, wait for it instead.",
        loss.last_log
    )
}

/// Prompts for confirmation and blocks on stdin. Any input other than `yes` declines.
fn confirmed() -> io::Result<bool> {
    eprint!("Type yes to continue: ");
    io::stderr().flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim() == "yes")
}
