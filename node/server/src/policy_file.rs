//! Reads and writes group policy files: TOML or JSON with the fields of the API's `GroupPolicy`
//! message, and human-readable durations and sizes.

use bytesize::ByteSize;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};
use prost_types::FieldMask;
use rollcall_proto::{
    api::{GroupPolicy, Quotas},
    control::{escape_json, escape_lines},
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::descriptors::API;

/// The name for all groups of a namespace in files and CLI commands. The API uses the empty name.
const ALL_GROUPS: &str = "*";

/// Converts a group name from file and CLI syntax to the API's. A group that is literally named `*`
/// is written `\*`.
pub fn read_group(written: &str) -> &str {
    if written == ALL_GROUPS {
        return "";
    }
    written.strip_prefix('\\').filter(|name| needs_escape(name)).unwrap_or(written)
}

/// The inverse of [`read_group`].
pub fn write_group(name: &str) -> String {
    match name {
        "" => ALL_GROUPS.to_owned(),
        name if needs_escape(name) => format!("\\{name}"),
        name => name.to_owned(),
    }
}

fn needs_escape(name: &str) -> bool {
    name.trim_start_matches('\\') == ALL_GROUPS
}

/// The top-level schema of a policy file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyFile {
    #[serde(default)]
    policies: Vec<Value>,
}

/// Parses a policy file, as JSON if it starts with `{` and otherwise as TOML.
///
/// # Errors
/// Returns the first problem, with its location in the file.
pub fn read(text: &str) -> Result<Vec<GroupPolicy>, String> {
    let file: PolicyFile = if text.trim_start().starts_with('{') {
        serde_json::from_str(text)
            .map_err(|error| rollcall_transport::redact_parse_error(text, None, &error.to_string()))?
    } else {
        toml::from_str(text)
            .map_err(|error| rollcall_transport::redact_parse_error(text, error.span(), error.message()))?
    };
    let policies = file.policies.into_iter().enumerate();
    policies.map(|(at, policy)| read_policy(policy, &format!("policies[{at}]"))).collect()
}

/// Formats policies for [`read`], omitting their etags.
///
/// The output is TOML unless it would contain characters that are unsafe to print. Not every kind
/// of TOML string can escape those, so the output is JSON in that case.
pub fn write(policies: &[GroupPolicy]) -> Result<String, String> {
    let policies: Vec<Value> = policies.iter().map(as_written).collect::<Result<_, _>>()?;
    let file = json!({ "policies": policies });
    let toml = toml::to_string(&file).map_err(|error| error.to_string())?;
    Ok(if escape_lines(&toml) == toml { toml } else { escape_json(&format!("{file:#}")).into_owned() })
}

/// Converts a policy to the values used in a policy file.
pub fn as_written(policy: &GroupPolicy) -> Result<Value, String> {
    let group = if policy.group.is_empty() { String::new() } else { write_group(&policy.group) };
    let mut written = to_json(&GroupPolicy { group, etag: String::new(), ..policy.clone() })?;
    if let Some(quotas) = &policy.quotas {
        let quotas = quota_values(quotas).into_iter().map(|(name, value)| {
            let value = write_amount(&name, value);
            (name, value)
        });
        written["quotas"] = quotas.collect::<Map<_, _>>().into();
    }
    Ok(written)
}

/// Returns the quotas that are set, by field name.
pub fn quota_values(quotas: &Quotas) -> Vec<(String, u64)> {
    let Ok(Value::Object(fields)) = message_to_json("Quotas", quotas) else { return Vec::new() };
    // Protobuf's JSON mapping encodes 64-bit integers as strings.
    fields.into_iter().filter_map(|(name, value)| Some((name, value.as_str()?.parse().ok()?))).collect()
}

/// Applies `changes` to `quotas`. Each change is a field name and either a value in file syntax or
/// `none`, which clears the quota.
///
/// # Errors
/// Fails if a name is unknown or a value is invalid.
pub fn change_quotas(quotas: &Quotas, changes: &[(String, String)]) -> Result<Quotas, String> {
    let message = descriptor("Quotas")?;
    let mut values: Map<_, _> =
        quota_values(quotas).into_iter().map(|(name, value)| (name, value.into())).collect();
    for (name, value) in changes {
        if value == "none" && message.get_field_by_name(name).is_some() {
            values.remove(name);
        } else {
            values.insert(name.clone(), value.as_str().into());
        }
    }
    read_message(message, values.into(), "quotas")
}

