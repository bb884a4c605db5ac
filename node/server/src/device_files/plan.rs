//! Compares the rows of a file with the cluster's records, and validates the resulting changes.
//!
//! An export shows the effective groups and labels, including those that a device declares. A value
//! is therefore assigned only if it differs from the effective one.

use std::collections::{HashMap, HashSet};

use prost_types::FieldMask;
use rollcall_proto::api::{
    CreateDeviceRequest, Device, ImportChange, ImportError, PlanDeviceImportResponse, UpdateDeviceRequest,
    import_change::Request,
};

use super::{
    DeviceFile, Exported, LabelScope, Origin, Row, RowError, Rows, booleans,
    edits::{self, Notes, Reformatted},
    label::{self, Labels},
};
use crate::{
    calls::{InvalidField, validate},
    limits::GROUPS,
};

/// The part of a cluster into which a file is imported.
pub struct Planner<'a, P> {
    pub namespace: &'a str,
    pub origin: Origin,
    /// The records that the caller may read, by device ID. These include at least the devices of the
    /// file, and those whose IDs differ from these by leading zeros.
    pub existing: &'a HashMap<String, Device>,
    /// Checks that the caller may administer the device with an ID while it is in certain groups.
    pub check_permission: P,
}

impl<'a, P: Fn(&str, &[String]) -> Result<(), String>> Planner<'a, P> {
    /// Returns the changes, or the error of every invalid row.
    pub fn plan(&self, file: DeviceFile) -> PlanDeviceImportResponse {
        let shortened = self.shortened_ids(&file.rows);
        let mut first_rows = HashMap::new();
        let mut notes = Notes::default();
        let mut plan = PlanDeviceImportResponse { notes: file.notes, ..PlanDeviceImportResponse::default() };
        let error = |number: usize, message| ImportError { row: number as u32, message, reformatted: false };
        for row in file.rows {
            let result =
                row.map_err(|RowError { number, message }| error(number, message)).and_then(|mut row| {
                    let number = row.number;
                    self.undo_reformatting(&mut row, file.reformatted, &mut notes)
                        .map_err(|message| ImportError { reformatted: true, ..error(number, message) })?;
                    if file.reformatted != Reformatted::Import {
                        edits::check_no_errors(&row, self.existing.get(&row.device_id))
                            .map_err(|message| error(number, message))?;
                    }
                    let first = *first_rows.entry(row.device_id.clone()).or_insert(number);
                    let result = match shortened.get(row.device_id.as_str()) {
                        _ if row.device_id.is_empty() => Err("`device_id` is empty".to_owned()),
                        _ if first != number => Err(format!("`{}` is already in row {first}", row.device_id)),
                        Some(full) => Err(format!(
                            "`{}` is probably the existing device `{full}`: {AS_TEXT}",
                            row.device_id
                        )),
                        None => self.change(row, &mut notes),
                    };
                    result.map_err(|message| error(number, message))
                });
            match result {
                Ok(Some(change)) => plan.changes.push(change),
                Ok(None) => plan.unchanged += 1,
                Err(error) => plan.errors.push(error),
            }
        }
        if !plan.errors.is_empty() {
            plan.changes.clear();
        }
        plan.notes.extend(notes.into_lines());
        plan
    }

    /// Compares `row` with its exported values, or else with the device's current ones.
    fn undo_reformatting(&self, row: &mut Row, policy: Reformatted, notes: &mut Notes) -> Result<(), String> {
        if policy == Reformatted::Import {
            return Ok(());
        }
        let current = || self.existing.get(&row.device_id).map(|device| Exported::of(device, &self.origin));
        let previous = row.exported.clone().or_else(current);
        let cells = previous.as_ref().map(|previous| edits::restore(row, previous)).unwrap_or_default();
        let is_new = |key| previous.as_ref().is_none_or(|previous| !previous.labels.contains_key(key));
        if row.labels.iter().any(|(key, value)| is_new(key) && booleans::saved(value).is_some()) {
            notes.add(
                row,
                "a new label is a boolean in capitals, which a selector for `true` or `false` does not match",
            );
        }
        if !cells.is_empty() {
            if policy == Reformatted::Refuse {
                return Err(format!("a spreadsheet has probably changed {}", cells.join(", ")));
            }
            notes.add(row, "cells that a spreadsheet has reformatted are skipped");
        }
        Ok(())
    }

