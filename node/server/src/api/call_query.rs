//! Parses the fields of a call from a query string. The parameters are named after the fields of
//! `InvokeRequest`.

use std::{borrow::Cow, time::Duration};

use percent_encoding::percent_decode_str;

use crate::{
    calls::{CallRequest, InvalidField},
    limits::CALL_PARAMETERS,
};

/// Parses `query` into the fields of `call`.
///
/// # Errors
/// Fails if a parameter is unknown, repeated or invalid, or if there are too many.
pub(super) fn read_query(query: &str, call: &mut CallRequest) -> Result<(), InvalidField> {
    let mut known: Vec<Cow<'_, str>> = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let (name, value) = (decode(name)?, decode(value)?);
        if known.contains(&name) {
            return Err(InvalidField::new("query", format!("`{name}` appears more than once")));
        }
        if known.len() == CALL_PARAMETERS {
            return Err(InvalidField::new("query", format!("has more than {CALL_PARAMETERS} parameters")));
        }
        match &*name {
            "namespace" => call.namespace = value.into(),
            "device_id" if value.is_empty() => {
                let problem = "must not be empty: leave the parameter out to call any device of the group";
                return Err(InvalidField::new("device_id", problem));
            }
            "device_id" => call.device_id = value.into(),
            "affinity_key" => call.affinity_key = value.into_owned(),
            "request_id" => call.request_id = value.into(),
            "idempotent" => {
                call.idempotent = value.parse().map_err(|_| {
                    InvalidField::new("idempotent", format!("`{value}` is neither true nor false"))
                })?;
            }
            "stream" if value == "true" || value == "false" => {}
            "stream" => {
                return Err(InvalidField::new("stream", format!("`{value}` is neither true nor false")));
            }
            "connect_wait" => call.connect_wait = Some(duration("connect_wait", &value)?),
            "timeout" => call.timeout = Some(duration("timeout", &value)?),
            "min_index" => {
                call.min_index = value.parse().map_err(|_| {
                    InvalidField::new("min_index", format!("`{value}` is not a whole number"))
                })?;
            }
            name => {
                let label = label_name(name).ok_or_else(|| unknown(name))?;
                if call.labels.insert(label.to_owned(), value.into_owned()).is_some() {
                    return Err(InvalidField::new(
                        "query",
                        format!("label `{label}` appears more than once"),
                    ));
                }
            }
        }
        known.push(name);
    }
    Ok(())
}

/// Returns the first value of the parameter `name`, without validating the rest of `query`.
pub(super) fn parameter<'a>(query: &'a str, name: &str) -> Option<Cow<'a, str>> {
    decode(query.split('&').find_map(|parameter| parameter.strip_prefix(name)?.strip_prefix('='))?).ok()
}

/// Returns whether `query` asks for a streamed reply.
pub(super) fn is_streamed(query: Option<&str>) -> bool {
    let mut parameters =
        query.unwrap_or_default().split('&').filter_map(|parameter| parameter.split_once('='));
    parameters.any(|(name, value)| {
        decode(name).is_ok_and(|it| it == "stream") && decode(value).is_ok_and(|it| it == "true")
    })
}

/// Returns `NAME` for `labels.NAME`, and for `labels[NAME]`, which OpenAPI clients send.
fn label_name(parameter: &str) -> Option<&str> {
    parameter.strip_prefix("labels.").or_else(|| parameter.strip_prefix("labels[")?.strip_suffix(']'))
}

fn unknown(name: &str) -> InvalidField {
    let problem = match name {
        "group" | "action" => "must be given in the path",
        "payload" => "must be sent as the request body",
        "content_type" => "must be sent as the `content-type` header",
        "accept_gzip" => "must be sent as the header `accept-encoding: gzip`",
        "metadata" => "must be sent in the `rollcall-metadata` header or in `rollcall-meta-NAME` headers",
        _ => {
            "is unknown; valid parameters are namespace, device_id, labels.NAME, affinity_key, \
             request_id, idempotent, connect_wait, timeout, min_index and stream"
        }
    };
    InvalidField::new("query", format!("`{name}` {problem}"))
}