fn is_size(field: &str) -> bool {
    field.ends_with("_bytes")
}

/// Formats a quota. Sizes use the largest unit that is exact, so that they round-trip.
pub fn write_amount(field: &str, amount: u64) -> Value {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let is_exact = |(_, bytes): &(&str, u64)| is_size(field) && amount > 0 && amount.is_multiple_of(*bytes);
    match units.into_iter().find(is_exact) {
        Some((unit, bytes)) => format!("{}{unit}", amount / bytes).into(),
        // TOML integers are limited to `i64`.
        None if i64::try_from(amount).is_err() => amount.to_string().into(),
        None => amount.into(),
    }
}

fn read_amount(field: &str, value: &Value) -> Option<u64> {
    let Some(text) = value.as_str() else { return value.as_u64() };
    let size = || text.parse::<ByteSize>().ok().filter(|_| is_size(field)).map(|size| size.as_u64());
    text.parse().ok().or_else(size)
}

/// Returns the update mask for applying a policy file. It lists every `GroupPolicy` field that this
/// version supports, so fields that only a newer node supports are left unchanged.
pub fn fields() -> Result<FieldMask, String> {
    Ok(FieldMask {
        paths: descriptor("GroupPolicy")?.fields().map(|field| field.name().to_owned()).collect(),
    })
}

/// Converts a policy to the API's JSON form.
pub fn to_json(policy: &GroupPolicy) -> Result<Value, String> {
    message_to_json("GroupPolicy", policy)
}

/// Converts the `rollcall.v1` message of type `name` to JSON.
pub fn message_to_json(name: &str, message: &impl Message) -> Result<Value, String> {
    let read = DynamicMessage::decode(descriptor(name)?, message.encode_to_vec().as_slice());
    let options = SerializeOptions::new().use_proto_field_name(true);
    let json = read.map_err(|error| error.to_string())?;
    json.serialize_with_options(serde_json::value::Serializer, &options).map_err(|error| error.to_string())
}

/// Rejects an empty name, and an empty list in the conditions of a rule. Protobuf cannot distinguish
/// them from absent ones, so a generated value that happens to be empty would select everything.
fn check_empty_values(policy: &Value, location: &str) -> Result<(), String> {
    if policy["group"] == "" {
        return Err(format!("{location}.group is empty: name a group, or write \"*\" for all groups"));
    }
    if policy["namespace"] == "" {
        return Err(format!("{location}.namespace is empty: name a namespace, or omit it"));
    }
    for (at, rule) in policy["rules"].as_array().into_iter().flatten().enumerate() {
        let is_empty = |name: &&str| rule["when"][*name] == json!([]) || rule["when"][*name] == json!({});
        if let Some(name) = ["callers", "actions", "addresses", "metadata"].into_iter().find(is_empty) {
            return Err(format!(
                "{location}.rules[{at}].when.{name}: an empty list would match all calls: \
                 omit it if that is intended"
            ));
        }
    }
    Ok(())
}

fn read_policy(policy: Value, location: &str) -> Result<GroupPolicy, String> {
    check_empty_values(&policy, location)?;
    let policy: GroupPolicy = read_message(descriptor("GroupPolicy")?, policy, location)?;
    Ok(GroupPolicy { group: read_group(&policy.group).to_owned(), ..policy })
}

fn read_message<T: Message + Default>(
    message: MessageDescriptor,
    mut value: Value,
    location: &str,
) -> Result<T, String> {
    check_message(&message, &mut value, location)?;
    let read = DynamicMessage::deserialize(message, value).map_err(|error| format!("{location}: {error}"))?;
    read.transcode_to().map_err(|error| format!("{location}: {error}"))
}

fn descriptor(name: &str) -> Result<MessageDescriptor, String> {
    let message = API.get_message_by_name(&format!("rollcall.v1.{name}"));
    message.ok_or_else(|| format!("unknown message type {name}"))
}

