//! Compares the rows of a file with the cluster's records, and validates the resulting changes.
//!
//! An export shows the effective groups and labels, including those that a device declares. A value
//! is therefore assigned only if it differs from the effective one. Importing an unedited export
//! changes nothing, and does not freeze what devices declare.

use std::collections::{HashMap, HashSet};

use prost_types::FieldMask;
use rollcall_proto::api::{CreateDeviceRequest, Device, UpdateDeviceRequest, WhoAmIResponse};
use rollcall_server::{
    calls::{InvalidField, validate},
    limits::GROUPS,
};

use super::{LabelScope, Row, RowError, Rows};
use crate::cli::{
    devices::{
        batch::{Batch, Change, Request},
        label::{self, Labels},
    },
    permissions,
};

pub(super) struct Planner<'a> {
    namespace: &'a str,
    existing: &'a HashMap<String, Device>,
    caller: &'a WhoAmIResponse,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        namespace: &'a str,
        existing: &'a HashMap<String, Device>,
        caller: &'a WhoAmIResponse,
    ) -> Self {
        Self { namespace, existing, caller }
    }

    /// Returns the changes, or the error of every invalid row.
    pub(super) fn plan(&self, rows: Rows) -> Result<Batch, Vec<RowError>> {
        let shortened = self.shortened_ids(&rows);
        let mut first_rows = HashMap::new();
        let mut planned = Vec::new();
        let mut errors = Vec::new();
        for row in rows {
            let result = row.and_then(|row| {
                let number = row.number;
                let first = *first_rows.entry(row.device_id.clone()).or_insert(number);
                let result = match shortened.get(row.device_id.as_str()) {
                    _ if row.device_id.is_empty() => Err("`device_id` is empty".to_owned()),
                    _ if first != number => Err(format!("`{}` is already in row {first}", row.device_id)),
                    Some(full) => Err(format!(
                        "`{}` is probably the existing device `{full}`: {AS_TEXT}",
                        row.device_id
                    )),
                    None => self.change(row),
                };
                result.map_err(|message| RowError { number, message })
            });
            match result {
                Ok(change) => planned.push(change),
                Err(error) => errors.push(error),
            }
        }
        if errors.is_empty() { Ok(planned.into_iter().collect()) } else { Err(errors) }
    }

    /// Maps numeric ids without their leading zeros, as a spreadsheet saves them, to the existing
    /// ids that the file would otherwise miss.
    fn shortened_ids(&self, rows: &Rows) -> HashMap<&'a str, &'a str> {
        let listed: HashSet<&str> = rows.iter().flatten().map(|row| row.device_id.as_str()).collect();
        let missed = self.existing.keys().filter(|id| is_digits(id) && !listed.contains(id.as_str()));
        let shortened = missed.map(|id| (id.trim_start_matches('0'), id.as_str()));
        shortened.filter(|(short, _)| !self.existing.contains_key(*short)).collect()
    }

    fn change(&self, mut row: Row) -> Result<Option<Change>, String> {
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
        match self.existing.get(&row.device_id) {
            Some(device) => self.update(row, device),
            None => self.create(row).map(Some),
        }
    }

    fn create(&self, row: Row) -> Result<Change, String> {
        let groups = row.groups.unwrap_or_default();
        let disabled = row.enabled == Some(false);
        check_not_rounded(&row.device_id)?;
        if ["total", "grand total", "sum"].iter().any(|word| row.device_id.eq_ignore_ascii_case(word)) {
            return Err(format!("`{}` looks like a row of totals: remove it", row.device_id));
        }
        validate::device(self.namespace, &row.device_id)
            .and_then(|()| validate::plain("device_id", &row.device_id, || false))
            .and_then(|()| check_groups(&groups, &[]))
            .map_err(|invalid| invalid.to_string())?;
        check_labels(&Labels::new(), &row.labels)?;
        self.check_permission(&groups).map_err(|problem| match groups[..] {
            [] => format!("`{}` was not found, and {problem}", row.device_id),
            _ => problem,
        })?;
        let mut details = Vec::from_iter((!groups.is_empty()).then(|| describe_groups(&groups)));
        details.extend(label::differences(&Labels::new(), &row.labels));
        details.extend(disabled.then(|| "disabled".to_owned()));
        let request = CreateDeviceRequest {
            namespace: self.namespace.to_owned(),
            device_id: row.device_id.clone(),
            groups,
            labels: row.labels,
            disabled,
        };
        Ok(Change {
            device_id: row.device_id,
            row: Some(row.number),
            kind: "created",
            detail: details.join(", "),
            request: Request::Create(request),
        })
    }

    fn update(&self, row: Row, device: &Device) -> Result<Option<Change>, String> {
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
            self.check_permission(groups)?;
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
        self.check_permission(&device.groups)?;
        let request = UpdateDeviceRequest {
            namespace: self.namespace.to_owned(),
            device_id: row.device_id.clone(),
            etag: device.etag.clone(),
            groups: groups.unwrap_or_default(),
            labels,
            enabled,
            update_mask: Some(FieldMask { paths: paths.into_iter().map(String::from).collect() }),
        };
        Ok(Some(Change {
            device_id: row.device_id,
            row: Some(row.number),
            kind: if details.is_empty() { "registered" } else { "updated" },
            detail: details.join(", "),
            request: Request::Update(request),
        }))
    }

    fn check_permission(&self, groups: &[String]) -> Result<(), String> {
        permissions::check_device(self.caller, self.namespace, groups)
    }
}

/// The advice for a value that a spreadsheet has changed because it looks like a number.
const AS_TEXT: &str = "open the original file with this column formatted as text";

/// Returns the labels to assign to `device`.
fn labels_after(row: &Row, device: &Device) -> Labels {
    let mut labels = label::assigned(device);
    labels.retain(|key, value| {
        row.labels.contains_key(key)
            || match &row.label_scope {
                LabelScope::None => true,
                // An empty cell is also how a label with an empty value is exported.
                LabelScope::Columns(keys) => !keys.contains(key) || value.is_empty(),
                LabelScope::All => false,
            }
    });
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
