//! The `steer` rule, which restricts calls to devices with certain labels.

use compact_str::CompactString;
use rollcall_proto::{api, names::unescape};
use rollcall_router::Call;

use crate::calls::{InvalidField, validate};

/// The labels that a device must have or, for keys that start with `!`, must not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Steering(Vec<(CompactString, CompactString)>);

impl Steering {
    pub(super) fn read(rule: &api::SteerRule) -> Result<Self, InvalidField> {
        if rule.labels.is_empty() {
            return Err(InvalidField::new("labels", "is required"));
        }
        if let Some(key) = rule.labels.keys().find(|key| bare(key).is_empty()) {
            return Err(InvalidField::new("labels", format!("`{key}` has an empty label key")));
        }
        let labels = rule.labels.clone().into_iter().collect();
        validate::labels(&labels)?;
        let read = |(key, value): (&String, &String)| {
            let negation = if key.starts_with('!') { "!" } else { "" };
            (format!("{negation}{}", unescape(bare(key))).into(), unescape(value).into())
        };
        Ok(Self(rule.labels.iter().map(read).collect()))
    }

    /// Adds the labels to the call's selector. The caller's own condition on a key takes
    /// precedence.
    pub(super) fn apply(&self, call: &mut Call) {
        for (key, value) in &self.0 {
            if !call.labels.iter().any(|(named, _)| bare(named) == bare(key)) {
                call.labels.push((key.clone(), value.clone()));
            }
        }
    }
}

/// Strips the negation from a label key.
fn bare(key: &str) -> &str {
    key.strip_prefix('!').unwrap_or(key)
}
