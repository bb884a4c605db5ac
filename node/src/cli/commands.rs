//! `rollcall commands`: sends device commands, which the cluster stores until the device connects,
//! and shows their state.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use rollcall_proto::api::{
    CancelCommandRequest, CancelCommandsRequest, Command, CommandState, CountCommandsRequest,
    GetCommandRequest, ListCommandsRequest, SendCommandRequest, WatchCommandsRequest,
    command_service_client::CommandServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use serde_json::{Value, json};

use super::{
    CliError, client,
    commands_connection::Connection,
    commands_format::{
        answer, as_json, attempts, count_in_words, counts_as_json, counts_by_state, in_words, state, time,
    },
    commands_watch,
    commands_waves::{MaxFailed, Rollout, Waves},
    exit::Exit,
    format,
    output::{self, Form, Output},
    pages,
    payload_args::PayloadArgs,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall commands send sign update @firmware.json --device phone-1 --command-key update-7 --ttl 7d",
    "rollcall commands send sign reload --label site=hz1 --max-attempts 1 --output json",
    "rollcall commands send sign update @v2.json --command-key v2 --waves 1,10,100 --max-failed 2%",
    "rollcall commands get 77309411328",
    "rollcall commands list --device phone-1 --state queued --state failed",
    "rollcall commands list --command-key v2 --count",
    "rollcall commands cancel 77309411328",
    "rollcall commands cancel --command-key v2",
    "rollcall commands watch --group sign --command-key update-7",
];

/// How long a rollout waits for a cluster that is unreachable or has no leader.
const ROLLOUT_PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub enum Commands {
    /// Send a command to a device, or to each device of a group, as soon as it is connected.
    Send(SendArgs),
    /// Show one command, with its answer.
    Get(Get),
    /// List commands, the oldest first.
    List(List),
    /// Cancel a command that has not ended, or all commands of a key.
    Cancel(Cancel),
    /// Print commands as they are, then their changes until Ctrl-C.
    Watch(Watch),
}

/// Arguments of `rollcall commands send`.
#[derive(Debug, Args)]
pub struct SendArgs {
    /// The group that the device belongs to
    group: String,
    /// The action to run
    action: String,
    #[command(flatten)]
    payload: PayloadArgs,
    /// The device [default: each device of the group, connected or not]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    device: String,
    /// A name of your own: sent again with it, a device gets no second command [default: made by the node]
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    command_key: String,
    /// How long the command may wait and run altogether [default: 1 day]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    ttl: Option<Duration>,
    /// How often it may be sent to the device; 1: at most once [default: 10]
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    max_attempts: u32,
    /// How long the device may take each time [default: as long as a call]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    timeout: Option<Duration>,
    /// Send to these rising percentages of the devices, each after the previous wave has ended; such as 1,10,100
    #[arg(long, value_name = "PERCENT,...", requires = "command_key", conflicts_with = "device")]
    waves: Option<Waves>,
    /// Wait for the results; if more than this number or percentage fail, cancel the rest and exit with 5 [default with --waves: 0]
    #[arg(long, value_name = "COUNT|PERCENT%", requires = "command_key", conflicts_with = "device")]
    max_failed: Option<MaxFailed>,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall commands cancel`.
#[derive(Debug, Args)]
pub struct Cancel {
    /// The command's id
    #[arg(required_unless_present = "command_key", conflicts_with_all = ["command_key", "group", "namespace"])]
    command: Option<String>,
    /// Cancel all commands of this key instead
    #[arg(long, value_name = "KEY")]
    command_key: Option<String>,
    /// With --command-key: only commands of this group
    #[arg(long)]
    group: Option<String>,
    /// With --command-key: the namespace [default: default]
    #[arg(long)]
    namespace: Option<String>,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall commands get`.
#[derive(Debug, Args)]
pub struct Get {
    /// The command's id
    command: String,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall commands list`.
#[derive(Debug, Args)]
pub struct List {
    #[command(flatten)]
    filter: Filter,
    /// Only commands in this state; may be repeated
    #[arg(long = "state", value_enum)]
    states: Vec<State>,
    /// The most commands to list [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Print the number of commands in each state instead
    #[arg(long, conflicts_with_all = ["states", "limit"])]
    count: bool,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall commands watch`.
#[derive(Debug, Args)]
pub struct Watch {
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
struct Filter {
    /// Only commands of this group
    #[arg(long, default_value = "", hide_default_value = true)]
    group: String,
    /// Only commands for this device
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    device: String,
    /// Only commands of this key
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    command_key: String,
    /// The namespace
    #[arg(long, default_value = "default")]
    namespace: String,
}

#[derive(Debug, Args)]
struct Common {
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

/// The values of `--state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum State {
    Queued,
    Sent,
    Running,
    Succeeded,
    Failed,
    Expired,
    Cancelled,
}

impl From<State> for CommandState {
    fn from(state: State) -> Self {
        match state {
            State::Queued => Self::Queued,
            State::Sent => Self::Sent,
            State::Running => Self::Running,
            State::Succeeded => Self::Succeeded,
            State::Failed => Self::Failed,
            State::Expired => Self::Expired,
            State::Cancelled => Self::Cancelled,
        }
    }
}

impl Common {
    async fn client(&self) -> Result<CommandServiceClient<AuthorizedChannel>, CliError> {
        Ok(CommandServiceClient::new(self.nodes.connect().await?))
    }