/// Checks field names and types so that errors can name their location, and converts human-readable
/// durations and sizes to protobuf's JSON form.
fn check_message(message: &MessageDescriptor, value: &mut Value, location: &str) -> Result<(), String> {
    let Value::Object(fields) = value else {
        return Err(format!("{location} must be a table with {}", names(message)));
    };
    for oneof in message.oneofs() {
        let set: Vec<String> = oneof
            .fields()
            .filter(|field| fields.contains_key(field.name()))
            .map(|field| format!("`{}`", field.name()))
            .collect();
        if set.len() > 1 {
            return Err(format!("{location} has {}: only one of them is allowed", set.join(" and ")));
        }
    }
    for (name, value) in fields {
        let Some(field) = message.get_field_by_name(name) else {
            return Err(format!("{location}.{name} is unknown; expected {}", names(message)));
        };
        check_field(&field, value, &format!("{location}.{name}"))?;
    }
    Ok(())
}

fn names(message: &MessageDescriptor) -> String {
    let names: Vec<String> = message.fields().map(|field| field.name().to_owned()).collect();
    if names.is_empty() { "no fields".to_owned() } else { names.join(", ") }
}

fn check_field(field: &FieldDescriptor, value: &mut Value, location: &str) -> Result<(), String> {
    match (value, field.kind()) {
        (Value::Array(items), kind) if field.is_list() => {
            let mut items = items.iter_mut().enumerate();
            items.try_for_each(|(at, item)| check_value(&kind, item, &format!("{location}[{at}]")))
        }
        (_, _) if field.is_list() => Err(format!("{location} must be a list: [...]")),
        (Value::Object(entries), Kind::Message(entry)) if field.is_map() => {
            let kind = entry.map_entry_value_field().kind();
            entries
                .iter_mut()
                .try_for_each(|(key, item)| check_value(&kind, item, &format!("{location}.{key}")))
        }
        (_, _) if field.is_map() => Err(format!("{location} must be a table of names and values")),
        (value, kind) => check_value(&kind, value, location),
    }
}

