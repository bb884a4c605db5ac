//! Parses the JSON of `devices export`, `devices list` and `devices get`, a plain list of devices, or
//! one device per line.

use serde_json::{Deserializer, Value};

use super::{
    LabelScope, Row, RowError, Rows, boolean, check_ignored,
    export::STATE_FIELDS,
    exported::{EXPORTED, Exported},
    list,
};

/// The further fields in the output of `devices list`, which an import does not change.
const LIST_FIELDS: [&str; 8] = [
    "last_disconnect",
    "session",
    "etag",
    "assigned",
    "expire_time",
    "disconnect_time",
    "disconnect_reason",
    "missing",
];

/// Parses up to `limit` devices in `text`, skipping the fields named in `ignored`.
///
/// # Errors
/// Fails if `text` is not JSON.
pub(super) fn parse(text: &str, ignored: &[String], limit: usize) -> Result<Rows, String> {
    let mut devices = Vec::new();
    for document in Deserializer::from_str(text).into_iter::<Value>() {
        let mut document = document.map_err(|error| format!("invalid JSON: {error}"))?;
        match document.get_mut("devices").map(Value::take).unwrap_or(document) {
            Value::Array(list) => devices.extend(list),
            device => devices.push(device),
        }
    }
    check_ignored(ignored, |name| {
        devices.is_empty() || devices.iter().any(|device| device.get(name).is_some())
    })?;
    let parse =
        |(number, device)| row(number, device, ignored).map_err(|message| RowError { number, message });
    Ok((1..).zip(devices).take(limit).map(parse).collect())
}

fn row(number: usize, device: Value, ignored: &[String]) -> Result<Row, String> {
    let Value::Object(fields) = device else {
        return Err("expected an object with a `device_id`".to_owned());
    };
    let mut row = Row { number, ..Row::default() };
    for (name, value) in
        fields.into_iter().filter(|(name, value)| !value.is_null() && !ignored.contains(name))
    {
        match (name.as_str(), value) {
            ("device_id", value) => row.device_id = scalar(&name, value)?,
            ("namespace", value) => row.namespace = Some(scalar(&name, value)?),
            ("enabled", value) => row.enabled = boolean(&name, &scalar(&name, value)?)?,
            ("registered", value) => row.registered = boolean(&name, &scalar(&name, value)?)?,
            (EXPORTED, value) if value == "" => {}
            (EXPORTED, value) => row.exported = Some(Exported::decode(&scalar(&name, value)?)?),
            ("groups", Value::Array(groups)) => {
                row.groups =
                    Some(groups.into_iter().map(|group| scalar(&name, group)).collect::<Result<_, _>>()?);
            }
            ("groups", value) => row.groups = Some(list(&name, &scalar(&name, value)?)?),
            ("labels", Value::Object(labels)) => {
                row.label_scope = LabelScope::All;
                for (key, value) in labels.into_iter().filter(|(_, value)| !value.is_null()) {
                    let value = scalar(&format!("labels.{key}"), value)?;
                    row.labels.insert(key, value);
                }
            }
            ("labels", _) => return Err("`labels` must be an object".to_owned()),
            (name, _) if STATE_FIELDS.contains(&name) || LIST_FIELDS.contains(&name) => {}
            (name, _) => {
                return Err(format!(
                    "the field `{name}` is unknown: use `device_id`, `groups`, `labels` and `enabled`, or \
                     --ignore-column"
                ));
            }
        }
    }
    Ok(row)
}

/// Converts a value to a string. Fractions are rejected, because parsing would turn 1.10 into 1.1.
fn scalar(field: &str, value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(value) => Ok(value.to_string()),
        Value::Number(number) if !number.is_f64() => Ok(number.to_string()),
        _ => Err(format!("`{field}` must be a string")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_list_plain_list_and_lines_are_equivalent() {
        let [a, b] = [r#"{"device_id": "a", "labels": {"floor": 2}}"#, r#"{"device_id": "b", "etag": "1"}"#];
        let expected = parse(&format!(r#"{{"devices": [{a}, {b}]}}"#), &[], 9).unwrap();
        assert!(matches!(&expected[..], [Ok(a), Ok(b)] if a.labels["floor"] == "2" && b.number == 2));
        for text in [format!("[{a}, {b}]"), format!("{a}\n{b}\n")] {
            assert_eq!(parse(&text, &[], 9).unwrap(), expected);
        }
    }

    #[test]
    fn unknown_fields_and_wrong_types_are_row_errors() {
        let rows = parse(r#"[{"group": "a"}, {"labels": {"v": 1.10}}, {"labels": []}, 7]"#, &[], 9).unwrap();
        assert!(rows.len() == 4 && rows.iter().all(Result::is_err), "{rows:?}");
    }
}