    fn form(&self) -> Form {
        self.output.output
    }
}

impl Commands {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Send(send) => send.run().await,
            Self::Get(get) => get.run().await,
            Self::List(list) if list.count => list.count().await,
            Self::List(list) => list.run().await,
            Self::Cancel(cancel) => cancel.run().await,
            Self::Watch(watch) => output::while_read(watch.run()).await,
        }
    }
}

impl SendArgs {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let request = SendCommandRequest {
            payload: self.payload.payload().await?,
            namespace: self.payload.namespace,
            group: self.group,
            action: self.action,
            device_id: self.device,
            content_type: self.payload.content_type,
            metadata: self.payload.metadata.into_iter().collect(),
            labels: self.payload.labels.into_iter().collect(),
            key: self.command_key,
            ttl: format::to_proto(self.ttl),
            max_attempts: self.max_attempts,
            timeout: format::to_proto(self.timeout),
            percent: None,
        };
        if self.waves.is_some() || self.max_failed.is_some() {
            if request.key.is_empty() {
                return Err(CliError::Usage("--waves and --max-failed need a --command-key".to_owned()));
            }
            let connection = Connection::open(self.common.nodes, ROLLOUT_PATIENCE).await?;
            let max_failed = self.max_failed.unwrap_or(MaxFailed::Commands(0));
            let rollout = Rollout { connection, request, max_failed, form };
            return Box::pin(rollout.run(self.waves.unwrap_or_default())).await;
        }
        let no_device = no_device_matched(&request);
        let mut client = self.common.client().await?;
        let sent = client.send_command(request).await?.into_inner();
        match form {
            Form::Json => output::print_json(&json!({
                "command": sent.command.as_ref().map(as_json),
                "key": sent.key,
                "commands": sent.commands,
                "refused": sent.refused,
                "index": sent.index,
                "cluster_id": sent.cluster_id,
            }))?,
            Form::Text => output::say(&match &sent.command {
                Some(command) => in_words(command),
                None => count_in_words(&sent),
            })?,
        }
        if sent.commands == 0 { Err(no_device) } else { Ok(()) }
    }
}

/// Returns the error for a request that matched no device, and therefore stored no command.
pub(super) fn no_device_matched(request: &SendCommandRequest) -> CliError {
    let labels = if request.labels.is_empty() { "" } else { " with these labels" };
    let text = format!(
        "NO_DEVICE: the group `{}` has no device{labels}, so no command was stored\n  hint: `rollcall devices \
         list --group GROUP` shows the devices of the group and their labels",
        request.group
    );
    CliError::Local(Exit::Refused, text)
}