fn decode(text: &str) -> Result<Cow<'_, str>, InvalidField> {
    let not_text = |_| InvalidField::new("query", "is not valid percent-encoded UTF-8");
    if !text.contains('+') {
        return percent_decode_str(text).decode_utf8().map_err(not_text);
    }
    // HTML forms and `URLSearchParams` encode a space as `+`.
    let spaced = text.replace('+', " ");
    let decoded = percent_decode_str(&spaced).decode_utf8().map_err(not_text)?;
    Ok(Cow::Owned(decoded.into_owned()))
}

fn duration(field: &'static str, text: &str) -> Result<Duration, InvalidField> {
    rollcall_transport::duration_text::parse(text).map_err(|error| {
        InvalidField::new(field, format!("`{text}` is not a duration such as 5s or 500ms: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_types::FileDescriptorSet;
    use rollcall_proto::FILE_DESCRIPTOR_SET;

    use super::*;
    use crate::scaling::assert_linear;

    fn read(query: &str) -> Result<CallRequest, String> {
        let mut call = CallRequest::default();
        read_query(query, &mut call).map(|()| call).map_err(|invalid| invalid.to_string())
    }

    #[test]
    fn every_invoke_request_field_is_recognized() {
        let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file;
        let mut messages =
            files.iter().filter(|file| file.package() == "rollcall.v1").flat_map(|file| &file.message_type);
        let request = messages.find(|message| message.name() == "InvokeRequest").unwrap();
        for field in &request.field {
            let name = if field.name() == "labels" { "labels.a" } else { field.name() };
            let error_text = read(&format!("{name}=%21")).err().unwrap_or_default();
            assert!(!error_text.contains("is unknown"), "{error_text}");
        }
    }

    #[test]
    fn query_parameters_map_to_request_fields() {
        let call = read("device_id=caf%C3%A9%2F1&timeout=5s&connect_wait=200ms&idempotent=true&min_index=7&affinity_key=a+b%2B").unwrap();
        assert_eq!((&*call.device_id, &*call.affinity_key), ("café/1", "a b+"));
        assert_eq!(
            (call.timeout, call.connect_wait),
            (Some(Duration::from_secs(5)), Some(Duration::from_millis(200)))
        );
        assert_eq!((call.idempotent, call.min_index), (true, 7));
        let labels = read("labels%5Bsite%5D=hz1&labels.a.b=").unwrap().labels;
        assert_eq!((labels.len(), &*labels["site"], &*labels["a.b"]), (2, "hz1", ""));
    }

    #[test]
    fn invalid_parameter_error_names_the_parameter() {
        for (query, expected) in [
            ("device=phone-1", "query: `device` is unknown; valid parameters are"),
            ("group=sign", "query: `group` must be given in the path"),
            ("timeout=5", "timeout: `5` is not a duration such as 5s or 500ms"),
            ("timeout=5s&timeout=6s", "query: `timeout` appears more than once"),
            ("labels.a=1&labels[a]=2", "query: label `a` appears more than once"),
            ("idempotent=yes", "idempotent: `yes` is neither true nor false"),
            ("min_index=-1", "min_index: `-1` is not a whole number"),
            ("device_id=", "device_id: must not be empty"),
            ("timeout=5s&device_id", "device_id: must not be empty"),
            ("device_id=%ff", "query: is not valid percent-encoded UTF-8"),
        ] {
            let error_text = read(query).expect_err(query);
            assert!(error_text.starts_with(expected), "{error_text}");
        }
        let many: String = (0..1_000).map(|number| format!("labels.{number}=&")).collect();
        assert!(read(&many).is_err());
    }

    #[test]
    fn query_parsing_takes_linear_work() {
        let query = |size| format!("{}affinity_key={}", "&".repeat(size), "%41+".repeat(size));
        assert_linear("query", 1_000, query, |query| drop(read(query).unwrap()));
    }
}
