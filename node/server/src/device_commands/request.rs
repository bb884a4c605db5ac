//! Validates a request to send device commands.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::{CompactString, ToCompactString};
use rollcall_registry::model::{
    device_command::{DeviceCommandOptions, DeviceCommandRequest},
    ids::UnixMillis,
};
use rollcall_router::{DeviceSet, Headers};
use sha2::{Digest, Sha256};

use crate::{
    calls::{InvalidField, validate},
    limits::{
        COMMAND_ATTEMPTS, COMMAND_PAYLOAD_BYTES, COMMAND_TTL, MAX_COMMAND_ATTEMPTS, MAX_COMMAND_TTL,
        MIN_COMMAND_TTL,
    },
};

/// The maximum timeout of an attempt. It must be representable in every agent, and JavaScript
/// timers overflow after 24 days.
pub(super) const MAX_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// A request to send a command to one device or to every device of a group. An empty string means
/// that the field is absent.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommandRequest {
    /// Defaults to `default`.
    pub(crate) namespace: String,
    /// The target group. Required.
    pub(crate) group: String,
    /// The action to run. Required.
    pub(crate) action: String,
    /// The target device. Required unless `all_devices`, `labels` or `percent` is set.
    pub(crate) device_id: String,
    pub(crate) all_devices: bool,
    /// If set, the only devices of the group that the sender may target.
    pub(crate) among: Option<Arc<DeviceSet>>,
    pub(crate) payload: Bytes,
    pub(crate) headers: Headers,
    /// Only devices that have all of these labels are targeted.
    pub(crate) labels: HashMap<String, String>,
    /// The sender's idempotency key. If absent, the node generates one.
    pub(crate) key: String,
    /// Whether the node generated `key`, which then need not outlive the command.
    pub(crate) is_key_generated: bool,
    pub(crate) idempotent: bool,
    pub(crate) concurrent: bool,
    /// How long the command may be queued and running before it expires. Defaults to one day.
    pub(crate) ttl: Option<Duration>,
    /// The maximum number of attempts (0 means 10).
    pub(crate) max_attempts: u32,
    /// The timeout of each attempt. By default, a handler may run for an hour.
    pub(crate) timeout: Option<Duration>,
    /// The name of the sender's identity.
    pub(crate) sender: String,
    pub(crate) sender_address: Option<IpAddr>,
    /// The percentage of matching devices to target. Defaults to all.
    pub(crate) percent: Option<f64>,
}

