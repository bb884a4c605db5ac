//! The CSV and JSON files of `rollcall devices export` and `import`, and of the console.
//!
//! [`export`] writes a file. For an import, `text` decodes it, and `csv_rows` or `json_rows` parses it
//! into rows. `edits` reduces each row to the cells that the user has edited, and `plan` compares those
//! with the cluster's records. Nothing here performs I/O, so the CLI and the nodes share all of it.

mod booleans;
pub mod cell;
mod csv_rows;
mod edits;
pub mod export;
mod exported;
mod json_rows;
pub mod label;
mod plan;
mod reformatting;
mod text;

use std::{collections::BTreeSet, sync::Arc};

use rollcall_proto::api::PlanDeviceImportRequest;

use self::{booleans::boolean, edits::Reformatted, exported::Exported, label::Labels};
pub use self::{exported::Origin, plan::Planner, text::encoding};

/// A parsed file.
#[derive(Debug)]
pub struct DeviceFile {
    rows: Rows,
    reformatted: Reformatted,
    notes: Vec<String>,
}

impl DeviceFile {
    /// Parses the file of `request`. Mistakes in single rows are reported by [`Planner::plan`].
    ///
    /// # Errors
    /// Fails if the file as a whole is invalid, or has no rows or more than `max_rows`.
    pub fn parse(request: &PlanDeviceImportRequest, max_rows: usize) -> Result<Self, String> {
        let mut notes = Vec::new();
        let given =
            Some(request.encoding.as_str()).filter(|name| !name.is_empty()).map(encoding).transpose()?;
        let text = text::decode(&request.file, given)?;
        let ignored = &request.ignored_columns;
        let limit = max_rows.saturating_add(1);
        let (rows, reformatted) = if text.trim_start().starts_with(['{', '[']) {
            if request.skip_reformatted {
                return Err("--skip-reformatted applies only to CSV files".to_owned());
            }
            (json_rows::parse(&text, ignored, limit)?, Reformatted::Import)
        } else {
            let reformatted = if request.skip_reformatted { Reformatted::Skip } else { Reformatted::Refuse };
            (csv_rows::parse(&text, ignored, limit, &mut notes)?, reformatted)
        };
        match rows.len() {
            0 => Err("the file lists no devices".to_owned()),
            count if count > max_rows => Err(format!("the file has more than {max_rows} rows: split it")),
            _ => Ok(Self { rows, reformatted, notes }),
        }
    }

    /// Returns the IDs that the rows have, or had when they were exported.
    pub fn device_ids(&self) -> BTreeSet<&str> {
        let rows = self.rows.iter().flatten();
        let exported = rows.clone().filter_map(|row| Some(row.exported.as_ref()?.device_id.as_str()));
        rows.map(|row| row.device_id.as_str()).chain(exported).collect()
    }

    /// Returns the groups that the rows name.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().flatten().flat_map(|row| row.groups.iter().flatten()).map(String::as_str)
    }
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
    exported: Option<Exported>,
}

/// The assigned labels that a [`Row`] replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum LabelScope {
    #[default]
    None,
    /// The labels that have a column in the file.
    Columns(Arc<BTreeSet<String>>),
    /// The labels that the user has removed from an export.
    Removed(BTreeSet<String>),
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

/// Joins the first few of `items` for a note.
fn first_of(items: &[String]) -> String {
    const SHOWN: usize = 8;
    match items.split_at_checked(SHOWN) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => items.join(", "),
    }
}