fn check_value(kind: &Kind, value: &mut Value, location: &str) -> Result<(), String> {
    let (fits, expected) = match kind {
        Kind::Message(message) if message.full_name() == "google.protobuf.Duration" => {
            let time = value.as_str().and_then(|text| rollcall_transport::duration_text::parse(text).ok());
            if let Some(time) = time {
                *value = format!("{}.{:09}s", time.as_secs(), time.subsec_nanos()).into();
            }
            (time.is_some(), "a duration such as \"5s\" or \"500ms\"")
        }
        Kind::Message(message) => return check_message(message, value, location),
        Kind::Bool => (value.is_boolean(), "true or false"),
        Kind::Uint32 => {
            (value.as_u64().is_some_and(|number| u32::try_from(number).is_ok()), "a non-negative integer")
        }
        Kind::Uint64 => {
            let amount = read_amount(location, value);
            if let Some(amount) = amount {
                *value = amount.into();
            }
            (
                amount.is_some(),
                if is_size(location) { "a size such as \"64MiB\"" } else { "a non-negative integer" },
            )
        }
        Kind::Double => (value.is_number(), "a number"),
        // Bytes are written as base64 strings.
        Kind::String | Kind::Bytes => (value.is_string(), "a string"),
        _ => (true, ""),
    };
    if fits { Ok(()) } else { Err(format!("{location} must be {expected}, not {value}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        [[policies]]
        group = "sign"
        default_timeout = "1m 500ms"

        [[policies.rules]]
        name = "canary"
        when.percent = 5
        when.metadata = { "user" = "a*" }
        steer.labels = { version = "2" }

        [[policies.rules]]
        name = "closed"
        fallback.answer.text = "later"
    "#;

    #[test]
    fn policies_round_trip_through_toml_and_json() {
        let read = super::read(&FILE.replace('\n', "\r\n")).unwrap();
        assert_eq!(read[0].default_timeout, Some(prost_types::Duration { seconds: 60, nanos: 500_000_000 }));
        assert_eq!(read[0].rules[0].when.as_ref().unwrap().percent, Some(5.0));
        assert_eq!(super::read(&write(&read).unwrap()).unwrap(), read);
        let as_json = json!({ "policies": [to_json(&read[0]).unwrap()] }).to_string();
        assert_eq!(super::read(&as_json).unwrap(), read);
    }

    #[test]
    fn star_means_all_groups_and_literal_star_is_escaped() {
        assert_eq!(super::read("policies = [{ group = '*' }]").unwrap()[0].group, "");
        let policies =
            ["", "*", r"\*", r"\a"].map(|group| GroupPolicy { group: group.into(), ..Default::default() });
        assert_eq!(super::read(&write(&policies).unwrap()).unwrap(), policies);
    }

    #[test]
    fn unprintable_characters_are_written_escaped() {
        let policies = [GroupPolicy { group: "\"a\u{202e}\u{85}\\".into(), ..Default::default() }];
        let written = write(&policies).unwrap();
        assert_eq!(super::read(&escape_lines(&written)).unwrap(), policies);
    }

    #[test]
    fn quotas_accept_size_units_and_are_written_exactly() {
        let file = |quotas: &str| super::read(&format!("policies = [{{ quotas = {{ {quotas} }} }}]"));
        let quotas =
            "sample_bytes = '64MiB', command_bytes = '1MB', webhooks = 0, policies = '18446744073709551615'";
        let policies = file(quotas).unwrap();
        let expected = Quotas {
            sample_bytes: Some(64 << 20),
            command_bytes: Some(1_000_000),
            webhooks: Some(0),
            policies: Some(u64::MAX),
            ..Quotas::default()
        };
        assert_eq!(policies[0].quotas, Some(expected));
        let written = write(&policies).unwrap();
        assert!(
            written.contains("sample_bytes = \"64MiB\"") && written.contains("webhooks = 0"),
            "{written}"
        );
        assert_eq!(super::read(&written).unwrap(), policies);
        for bad in [
            "webhooks = '1KiB'",
            "webhooks = -1",
            "sample_bytes = '-1MiB'",
            "sample_bytes = ''",
            "sample_bytes = 0.5",
        ] {
            let error = file(bad).expect_err(bad);
            assert!(error.starts_with("policies[0].quotas."), "{error}");
        }
    }

    #[test]
    fn parse_error_includes_field_path() {
        for (good, bad, expected) in [
            ("group =", "groups =", "policies[0].groups is unknown; expected namespace, group"),
            (
                "\"1m 500ms\"",
                "60",
                "policies[0].default_timeout must be a duration such as \"5s\" or \"500ms\", not 60",
            ),
            (
                "percent = 5",
                "percent = \"5\"",
                "policies[0].rules[0].when.percent must be a number, not \"5\"",
            ),
            ("version = \"2\"", "version = 2", "policies[0].rules[0].steer.labels.version must be a string"),
            ("name = \"closed\"", "deny = {}", "policies[0].rules[1] has `deny` and `fallback`"),
            ("[[policies]]", "[[policy]]", "line 6, column 11: invalid type"),
        ] {
            let error_text = super::read(&FILE.replace(good, bad)).expect_err(bad);
            assert!(error_text.starts_with(expected), "{error_text}");
        }
        let error_text =
            super::read("[[policies]]\nrules = 5").expect_err("numeric `rules` should be rejected");
        assert!(error_text.starts_with("policies[0].rules must be a list"), "{error_text}");
    }

    #[test]
    fn empty_value_that_would_select_everything_is_refused() {
        for (policy, expected) in [
            ("group = ''", "group is empty"),
            ("namespace = ''", "namespace is empty"),
            ("rules = [{ allow = {}, when.callers = [] }]", "rules[0].when.callers: an empty list"),
            ("rules = [{ allow = {}, when.metadata = {} }]", "rules[0].when.metadata: an empty list"),
            ("rules = [{ limit.per_second = 1, when.actions = [] }]", "rules[0].when.actions: an empty list"),
        ] {
            let error = super::read(&format!("policies = [{{ {policy} }}]")).expect_err(policy);
            assert!(error.starts_with(&format!("policies[0].{expected}")), "{error}");
        }
    }
}
