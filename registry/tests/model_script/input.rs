//! Parses script inputs: a keyword followed by positional and `key=value` arguments.

use std::{str::FromStr, sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_registry::{
    commands::{
        ChangeDeviceInGroups, ChangeKind, Command, DeleteDevice, DeviceChange, DeviceCommandChange,
        EnrolDevice, Expect, InviteDevice, OpenSession, PutDevice, RevokeEnrolment, SessionChange,
        SetAccessRules, SetGroupPolicy, SetPolicy, StoredRequest,
    },
    model::{
        device_command::{DeviceCommandRequest, DeviceCommandResult},
        enrolment::{EnrolmentToken, PublicKey, Reuse, TokenDigest},
        ids::{
            AttachNumber, AttemptId, DeviceCommandId, DeviceKey, Epoch, Etag, Incarnation, InstanceId,
            LogIndex, NodeId, UnixMillis,
        },
        policy::{GroupPolicy, RegistrationMode},
        profile::{Profile, canonical_labels, canonical_names},
        session_end::{EndReason, Ending},
    },
};

/// One line of input.
#[derive(Clone, Copy)]
pub(crate) struct Line<'a>(pub(crate) &'a str);

impl<'a> Line<'a> {
    pub(crate) fn word(self, at: usize) -> &'a str {
        self.words().nth(at).unwrap_or_else(|| panic!("{:?} has no word {at}", self.0))
    }

    pub(crate) fn words(self) -> impl Iterator<Item = &'a str> {
        self.0.split_whitespace().filter(|word| !word.contains('='))
    }

    /// Returns all values of `key`, in order.
    pub(crate) fn all(self, key: &'a str) -> impl Iterator<Item = &'a str> {
        let value = move |word: &'a str| word.split_once('=').filter(|(k, _)| *k == key).map(|(_, v)| v);
        self.0.split_whitespace().filter_map(value)
    }

    pub(crate) fn number<T: FromStr>(self, key: &'a str, otherwise: T) -> T {
        let parse = |value: &str| value.parse().ok().unwrap_or_else(|| panic!("{key}={value}"));
        self.all(key).next().map_or(otherwise, parse)
    }

    pub(crate) fn id(self, at: usize) -> u64 {
        self.word(at).parse().unwrap_or_else(|_| panic!("{:?}: word {at} is not a number", self.0))
    }

    /// Parses each `key=node:incarnation`.
    pub(crate) fn lives(self, key: &'a str) -> impl Iterator<Item = (NodeId, Incarnation)> {
        self.all(key).map(|life| {
            let (node, incarnation) = life.split_once(':').unwrap();
            (NodeId(node.parse().unwrap()), Incarnation(incarnation.parse().unwrap()))
        })
    }

    /// Parses each `label=key:value`.
    pub(crate) fn labels(self) -> Vec<(&'a str, &'a str)> {
        self.all("label").map(|label| label.split_once(':').unwrap()).collect()
    }

    fn profile(self) -> Arc<Profile> {
        let (groups, actions) = (self.all("group"), self.all("action"));
        Arc::new(Profile::new(groups, self.labels(), actions, self.number("capacity", 1)))
    }

    /// Parses a `PutDevice`. `group=` or `label=` without a value clears the assigned groups or
    /// labels.
    pub(crate) fn put(self, expect: Expect) -> Command {
        let given = |key| self.all(key).next().is_some();
        let groups = || canonical_names(self.all("group").filter(|group| !group.is_empty()));
        let labels = || canonical_labels(self.all("label").filter_map(|label| label.split_once(':')));
        Command::PutDevice(PutDevice {
            device: device(self.word(1)),
            expect,
            new_etag: Etag(self.number("etag", 0)),
            groups: given("group").then(groups),
            labels: given("label").then(labels),
            enabled: self.all("enabled").next().map(|enabled| enabled.parse().unwrap()),
        })
    }

    /// Parses a `ChangeDeviceInGroups`. `group=` lists the authorized groups, and `change` is the
    /// following line.
    pub(crate) fn in_groups(self, change: Line<'_>, base: u64) -> Command {
        let device = device(change.word(1));
        let change = match (change.word(0), change.put(change.expect()), change.invite()) {
            ("put", Command::PutDevice(put), _) => DeviceChange::Put(put),
            ("invite", _, Command::InviteDevice(invite)) => DeviceChange::Invite(invite),
            ("delete", ..) => DeviceChange::Delete(DeleteDevice { device: device.clone(), etag: None }),
            ("revoke", ..) => DeviceChange::Revoke(RevokeEnrolment::Device(device.clone())),
            ("disconnect", ..) => {
                DeviceChange::Disconnect { epoch: epoch(base, change.word(2)), at: change.clock() }
            }
            (other, ..) => panic!("unknown device change {other}"),
        };
        ChangeDeviceInGroups { device, groups: self.all("group").map(Into::into).collect(), change }.into()
    }

    pub(crate) fn expect(self) -> Expect {
        self.all("if").next().map_or(Expect::AnyRecord, |etag| Expect::Etag(Etag(etag.parse().unwrap())))
    }

    pub(crate) fn policy(self) -> Command {
        let registration = self.words().nth(1).map(|mode| match mode {
            "open" => RegistrationMode::Open,
            "known" => RegistrationMode::Known,
            other => panic!("unknown mode {other:?}"),
        });
        let record_ttl = self.all("ttl").next().map(|ttl| Duration::from_secs(ttl.parse().unwrap()));
        Command::SetPolicy(SetPolicy { registration, record_ttl })
    }

    /// Parses a `SetAccessRules`. `if=` is the expected etag, and the word `new` requires that no
    /// rules exist. `etag=` is the new etag, and `text=` contains the rules.
    pub(crate) fn access_rules(self) -> Command {
        let expect = if self.words().any(|word| word == "new") { Expect::NoRecord } else { self.expect() };
        let text = self.all("text").next().unwrap_or_default().into();
        Command::SetAccessRules(SetAccessRules { expect, new_etag: Etag(self.number("etag", 0)), text })
    }

    /// Parses an `InviteDevice` for a device id or prefix. `token=` and `until=` are numbers, and
    /// `t=` is the current time. `uses=` makes the token reusable.
    pub(crate) fn invite(self) -> Command {
        let DeviceKey { namespace, device } = device(self.word(1));
        let groups = self.all("group").map(Into::into).collect();
        let until = UnixMillis(self.number("until", 0));
        let reuse = Some(self.number("uses", 0)).filter(|uses| *uses > 0).map(Reuse::new);
        let invitation = EnrolmentToken { namespace, device, groups, until, since: self.clock(), reuse };
        Command::InviteDevice(InviteDevice { token: self.token(), invitation, at: self.clock() })
    }

    /// Parses an `EnrolDevice` for a device id. `token=` and `key=` are numbers.
    pub(crate) fn enrol(self) -> Command {
        Command::EnrolDevice(EnrolDevice {
            token: self.token(),
            device: device(self.word(1)),
            key: PublicKey::Ed25519([self.number("key", 0); 32]),
            at: self.clock(),
        })
    }

    /// Parses a `RevokeEnrolment` for a device id or for `token=`.
    pub(crate) fn revoke(self) -> Command {
        Command::RevokeEnrolment(match self.words().nth(1) {
            Some(name) => RevokeEnrolment::Device(device(name)),
            None => RevokeEnrolment::Token(self.token()),
        })
    }

    fn token(self) -> TokenDigest {
        TokenDigest([self.number("token", 0); 32])
    }

    fn clock(self) -> UnixMillis {
        UnixMillis(self.number("t", 0))
    }

    /// Parses a `SetGroupPolicy`. The timeouts `default=` and `max=` are in milliseconds.
    pub(crate) fn group_policy(self) -> Command {
        let timeout = |key| self.all(key).next().map(|ms| Duration::from_millis(ms.parse().unwrap()));
        let policy = GroupPolicy::with_timeouts(timeout("default"), timeout("max"));
        let (namespace, group) = group(self.word(1));
        Command::SetGroupPolicy(SetGroupPolicy {
            namespace: namespace.into(),
            group: group.into(),
            policy,
            expect: None,
        })
    }

    /// Parses a device and epoch from an indented line below a `sweep` input.
    pub(crate) fn swept(self, base: u64) -> (DeviceKey, Epoch) {
        (device(self.word(0)), epoch(base, self.word(1)))
    }

    /// Parses a device command change, which is indented below its entry. Command and attempt ids
    /// use the same notation as epochs.
    pub(crate) fn command_change(self, base: u64) -> DeviceCommandChange {
        let id = |key| self.all(key).next().map_or(0, |text| epoch(base, text).0);
        let bytes = |key| self.all(key).next().map(|text| Bytes::copy_from_slice(text.as_bytes()));
        if self.word(0) == "store" {
            let request = match id("same") {
                0 => StoredRequest::New(Box::new(self.command_request())),
                same => StoredRequest::SameAs(DeviceCommandId(same)),
            };
            let devices = self.words().skip(1).map(Into::into).collect();
            return DeviceCommandChange::Store { request, devices };
        }
        let (command, attempt) = (DeviceCommandId(epoch(base, self.word(1)).0), AttemptId(id("attempt")));
        match self.word(0) {
            "send" => DeviceCommandChange::Send { command, epoch: Epoch(id("epoch")), after: attempt },
            "start" => DeviceCommandChange::Start { command, attempt },
            "end" => DeviceCommandChange::EndAttempt {
                command,
                attempt,
                not_executed: self.words().any(|word| word == "not_executed"),
                failure: bytes("failure").unwrap_or_default(),
            },
            "finish" => {
                let response = bytes("response").map(DeviceCommandResult::Response);
                let failure = || DeviceCommandResult::Failure(bytes("failure").unwrap_or_default());
                DeviceCommandChange::Finish { command, result: response.unwrap_or_else(failure) }
            }
            "cancel" => DeviceCommandChange::Cancel(command),
            "expire" => DeviceCommandChange::Expire(command),
            "forget" => {
                let ended_before = UnixMillis(self.number("before", 0));
                DeviceCommandChange::Forget { command, ended_before }
            }
            other => panic!("unknown change {other:?}"),
        }
    }

    fn command_request(self) -> DeviceCommandRequest {
        DeviceCommandRequest {
            namespace: "default".into(),
            group: "sign".into(),
            action: "echo".into(),
            key: self.all("key").collect(),
            payload: Bytes::new(),
            content_type: "".into(),
            metadata: Vec::new(),
            timeout: None,
            max_attempts: self.number("max", 1),
            created_at: self.clock(),
            expires_at: UnixMillis(self.number("until", 0)),
            sender: "".into(),
            sender_address: "".into(),
            options: None,
        }
    }

    /// Parses a session change, which is indented below its batch.
    pub(crate) fn change(self, base: u64) -> SessionChange {
        let epoch = || epoch(base, self.word(2));
        let kind = match self.word(0) {
            "open" => ChangeKind::Open(OpenSession {
                instance: InstanceId(self.number("inst", 1)),
                attach_number: AttachNumber(self.number("at", 1)),
                profile: self.profile(),
                remote_addr: "".into(),
                only_if: self.all("only_if").next().map(|text| self::epoch(base, text)),
            }),
            "close" => ChangeKind::Close(
                epoch(),
                match self.number("silent_since", 0) {
                    0 => Ending::default(),
                    at => Ending { reason: EndReason::Silent, last_seen: UnixMillis(at) },
                },
            ),
            "update" => ChangeKind::Update(epoch(), self.profile()),
            other => panic!("unknown change {other:?}"),
        };
        SessionChange { device: device(self.word(1)), kind }
    }
}

/// Parses `id` or `namespace/id`.
pub(crate) fn device(text: &str) -> DeviceKey {
    let (namespace, device) = text.split_once('/').unwrap_or(("", text));
    DeviceKey::new(namespace, device)
}

/// Parses `name` or `namespace/name`.
pub(crate) fn group(text: &str) -> (&str, &str) {
    text.split_once('/').unwrap_or(("default", text))
}

/// Parses `index.position`.
pub(crate) fn epoch(base: u64, text: &str) -> Epoch {
    let (index, position) = text.split_once('.').unwrap_or_else(|| panic!("{text:?} is not a valid epoch"));
    Epoch::new(base, LogIndex(index.parse().unwrap()), position.parse().unwrap())
}