    /// Maps numeric ids without their leading zeros, as a spreadsheet saves them, to the existing
    /// ids that the file would otherwise miss.
    fn shortened_ids(&self, rows: &Rows) -> HashMap<&'a str, &'a str> {
        let listed: HashSet<&str> = rows.iter().flatten().map(|row| row.device_id.as_str()).collect();
        let missed = self.existing.keys().filter(|id| is_digits(id) && !listed.contains(id.as_str()));
        let shortened = missed.map(|id| (id.trim_start_matches('0'), id.as_str()));
        shortened.filter(|(short, _)| !self.existing.contains_key(*short)).collect()
    }

    fn change(&self, mut row: Row, notes: &mut Notes) -> Result<Option<ImportChange>, String> {
        if let Some(other) = row.namespace.as_ref().filter(|other| *other != self.namespace) {
            return Err(format!(
                "the row is for the namespace `{other}`, but the import is into `{}`: use --namespace, or \
                 --ignore-column namespace",
                self.namespace
            ));
        }
        if let Some(groups) = &mut row.groups {
            groups.sort_unstable();
            groups.dedup();
        }
        let device = self.existing.get(&row.device_id);
        // A row with another ID is a copy, in which every cell counts.
        if let Some(exported) =
            row.exported.take().filter(|it| it.origin == self.origin && it.device_id == row.device_id)
        {
            let is_edited = edits::keep_edited(&mut row, &exported);
            let Some(device) = device else {
                if is_edited {
                    return Err(GONE.to_owned());
                }
                notes.add(&row, GONE);
                return Ok(None);
            };
            edits::check_conflicts(&row, &exported, device)?;
            note_ineffective(&row, &exported, device, notes);
        }
        if device.is_some_and(|device| edits::overrides_reported_label(&row, device)) {
            notes.add(
                &row,
                "overrides a label that the device reports, until `devices label ID KEY-` removes the override",
            );
        }
        match device {
            Some(device) => self.update(row, device),
            None => self.create(row).map(Some),
        }
    }

    fn create(&self, row: Row) -> Result<ImportChange, String> {
        let groups = row.groups.unwrap_or_default();
        let disabled = row.enabled == Some(false);
        check_not_rounded(&row.device_id)?;
        if ["total", "grand total", "sum"].iter().any(|word| row.device_id.eq_ignore_ascii_case(word)) {
            return Err(format!("`{}` looks like a row of totals: remove it", row.device_id));
        }
        validate::device(self.namespace, &row.device_id)
            .and_then(|()| validate::plain("device_id", &row.device_id, || false))
            .and_then(|()| validate::plain("namespace", self.namespace, || false))
            .and_then(|()| check_groups(&groups, &[]))
            .map_err(|invalid| invalid.to_string())?;
        check_labels(&Labels::new(), &row.labels)?;
        (self.check_permission)(&row.device_id, &groups).map_err(|problem| match groups[..] {
            [] => format!("`{}` was not found, and {problem}", row.device_id),
            _ => problem,
        })?;
        let mut details = Vec::from_iter((!groups.is_empty()).then(|| describe_groups(&groups)));
        details.extend(label::differences(&Labels::new(), &row.labels));
        details.extend(disabled.then(|| "disabled".to_owned()));
        let request = CreateDeviceRequest {
            namespace: self.namespace.to_owned(),
            device_id: row.device_id,
            groups,
            labels: row.labels,
            disabled,
        };
        Ok(ImportChange {
            row: row.number as u32,
            detail: details.join(", "),
            request: Some(Request::Create(request)),
        })
    }

    fn update(&self, row: Row, device: &Device) -> Result<Option<ImportChange>, String> {
        let mut paths = Vec::new();
        let mut details = Vec::new();
        let has_assigned_groups =
            device.assigned.as_ref().is_some_and(|assigned| !assigned.groups.is_empty());
        let groups = row
            .groups
            .clone()
            .filter(|it| if it.is_empty() { has_assigned_groups } else { *it != device.groups });
        if let Some(groups) = &groups {
            check_groups(groups, &device.groups).map_err(|invalid| invalid.to_string())?;
            (self.check_permission)(&row.device_id, groups)?;
            paths.push("groups");
            details.push(describe_groups(groups));
        }
        let before = label::assigned(device);
        let labels = labels_after(&row, device);
        if labels != before {
            check_labels(&before, &labels)?;
            check_key_case(&labels, &device.labels)?;
            paths.push("labels");
            details.extend(label::differences(&before, &labels));
        }
        let enabled = row.enabled.unwrap_or(device.enabled);
        if enabled != device.enabled {
            paths.push("enabled");
            details.push(if enabled { "enabled" } else { "disabled" }.to_owned());
        }
        if paths.is_empty() {
            if device.registered || row.registered == Some(false) {
                return Ok(None);
            }
            // Any update makes a record permanent.
            paths.push("enabled");
        }
        (self.check_permission)(&row.device_id, &device.groups)?;
        let request = UpdateDeviceRequest {
            namespace: self.namespace.to_owned(),
            device_id: row.device_id,
            etag: device.etag.clone(),
            groups: groups.unwrap_or_default(),
            labels,
            enabled,
            update_mask: Some(FieldMask { paths: paths.into_iter().map(String::from).collect() }),
        };
        Ok(Some(ImportChange {
            row: row.number as u32,
            detail: details.join(", "),
            request: Some(Request::Update(request)),
        }))
    }
}

