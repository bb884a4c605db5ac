//! `rollcall events`: streams device events, including connects and disconnects.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    pin::pin,
};

use clap::Args;
use futures::future::{Either, select};
use prost::Message;
use rollcall_proto::api::{
    Event, SubscribeEventsRequest, SubscribeEventsResponse, event_service_client::EventServiceClient,
};
use serde_json::{Value, json};
use tonic::{Status, Streaming};

use super::{
    CliError,
    devices::Common,
    format,
    output::{self, Format},
    overload, reopen,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall events --group demo --topic 'door.*' --output json",
    "rollcall events --topic 'rollcall.*'",
    "rollcall events demo --queue alarms",
];

/// Arguments of `rollcall events`.
#[derive(Debug, Args)]
pub struct Events {
    /// Only show events from devices in this group
    group: Option<String>,
    /// Filter by group; equivalent to GROUP
    #[arg(long = "group", value_name = "GROUP", conflicts_with = "group")]
    group_flag: Option<String>,
    /// Filter by topic; a trailing `*` matches any suffix
    #[arg(long, default_value = "", hide_default_value = true)]
    topic: String,
    /// Filter by device label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    labels: Vec<(String, String)>,
    /// Join a queue: each event goes to only one of the subscribers with the same queue name and
    /// filters
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    queue: String,
    #[command(flatten)]
    common: Common,
}

impl Events {
    pub(super) async fn run(self) -> Result<(), CliError> {
        output::while_read(self.print()).await
    }

    /// Prints events from successive subscriptions. A node announces the end of a stream in
    /// advance, so the next stream can be opened before the current one ends.
    async fn print(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut events = self.subscribe().await?;
        let mut printed = Overlap::default();
        loop {
            let end = loop {
                match events.message().await {
                    Ok(Some(message)) if message.ending => break None,
                    Ok(Some(message)) => show(form, message, |event| !printed.remove(event))?,
                    Ok(None) => return Ok(()),
                    Err(end) => break Some(end),
                }
            };
            let (next, end, has_overlap) = match end {
                Some(end) => (None, end, false),
                None => {
                    let previous = std::mem::take(&mut printed);
                    let rest = pin!(print_rest(form, &mut events, previous, &mut printed));
                    let opening = pin!(reopen::with_retries(|| self.subscribe()));
                    match select(opening, rest).await {
                        Either::Left((next, rest)) => (next.ok(), rest.await?, true),
                        Either::Right((end, opening)) => (opening.await.ok(), end?, false),
                    }
                }
            };
            let has_gap = !has_overlap || next.is_none() || !reopen::is_planned_end(&end);
            events = match next {
                Some(next) => next,
                None if reopen::is_broken_connection(&end) => {
                    reopen::with_retries(|| self.subscribe()).await?
                }
                None => reopen::after(end, || self.subscribe()).await?,
            };
            if has_gap {
                show_gap(form, "resubscribed after the stream ended")?;
            }
        }
    }

    async fn subscribe(&self) -> Result<Streaming<SubscribeEventsResponse>, CliError> {
        let mut client = EventServiceClient::new(self.common.nodes.connect().await?);
        let request = SubscribeEventsRequest {
            namespace: self.common.namespace.clone(),
            group: self.group.clone().or_else(|| self.group_flag.clone()).unwrap_or_default(),
            labels: self.labels.iter().cloned().collect(),
            topic: self.topic.clone(),
            queue: self.queue.clone(),
            announce_end: true,
        };
        Ok(overload::retry(async || client.subscribe_events(request.clone()).await).await?.into_inner())
    }
}

/// Prints the remaining events of a stream after the node has announced its end. Skips the events
/// in `previous`, and records all events in `printed`. Returns the stream's final status.
async fn print_rest(
    form: Format,
    events: &mut Streaming<SubscribeEventsResponse>,
    mut previous: Overlap,
    printed: &mut Overlap,
) -> Result<Status, CliError> {
    loop {
        match events.message().await {
            Ok(Some(message)) => show(form, message, |event| {
                printed.insert(event);
                !previous.remove(event)
            })?,
            Ok(None) => return Ok(Status::unknown("the node ended the stream without a status")),
            Err(end) => return Ok(end),
        }
    }
}

/// Reports that an unknown number of events may be missing.
fn show_gap(form: Format, cause: &str) -> Result<(), CliError> {
    output::print_stderr(&format!("rollcall: {cause}; some events may be missing"));
    if matches!(form, Format::Json) {
        output::print_json_line(&json!({ "gap": true }))?;
    }
    Ok(())
}

/// Prints the message's reports of missing events, if any, and its event if `is_new` accepts it.
fn show(
    form: Format,
    message: SubscribeEventsResponse,
    is_new: impl FnOnce(&Event) -> bool,
) -> Result<(), CliError> {
    let SubscribeEventsResponse { event, lost, gap, .. } = message;
    if gap {
        show_gap(form, "a connection or a node has failed")?;
    }
    match form {
        Format::Json if lost > 0 => output::print_json_line(&json!({ "lost": lost }))?,
        Format::Text if lost > 0 => output::print_stderr(&format!(
            "rollcall: {lost} events were lost: they were not read fast enough, or a device exceeded its rate"
        )),
        Format::Json | Format::Text => {}
    }
    match (form, event.filter(is_new)) {
        (Format::Json, Some(event)) => output::print_json_line(&as_json(&event))?,
        (Format::Text, Some(event)) => output::print_line(&in_words(&event))?,
        (_, None) => {}
    }
    Ok(())
}

/// Hashes of the last events of the previous stream, used to skip duplicates. The two streams
/// overlap briefly, so the next stream may deliver the same events.
#[derive(Default)]
struct Overlap {
    hasher: RandomState,
    counts: HashMap<u64, u32>,
}

impl Overlap {
    fn insert(&mut self, event: &Event) {
        *self.counts.entry(self.hasher.hash_one(event.encode_to_vec())).or_default() += 1;
    }

    /// Removes one occurrence of an event. Returns whether there was one.
    fn remove(&mut self, event: &Event) -> bool {
        let count = self.counts.get_mut(&self.hasher.hash_one(event.encode_to_vec()));
        count.filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }
}

fn as_json(event: &Event) -> Value {
    let mut value = json!({
        "namespace": event.namespace,
        "device_id": event.device_id,
        "topic": event.topic,
        "content_type": event.content_type,
        "time": event.time.map(|at| at.to_string()),
        "node": event.node,
        "epoch": event.epoch,
        "groups": event.groups,
        "disconnect_reason": format::disconnect_reason(event.disconnect_reason()),
    });
    let (key, payload) = format::payload(&event.payload);
    value[key] = payload;
    if !event.metadata.is_empty() {
        value["metadata"] = json!(event.metadata);
    }
    value
}

fn in_words(event: &Event) -> String {
    let detail = match format::disconnect_reason(event.disconnect_reason()) {
        Some(reason) => reason.to_owned(),
        None => format::first_line(&event.payload),
    };
    let line = format!("{:<24}  {:<24}  {detail}", event.device_id, event.topic);
    line.trim_end().to_owned()
}