impl CommandRequest {
    /// Validates the request and converts it to its stored form.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub(crate) fn check(&self, now: UnixMillis) -> Result<DeviceCommandRequest, InvalidField> {
        validate::required("group", &self.group)?;
        validate::action(&self.action)?;
        validate::name("namespace", &self.namespace)?;
        validate::name("device_id", &self.device_id)?;
        validate::name("key", &self.key)?;
        validate::plain("key", &self.key, || false)?;
        validate::at_most("payload", self.payload.len(), COMMAND_PAYLOAD_BYTES)?;
        validate::headers(&self.headers)?;
        validate::no_stream(&self.headers)?;
        validate::labels(&self.labels)?;
        validate::positive("timeout", self.timeout)?;
        if self.timeout.is_some_and(|timeout| timeout > MAX_TIMEOUT) {
            return Err(InvalidField::new("timeout", "must be at most 7 days"));
        }
        if self.percent.is_some_and(|percent| !(percent > 0.0 && percent <= 100.0)) {
            return Err(InvalidField::new("percent", "must be above 0 and at most 100"));
        }
        if self.percent.is_some() && !self.device_id.is_empty() {
            return Err(InvalidField::new(
                "percent",
                "cannot be combined with `device_id`, because it selects among the devices of a group",
            ));
        }
        if self.all_devices && !self.device_id.is_empty() {
            return Err(InvalidField::new("all_devices", "cannot be combined with `device_id`"));
        }
        if self.device_id.is_empty() && !self.all_devices && self.labels.is_empty() && self.percent.is_none()
        {
            let problem =
                "is empty: name a device, or set `all_devices` to send the command to the whole group";
            return Err(InvalidField::new("device_id", problem));
        }
        let ttl = self.ttl.unwrap_or(COMMAND_TTL);
        if !(MIN_COMMAND_TTL..=MAX_COMMAND_TTL).contains(&ttl) {
            return Err(InvalidField::new("ttl", "must be between 1 s and 30 days"));
        }
        if self.max_attempts > MAX_COMMAND_ATTEMPTS {
            return Err(InvalidField::new(
                "max_attempts",
                format!("must be between 1 and {MAX_COMMAND_ATTEMPTS}"),
            ));
        }
        let metadata = self.headers.metadata();
        let mut metadata: Vec<(CompactString, CompactString)> =
            metadata.map(|(key, value)| (key.into(), value.into())).collect();
        metadata.sort_unstable();
        Ok(DeviceCommandRequest {
            namespace: validate::namespace(&self.namespace).into(),
            group: self.group.as_str().into(),
            action: self.action.as_str().into(),
            key: validate::request_id(self.key.clone()),
            // Copy the payload, so that a long-lived command does not keep the request buffer
            // alive.
            payload: Bytes::copy_from_slice(&self.payload),
            content_type: self.headers.content_type().into(),
            metadata,
            timeout: self.timeout,
            max_attempts: if self.max_attempts == 0 { COMMAND_ATTEMPTS } else { self.max_attempts },
            created_at: now,
            expires_at: UnixMillis(now.0 + ttl.as_millis() as u64),
            sender: self.sender.as_str().into(),
            sender_address: self
                .sender_address
                .map(|address| address.to_compact_string())
                .unwrap_or_default(),
            options: Some(DeviceCommandOptions {
                idempotent: self.idempotent,
                concurrent: self.concurrent,
                content_digest: if self.is_key_generated { 0 } else { self.content_digest() },
                rollout_id: 0,
            }),
        })
    }

    /// Hashes the fields in which two requests with one key must agree. The result is stored, so it must
    /// be identical in all versions. It is never 0.
    fn content_digest(&self) -> u64 {
        let mut hash = Sha256::new();
        let texts = [self.group.as_str(), self.action.as_str(), self.headers.content_type()];
        for part in texts.map(str::as_bytes).into_iter().chain([&self.payload[..]]) {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        let hash = hash.finalize();
        u64::from_be_bytes(std::array::from_fn(|at| hash[at])).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> CommandRequest {
        CommandRequest {
            group: "sign".into(),
            action: "reboot".into(),
            all_devices: true,
            ..Default::default()
        }
    }

    fn problem(request: &CommandRequest) -> String {
        request.check(UnixMillis(1)).expect_err("request should be rejected").field.into_owned()
    }

    #[test]
    fn absent_fields_get_defaults() {
        let stored = request().check(UnixMillis(1_000)).expect("request should be valid");
        assert_eq!((stored.namespace.as_str(), stored.max_attempts, stored.key.len()), ("default", 10, 24));
        assert_eq!(stored.expires_at.0 - stored.created_at.0, 86_400_000);
        assert_ne!(stored.key, request().check(UnixMillis(1_000)).expect("request should be valid").key);
    }

    #[test]
    fn invalid_request_error_names_the_field() {
        let second = Duration::from_secs(1);
        assert_eq!(problem(&CommandRequest::default()), "group");
        assert_eq!(problem(&CommandRequest { action: String::new(), ..request() }), "action");
        assert_eq!(problem(&CommandRequest { key: "a\u{7}".into(), ..request() }), "key");
        assert_eq!(problem(&CommandRequest { payload: vec![0; 65_537].into(), ..request() }), "payload");
        assert_eq!(problem(&CommandRequest { ttl: Some(second / 2), ..request() }), "ttl");
        assert_eq!(problem(&CommandRequest { ttl: Some(31 * 86_400 * second), ..request() }), "ttl");
        assert_eq!(problem(&CommandRequest { max_attempts: 101, ..request() }), "max_attempts");
        assert_eq!(problem(&CommandRequest { timeout: Some(Duration::ZERO), ..request() }), "timeout");
        assert_eq!(problem(&CommandRequest { timeout: Some(MAX_TIMEOUT + second), ..request() }), "timeout");
        for percent in [0.0, 100.1, f64::NAN] {
            assert_eq!(problem(&CommandRequest { percent: Some(percent), ..request() }), "percent");
        }
        let one_device = CommandRequest { percent: Some(5.0), device_id: "d".into(), ..request() };
        assert_eq!(problem(&one_device), "percent");
        assert_eq!(problem(&CommandRequest { all_devices: false, ..request() }), "device_id");
        assert_eq!(problem(&CommandRequest { device_id: "d".into(), ..request() }), "all_devices");
        assert!(CommandRequest { payload: vec![0; 65_536].into(), ..request() }.check(UnixMillis(1)).is_ok());
    }
}