const GONE: &str = "the device has been removed since the export: clear `exported` to create it again";
/// The advice for a value that a spreadsheet has changed because it looks like a number.
const AS_TEXT: &str = "open the original file with this column formatted as text";

/// Explains why `device` will differ from its row, of which `edits` has the edited cells.
fn note_ineffective(edits: &Row, exported: &Exported, device: &Device, notes: &mut Notes) {
    let is_outdated = |(key, value): (&String, &String)| {
        !edits.labels.contains_key(key) && !edits.removes(key, value) && device.labels.get(key) != Some(value)
    };
    if exported.labels.iter().any(is_outdated)
        || (edits.enabled.is_none() && exported.enabled != device.enabled)
        || (edits.groups.is_none() && !exported.groups.is_empty() && exported.groups != device.groups)
    {
        notes.add(edits, "the device has changed since the export, and unedited cells do not undo that");
    }
    let assigned = device.assigned.clone().unwrap_or_default();
    let is_reported = |key: &String| device.labels.contains_key(key) && !assigned.labels.contains_key(key);
    if matches!(&edits.label_scope, LabelScope::Removed(keys) if keys.iter().any(is_reported))
        || (edits.groups.as_ref().is_some_and(Vec::is_empty)
            && assigned.groups.is_empty()
            && !device.groups.is_empty())
    {
        notes.add(edits, "an emptied cell has no effect, because the device itself reports that value");
    }
}

/// Returns the labels to assign to `device`.
fn labels_after(row: &Row, device: &Device) -> Labels {
    let mut labels = label::assigned(device);
    labels.retain(|key, value| !row.removes(key, value));
    let changed = row.labels.iter().filter(|(key, value)| device.labels.get(*key) != Some(value));
    labels.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
    labels
}

fn describe_groups(groups: &[String]) -> String {
    if groups.is_empty() {
        "the device's own groups".to_owned()
    } else {
        format!("in {}", groups.join(" and "))
    }
}

/// Applies a node's checks to assigned groups. The device's `current` groups are always valid.
fn check_groups(groups: &[String], current: &[String]) -> Result<(), InvalidField> {
    if groups.len() > GROUPS {
        return Err(InvalidField::new(
            "groups",
            format!("has {} entries, at most {GROUPS} are allowed", groups.len()),
        ));
    }
    groups.iter().filter(|group| !current.contains(group)).try_for_each(|group| {
        validate::required("groups", group)?;
        validate::plain("groups", group, || false)?;
        validate::literal("groups", group, || false)
    })
}

fn check_labels(before: &Labels, after: &Labels) -> Result<(), String> {
    label::check(before, after).map_err(|invalid| invalid.to_string())?;
    let mut changed = after.iter().filter(|(key, value)| before.get(*key) != Some(value));
    changed.try_for_each(|(_, value)| check_not_rounded(value))
}

/// Rejects a new key that differs from one of the `current` keys only by case, as it does after
/// someone capitalised the header.
fn check_key_case(after: &Labels, current: &Labels) -> Result<(), String> {
    for key in after.keys().filter(|key| !current.contains_key(*key)) {
        if let Some(other) = current.keys().find(|other| other.eq_ignore_ascii_case(key)) {
            return Err(format!("the label `{key}` differs only by case from the device's label `{other}`"));
        }
    }
    Ok(())
}

/// Rejects a value such as `3.56938E+14`, which is what a spreadsheet makes of an IMEI.
fn check_not_rounded(text: &str) -> Result<(), String> {
    let is_rounded = text.split_once("E+").is_some_and(|(mantissa, exponent)| {
        is_digits(exponent) && mantissa.splitn(2, ['.', ',']).all(is_digits)
    });
    if is_rounded {
        Err(format!("`{text}` is a number that a spreadsheet has rounded: {AS_TEXT}"))
    } else {
        Ok(())
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
