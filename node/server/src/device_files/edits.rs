//! Reduces a row to the cells that the user has edited.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_proto::api::Device;

use super::{
    Exported, LabelScope, Row, booleans, cell,
    export::LABEL_PREFIX,
    first_of,
    reformatting::{is_error, is_reformatted},
};

/// What to do with a value that a spreadsheet could have made of the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reformatted {
    Refuse,
    /// Use the previous value.
    Skip,
    /// Use the new value, because no spreadsheet writes the file's format.
    Import,
}

/// The rows to which each note applies.
#[derive(Default)]
pub(super) struct Notes(BTreeMap<&'static str, BTreeSet<usize>>);

impl Notes {
    pub(super) fn add(&mut self, row: &Row, note: &'static str) {
        self.0.entry(note).or_default().insert(row.number);
    }

    pub(super) fn into_lines(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(note, rows)| {
            let rows: Vec<_> = rows.iter().map(usize::to_string).collect();
            format!("{} {}: {note}", if rows.len() == 1 { "row" } else { "rows" }, first_of(&rows))
        })
    }
}

/// Restores the cells of `row` that a spreadsheet has reformatted, and describes each of them.
pub(super) fn restore(row: &mut Row, previous: &Exported) -> Vec<String> {
    let mut found = Vec::new();
    let mut check = |column: &str, old: &str, new: &str| {
        // AutoCorrect capitalizes words. In an ID or a group, that would name another one.
        let is_recased = !column.starts_with(LABEL_PREFIX) && old != new && old.eq_ignore_ascii_case(new);
        let is_found = is_recased || is_reformatted(old, new);
        found.extend(is_found.then(|| format!("`{column}` from `{old}` to `{new}`")));
        is_found
    };
    if check("device_id", &previous.device_id, &row.device_id) {
        row.device_id.clone_from(&previous.device_id);
    }
    if let Some(groups) = &mut row.groups
        && check("groups", &cell::write_list(&previous.groups), &cell::write_list(groups))
    {
        groups.clone_from(&previous.groups);
    }
    for (key, old) in &previous.labels {
        let Some(new) = row.labels.get_mut(key).filter(|new| *new != old) else { continue };
        // A boolean has lost only its spelling, so there is nothing to ask the user.
        match (booleans::saved(&old.to_uppercase()), booleans::saved(new)) {
            (Some(was), Some(is)) if was == is => new.clone_from(old),
            (Some(was), Some(is)) if *old == was.to_string() => *new = is.to_string(),
            _ if check(&format!("{LABEL_PREFIX}{key}"), old, new) => new.clone_from(old),
            _ => {}
        }
    }
    found
}

/// Returns whether `row` would assign another value to a label that so far only the device has set.
pub(super) fn overrides_reported_label(row: &Row, device: &Device) -> bool {
    let is_assigned =
        |key| device.assigned.as_ref().is_some_and(|assigned| assigned.labels.contains_key(key));
    row.labels
        .iter()
        .any(|(key, value)| device.labels.get(key).is_some_and(|now| now != value) && !is_assigned(key))
}

/// Removes the values from `row` that are still as `exported`. Returns whether any edit remains.
pub(super) fn keep_edited(row: &mut Row, exported: &Exported) -> bool {
    row.groups.take_if(|groups| *groups == exported.groups);
    row.enabled.take_if(|enabled| *enabled == exported.enabled);
    let registers = row.registered == Some(true) && !exported.registered;
    row.registered = Some(registers);
    let removed = exported.labels.iter().filter(|(key, value)| row.removes(key, value));
    let removed: BTreeSet<String> = removed.map(|(key, _)| key.clone()).collect();
    row.labels.retain(|key, value| exported.labels.get(key) != Some(value));
    let has_label_edits = !row.labels.is_empty() || !removed.is_empty();
    row.label_scope = LabelScope::Removed(removed);
    row.groups.is_some() || row.enabled.is_some() || registers || has_label_edits
}

/// Rejects an edited cell whose value in the cluster has also changed since the export.
pub(super) fn check_conflicts(edits: &Row, exported: &Exported, device: &Device) -> Result<(), String> {
    let conflict = |column: &str, before: &str, now: &str| {
        Err(format!(
            "conflict: `{column}` has changed from `{before}` to `{now}` since the export: export again, or \
             clear `exported` to overwrite the whole row"
        ))
    };
    if edits.groups.as_ref().is_some_and(|new| *new != device.groups && exported.groups != device.groups) {
        return conflict("groups", &cell::write_list(&exported.groups), &cell::write_list(&device.groups));
    }
    let removed = exported.labels.iter().filter(|(key, value)| edits.removes(key, value)).map(|(key, _)| key);
    for key in edits.labels.keys().chain(removed) {
        let [before, now, new] = [exported.labels.get(key), device.labels.get(key), edits.labels.get(key)];
        if now != before && now != new {
            let [before, now] = [before, now].map(|value| value.map_or("", String::as_str));
            return conflict(&format!("{LABEL_PREFIX}{key}"), before, now);
        }
    }
    Ok(())
}

/// Rejects the error value of a failed formula, unless `device` already has that value.
pub(super) fn check_no_errors(row: &Row, device: Option<&Device>) -> Result<(), String> {
    let id = device.is_none().then_some(&row.device_id);
    let groups =
        row.groups.iter().flatten().filter(|group| device.is_none_or(|it| !it.groups.contains(group)));
    let labels =
        row.labels.iter().filter(|(key, value)| device.is_none_or(|it| it.labels.get(*key) != Some(value)));
    match id.into_iter().chain(groups).chain(labels.map(|(_, value)| value)).find(|cell| is_error(cell)) {
        Some(cell) => {
            Err(format!("`{cell}` is a spreadsheet's error value: correct the formula or the cell"))
        }
        None => Ok(()),
    }
}

impl Row {
    /// Returns whether the row asks for a label to be removed.
    pub(super) fn removes(&self, key: &str, value: &str) -> bool {
        !self.labels.contains_key(key)
            && match &self.label_scope {
                LabelScope::None => false,
                // An empty cell is also how a label with an empty value is exported.
                LabelScope::Columns(keys) => keys.contains(key) && !value.is_empty(),
                LabelScope::Removed(keys) => keys.contains(key),
                LabelScope::All => true,
            }
    }
}
