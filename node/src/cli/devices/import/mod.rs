//! `rollcall devices import`: creates and updates device records from a CSV or JSON file.
//!
//! `text` decodes the file, and `csv_rows` or `json_rows` parses it into [`Row`]s. `plan` compares
//! them with the cluster's records. The resulting batch is applied only if no row has an error.

mod csv_rows;
mod existing;
mod json_rows;
mod plan;
mod text;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use clap::Args;
use encoding_rs::Encoding;
use rollcall_proto::{api::registry_service_client::RegistryServiceClient, control::escape};
use serde_json::{Value, json};

use self::plan::Planner;
use super::{Common, batch::Mode, cell, label::Labels};
use crate::cli::{
    CliError,
    limits::IMPORT_ERRORS_SHOWN,
    output::{self, Format},
    permissions, progress,
};

/// Arguments of `rollcall devices import`.
#[derive(Debug, Args)]
pub struct Import {
    /// CSV or JSON file, or - for stdin
    file: PathBuf,
    /// Validate the file and print the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Skip this column or JSON field (repeatable)
    #[arg(long = "ignore-column", value_name = "NAME")]
    ignored: Vec<String>,
    /// Encoding of a file without a byte-order mark, such as windows-1251 or gbk [default: UTF-8, or
    /// windows-1252 for Western European text]
    #[arg(long, value_name = "NAME", value_parser = text::encoding)]
    encoding: Option<&'static Encoding>,
    #[command(flatten)]
    common: Common,
}

/// The wanted state of one device. Fields that are `None` stay as they are.
#[derive(Debug, Default, PartialEq, Eq)]
struct Row {
    /// The row number that a spreadsheet shows, or the position in a JSON list, counted from 1.
    number: usize,
    device_id: String,
    namespace: Option<String>,
    groups: Option<Vec<String>>,
    enabled: Option<bool>,
    /// False if the file was exported while the device had a record that it created itself.
    registered: Option<bool>,
    labels: Labels,
    label_scope: LabelScope,
}

/// The assigned labels that a [`Row`] replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum LabelScope {
    #[default]
    None,
    /// The labels that have a column in the file.
    Columns(Arc<BTreeSet<String>>),
    All,
}

/// A mistake in one row.
#[derive(Debug, PartialEq, Eq)]
struct RowError {
    number: usize,
    message: String,
}

/// The result of parsing each row of a file.
type Rows = Vec<Result<Row, RowError>>;

impl Import {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let rows = self.read().await?;
        let channel = self.common.nodes.connect().await?;
        let caller = permissions::who_am_i(channel.clone()).await?;
        let mut client = RegistryServiceClient::new(channel);
        let existing = existing::read(&mut client, &caller, &self.common.namespace, &rows).await?;
        match Planner::new(&self.common.namespace, &existing, &caller).plan(rows) {
            Ok(batch) => batch.run(&client, Mode::of_flag(self.dry_run), self.common.form()).await,
            Err(errors) => Err(self.report(&errors)?),
        }
    }

    async fn read(&self) -> Result<Rows, CliError> {
        let (path, encoding, ignored) = (self.file.clone(), self.encoding, self.ignored.clone());
        let rows = progress::blocking(move || {
            let text = text::read(&path, encoding)?;
            let is_json = text.trim_start().starts_with(['{', '[']);
            let rows =
                if is_json { json_rows::parse(&text, &ignored) } else { csv_rows::parse(&text, &ignored) }?;
            if rows.is_empty() { Err("the file lists no devices".to_owned()) } else { Ok(rows) }
        });
        rows.await?
            .map_err(|problem| CliError::Usage(format!("{}: {}", self.file.display(), escape(&problem))))
    }

    /// Returns the error that lists the invalid rows. With JSON output, also prints all of them.
    fn report(&self, errors: &[RowError]) -> Result<CliError, CliError> {
        if self.common.form() == Format::Json {
            let errors = errors.iter().map(|error| json!({ "row": error.number, "message": error.message }));
            output::print_json(&json!({ "errors": Value::from_iter(errors) }))?;
        }
        let mut lines =
            vec![format!("{}: nothing was changed (invalid rows: {})", self.file.display(), errors.len())];
        let shown = errors.iter().take(IMPORT_ERRORS_SHOWN);
        lines.extend(shown.map(|error| format!("row {}: {}", error.number, escape(&error.message))));
        if errors.len() > IMPORT_ERRORS_SHOWN {
            lines.push("hint: --output json lists all errors".to_owned());
        }
        Ok(CliError::Usage(lines.join("\n  ")))
    }
}

/// Rejects an `--ignore-column` that names nothing in the file, because the column that it was meant
/// for would be imported.
fn check_ignored(ignored: &[String], is_in_file: impl Fn(&str) -> bool) -> Result<(), String> {
    match ignored.iter().find(|name| !is_in_file(name)) {
        Some(name) => Err(format!("--ignore-column names `{name}`, which is not in the file")),
        None => Ok(()),
    }
}

/// Splits the text of `field` into names. Rejects a list in another syntax, such as Python's
/// `['a', 'b']`, whose brackets and quotes would become part of the names.
fn list(field: &str, text: &str) -> Result<Vec<String>, String> {
    if text.starts_with('[') && serde_json::from_str::<Vec<String>>(text).is_err() {
        return Err(format!(
            "`{field}` is `{text}`, which is not a JSON list of strings: write `a,b` instead"
        ));
    }
    Ok(cell::read_list(text))
}

/// Parses a boolean as people and localized spreadsheets write it. An empty string is `None`.
fn boolean(field: &str, text: &str) -> Result<Option<bool>, String> {
    match text.to_lowercase().as_str() {
        "" => Ok(None),
        "true" | "yes" | "y" | "1" | "on" | "enabled" | "wahr" | "vrai" | "verdadero" | "vero" => {
            Ok(Some(true))
        }
        "false" | "no" | "n" | "0" | "off" | "disabled" | "falsch" | "faux" | "falso" => Ok(Some(false)),
        _ => Err(format!("`{field}` must be true or false, but is `{text}`")),
    }
}