impl Get {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = GetCommandRequest { command_id: self.command, min_index: 0 };
        let found = client.get_command(request).await?.into_inner();
        let command = found.command.unwrap_or_default();
        match form {
            Form::Json => {
                let mut value = as_json(&command);
                value["content_type"] = found.content_type.into();
                value["metadata"] = json!(format::sorted(&found.metadata));
                let (key, payload) = format::payload(&found.payload);
                value[key] = payload;
                output::print_json(&value)?;
            }
            Form::Text => output::print(&output::facts([
                ("command", command.command_id.clone()),
                ("state", state(&command).to_lowercase()),
                ("device", command.device_id.clone()),
                ("group", command.group.clone()),
                ("action", command.action.clone()),
                ("key", command.key.clone()),
                ("payload", format::first_line(&found.payload)),
                ("attempts", attempts(&command)),
                ("stored", time(command.create_time)),
                ("sent", time(command.send_time)),
                ("started", time(command.start_time)),
                ("ended", time(command.end_time)),
                ("expires", time(command.expire_time)),
                ("answer", answer(&command)),
            ]))?,
        }
        Ok(())
    }
}

impl Cancel {
    async fn run(self) -> Result<(), CliError> {
        let Some(command_id) = self.command else { return self.cancel_key().await };
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = CancelCommandRequest { command_id };
        let cancelled = client.cancel_command(request).await?.into_inner();
        let command = cancelled.command.unwrap_or_default();
        match form {
            Form::Json => output::print_json(&as_json(&command))?,
            Form::Text => output::say(&in_words(&command))?,
        }
        Ok(())
    }

    async fn cancel_key(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let key = self.command_key.unwrap_or_default();
        let request = CancelCommandsRequest {
            namespace: self.namespace.unwrap_or_default(),
            group: self.group.unwrap_or_default(),
            key: key.clone(),
        };
        let done = client.cancel_commands(request).await?.into_inner();
        if done.commands == 0 {
            let text = format!(
                "there is no command of the key {key} that you may cancel: check --command-key, --group and --namespace"
            );
            return Err(CliError::Local(Exit::Refused, text));
        }
        match form {
            Form::Json => output::print_json(&json!({
                "key": key,
                "cancelled": done.cancelled,
                "commands": done.commands,
                "index": done.index,
                "cluster_id": done.cluster_id,
            }))?,
            Form::Text => {
                output::say(&format!(
                    "cancelled {} of {} commands of the key {key}",
                    done.cancelled, done.commands
                ))?;
            }
        }
        Ok(())
    }
}

const HEADER: [&str; 8] = ["command", "device", "group", "action", "key", "state", "attempts", "answer"];

impl List {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let commands = self.all().await?;
        match form {
            Form::Json => {
                let commands: Vec<Value> = commands.iter().map(as_json).collect();
                output::print_json(&json!({ "commands": commands }))?;
            }
            Form::Text => {
                let row = |command: &Command| {
                    [
                        command.command_id.clone(),
                        command.device_id.clone(),
                        command.group.clone(),
                        command.action.clone(),
                        command.key.clone(),
                        state(command).to_lowercase(),
                        attempts(command),
                        answer(command),
                    ]
                };
                output::print(&output::table(HEADER, commands.iter().map(row)))?;
            }
        }
        Ok(())
    }

    async fn count(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let Filter { group, device, command_key: key, namespace } = self.filter;
        let request = CountCommandsRequest { namespace, group, device_id: device, key, min_index: 0 };
        let counts = client.count_commands(request).await?.into_inner();
        match form {
            Form::Json => output::print_json(&counts_as_json(&counts))?,
            Form::Text => {
                let lines = counts_by_state(&counts).map(|(state, count)| (state, count.to_string()));
                output::print(&output::facts(lines))?;
            }
        }
        Ok(())
    }

    async fn all(self) -> Result<Vec<Command>, CliError> {
        let mut client = self.common.client().await?;
        let request = ListCommandsRequest {
            namespace: self.filter.namespace,
            group: self.filter.group,
            device_id: self.filter.device,
            key: self.filter.command_key,
            states: self.states.into_iter().map(|state| CommandState::from(state) as i32).collect(),
            page_size: pages::size(self.limit),
            ..ListCommandsRequest::default()
        };
        pages::read(self.limit, async |page_token| {
            let request = ListCommandsRequest { page_token, ..request.clone() };
            let page = client.list_commands(request).await?.into_inner();
            Ok((page.commands, page.next_page_token))
        })
        .await
    }
}

impl Watch {
    async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let Filter { group, device, command_key: key, namespace } = self.filter;
        let request = WatchCommandsRequest { namespace, group, device_id: device, key };
        commands_watch::run(self.common.nodes, request, form).await
    }
}
