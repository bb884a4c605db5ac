//! Parses the TOML file of `rollcall bench --file`, which describes calls and simulated devices.

use std::{collections::HashMap, time::Duration};

use rollcall_proto::api::InvokeRequest;
use rollcall_server::calls::validate;
use serde::{Deserialize, Deserializer, de::Error};

use super::{call_mix::CallKind, device_group::DeviceGroup, distribution::Sizes, limits::DEVICES};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LoadFile {
    #[serde(default)]
    calls: Vec<Calls>,
    #[serde(default)]
    devices: Vec<DeviceGroup>,
}

/// One `[[calls]]` entry.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Calls {
    group: String,
    action: String,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    device: String,
    #[serde(default)]
    payload: String,
    payload_size: Option<Sizes>,
    #[serde(default)]
    content_type: String,
    #[serde(default)]
    metadata: HashMap<String, String>,
    #[serde(default)]
    labels: HashMap<String, String>,
    #[serde(default, deserialize_with = "duration")]
    timeout: Option<Duration>,
    #[serde(default)]
    idempotent: bool,
    /// The entry's weight relative to the other entries.
    #[serde(default = "one")]
    share: f64,
}

fn one() -> f64 {
    1.0
}

fn duration<'de, D: Deserializer<'de>>(source: D) -> Result<Option<Duration>, D::Error> {
    let text = String::deserialize(source)?;
    let duration = rollcall_transport::duration_text::parse(&text);
    duration.map(Some).map_err(|_| D::Error::custom(format!("`{text}` is not a duration such as 5s")))
}

/// Parses a load file. Entries without a namespace get `namespace`.
///
/// # Errors
/// Describes the first problem and where it is in the file.
pub fn read(text: &str, namespace: &str) -> Result<(Vec<CallKind>, Vec<DeviceGroup>), String> {
    let mut file: LoadFile = toml::from_str(text)
        .map_err(|error| rollcall_transport::redact_parse_error(text, error.span(), error.message()))?;
    let of_calls = file.calls.iter_mut().map(|calls| &mut calls.namespace);
    let of_devices = file.devices.iter_mut().map(|devices| &mut devices.namespace);
    of_calls.chain(of_devices).filter(|named| named.is_empty()).for_each(|named| namespace.clone_into(named));
    let calls = (1..).zip(file.calls);
    let calls = calls.map(|(number, calls)| {
        calls.kind().map_err(|problem| format!("entry {number} of [[calls]]: {problem}"))
    });
    let calls = calls.collect::<Result<Vec<_>, _>>()?;
    for (number, devices) in (1..).zip(&file.devices) {
        devices.check().map_err(|problem| format!("entry {number} of [[devices]]: {problem}"))?;
    }
    let devices: u64 = file.devices.iter().map(|devices| u64::from(devices.count)).sum();
    if devices > u64::from(DEVICES) {
        return Err(format!("[[devices]] has {devices} devices in total, but the limit is {DEVICES}"));
    }
    if calls.is_empty() && file.devices.is_empty() {
        return Err("the file has neither [[calls]] nor [[devices]]".to_owned());
    }
    Ok((calls, file.devices))
}

impl Calls {
    fn kind(self) -> Result<CallKind, String> {
        if self.payload_size.is_some() && !self.payload.is_empty() {
            return Err("`payload` and `payload_size` are mutually exclusive".to_owned());
        }
        validate::literal("group", &self.group, || false).map_err(|invalid| invalid.to_string())?;
        let request = InvokeRequest {
            namespace: self.namespace,
            group: self.group,
            action: self.action,
            device_id: self.device,
            payload: self.payload.into(),
            content_type: self.content_type,
            metadata: self.metadata,
            labels: self.labels,
            idempotent: self.idempotent,
            timeout: self.timeout.and_then(|timeout| timeout.try_into().ok()),
            ..InvokeRequest::default()
        };
        CallKind::new(request, self.payload_size, self.share)
    }
}

#[cfg(test)]
mod tests {
    use super::read;
    use crate::call_mix::CallMix;

    const FILE: &str = r#"
        [[calls]]
        group = "sign"
        action = "show"
        share = 3
        payload_size = "p50=1KiB,p99=64KiB"
        labels = { site = "hz1" }

        [[calls]]
        group = "doors"
        action = "open"
        payload = '{"now": true}'
        timeout = "5s"

        [[devices]]
        group = "sign"
        count = 100
        service_time = "exp:20ms"
    "#;

    #[test]
    fn load_file_defines_calls_and_devices() {
        let (calls, devices) = read(FILE, "default").unwrap();
        let mix = CallMix::by_share(calls);
        assert_eq!(mix.targets(), ["doors/open", "sign/show"]);
        let (_, request) = mix.call(0, [0.9, 0.0]).unwrap();
        assert_eq!((&*request.payload, request.timeout.unwrap().seconds), (&br#"{"now": true}"#[..], 5));
        assert_eq!((devices.len(), devices[0].count), (1, 100));
    }

    #[test]
    fn entries_without_namespace_use_cli_namespace() {
        let file = FILE.replace("action = \"open\"", "action = \"open\"\nnamespace = \"yard\"");
        let (calls, devices) = read(&file, "shop").unwrap();
        let mix = CallMix::by_share(calls);
        assert_eq!(mix.targets(), ["shop/sign/show", "yard/doors/open"]);
        assert_eq!(devices[0].namespace, "shop");
        assert_eq!(mix.actions_of(&devices[0].namespace, &devices[0].group), ["show"]);
    }

    #[test]
    fn errors_identify_invalid_entry_or_value() {
        for (good, bad, expected) in [
            ("share = 3", "share = 0", "entry 1 of [[calls]]: share must be greater than 0"),
            ("payload = ", "payload_size = \"1\"\npayload = ", "entry 2 of [[calls]]: `payload` and"),
            ("\"5s\"", "\"5\"", "`5` is not a duration such as 5s"),
            ("count = 100", "count = 0", "entry 1 of [[devices]]: cannot simulate 0 devices"),
            ("service_time", "time", "unknown field `time`"),
            ("exp:20ms", "exp:20", "`20` is not a duration such as 20ms"),
        ] {
            let error = read(&FILE.replace(good, bad), "default").expect_err(bad);
            assert!(error.contains(expected), "{error}");
        }
        assert!(read("", "default").unwrap_err().contains("neither"));
        let many = "[[devices]]\ngroup = \"a\"\ncount = 150000\n".repeat(2);
        assert!(read(&many, "default").unwrap_err().starts_with("[[devices]] has 300000 devices in total"));
    }
}
