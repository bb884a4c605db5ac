//! Authenticated identities and their permission checks. An identity is built once per credential
//! and consulted for every call.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::SystemTime,
};

use http::Extensions;
use rollcall_router::{Call, DeviceSet};
use serde::Deserialize;

use super::{
    admission::AccessDenied, claims::Claimed, device_keys::KeyProof, pattern::Pattern, rule_set::ANYONE,
};

/// The name of [`Identity::nobody`]. Every authenticated name has a prefix such as `token:`.
const NOBODY: &str = "nobody";
/// The name of [`Identity::unverified`].
const UNVERIFIED: &str = "unverified";

/// A class of operations that an access rule can allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Call devices.
    Invoke,
    /// Read devices, groups, nodes and settings.
    Read,
    /// Subscribe to changes and events.
    Watch,
    /// Modify records, sessions, settings and the cluster membership.
    Administer,
    /// Connect as a device.
    Attach,
    /// Make calls as an attached device.
    Call,
}

impl Verb {
    /// Returns the verb's name in the access rules.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Read => "read",
            Self::Watch => "watch",
            Self::Administer => "administer",
            Self::Attach => "attach",
            Self::Call => "call",
        }
    }
}

/// Grants verbs within a scope. Every field that is relevant to a request must match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) may: Vec<Verb>,
    pub(super) namespaces: Vec<Pattern>,
    pub(super) groups: Vec<Pattern>,
    pub(super) actions: Vec<Pattern>,
    /// The devices as which a client may attach.
    pub(super) devices: Vec<Pattern>,
    /// The devices that a client may call.
    pub(super) invoke_devices: Vec<Pattern>,
}

/// The names by which a call, a broadcast or a device command is authorized.
#[derive(Debug, Clone, Copy)]
pub struct CallScope<'a> {
    pub namespace: &'a str,
    /// Empty for all groups of the namespace.
    pub group: &'a str,
    pub action: &'a str,
    /// `None` for all devices of the group.
    pub device: Option<&'a str>,
}

impl<'a> CallScope<'a> {
    pub fn of(call: &'a Call) -> Self {
        Self {
            namespace: &call.namespace,
            group: &call.group,
            action: &call.action,
            device: call.device_id.as_deref(),
        }
    }
}

impl fmt::Display for CallScope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invoke {} of {}", self.action, if self.group.is_empty() { "*" } else { self.group })?;
        self.device.map_or(Ok(()), |device| write!(f, " on {device}"))
    }
}

/// An authenticated caller or device, and its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The name used in logs and rules: `token:ci`, `jwt:corp/alice`, `certificate:phone-1`,
    /// `device:default/phone-1` or `anyone`.
    pub name: String,
    /// A readable name from the issuer's `name_claim`. Rules never match it.
    pub(crate) display_name: Option<Box<str>>,
    /// The part of `name` that the `{name}` pattern expands to.
    pub(super) own: String,
    /// The roles that the credential itself names.
    pub(super) claimed: Claimed,
    /// One list of rules per role.
    pub(super) rules: Vec<Arc<[Rule]>>,
    pub(super) expires: Option<SystemTime>,
    /// Set if the identity is a device that authenticated with its enrolled key.
    pub(super) proof: Option<Arc<KeyProof>>,
    /// The device's namespace, if this identity is for the calls of an attached device.
    pub(crate) device_namespace: Option<Box<str>>,
}

impl Identity {
    /// Returns the identity that every caller has when access control is disabled. It has every
    /// permission except `call`, which only a rule can grant.
    pub(crate) fn everybody() -> Self {
        let any = || vec![Pattern::Any];
        let may = vec![Verb::Invoke, Verb::Read, Verb::Watch, Verb::Administer, Verb::Attach];
        let rule = Rule {
            may,
            namespaces: any(),
            groups: any(),
            actions: any(),
            devices: any(),
            invoke_devices: any(),
        };
        let rules: Vec<Arc<[Rule]>> = vec![Arc::new([rule])];
        Self {
            name: ANYONE.to_owned(),
            display_name: None,
            own: String::new(),
            claimed: Claimed::default(),
            rules,
            expires: None,
            proof: None,
            device_namespace: None,
        }
    }

    /// Returns the identity of a client without valid credentials, which has no permissions.
    pub(super) fn nobody() -> Arc<Self> {
        static IDENTITY: LazyLock<Arc<Identity>> = LazyLock::new(|| {
            Arc::new(Identity {
                name: NOBODY.to_owned(),
                display_name: None,
                own: String::new(),
                claimed: Claimed::default(),
                rules: Vec::new(),
                expires: None,
                proof: None,
                device_namespace: None,
            })
        });
        Arc::clone(&IDENTITY)
    }

    /// Like [`Self::nobody`], for a client whose JWT the node cannot verify at present.
    pub(super) fn unverified() -> Arc<Self> {
        let mut identity = Self::clone(&Self::nobody());
        UNVERIFIED.clone_into(&mut identity.name);
        Arc::new(identity)
    }

    /// Returns the identity that [`Admission`](super::Admission) established for a request, or one
    /// without permissions if the request bypassed admission.
    pub fn of(extensions: &Extensions) -> Arc<Self> {
        extensions.get::<Arc<Self>>().cloned().unwrap_or_else(Self::nobody)
    }

    pub(super) fn every_rule(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().flat_map(|rules| rules.iter())
    }

    /// Returns whether any rule grants `verb`, in any scope.
    pub fn may_in_any_scope(&self, verb: Verb) -> bool {
        self.every_rule().any(|rule| rule.may.contains(&verb))
    }

    /// Returns whether a rule grants `verb` for all namespaces and groups.
    pub fn may_everywhere(&self, verb: Verb) -> bool {
        let all = |patterns: &[Pattern]| patterns.contains(&Pattern::Any);
        self.every_rule().any(|rule| rule.may.contains(&verb) && all(&rule.namespaces) && all(&rule.groups))
    }

    /// Returns whether `verb` is granted for any group of `namespace`.
    pub fn may_within(&self, verb: Verb, namespace: &str) -> bool {
        self.every_rule().any(|rule| rule.may.contains(&verb) && self.is_in(&rule.namespaces, namespace))
    }

    /// Returns whether `verb` is granted for `group`, or for all groups of `namespace` if `None`.
    pub fn may(&self, verb: Verb, namespace: &str, group: Option<&str>) -> bool {
        self.every_rule().any(|rule| {
            rule.may.contains(&verb) && self.is_in(&rule.namespaces, namespace) && self.is_of(rule, group)
        })
    }

    /// Returns whether every device in `scope` may be called.
    pub fn may_invoke(&self, scope: &CallScope<'_>) -> bool {
        self.every_rule().any(|rule| {
            self.invokes(rule, scope)
                && (rule.invoke_devices.contains(&Pattern::Any)
                    || scope.device.is_some_and(|device| self.is_in(&rule.invoke_devices, device)))
        })
    }

    /// Returns the devices to which a call in `scope` must be limited, or `None` if it needs no limit.
    ///
    /// # Errors
    /// Fails if no device in `scope` may be called, or if the credentials of the caller's stream have
    /// become invalid.
    #[inline]
    pub fn permitted_devices(&self, scope: &CallScope<'_>) -> Result<Option<Arc<DeviceSet>>, AccessDenied> {
        if self.may_invoke(scope) {
            return Ok(None);
        }
        self.device_set(scope).map(Some).ok_or_else(|| self.denial())
    }

    /// Returns why this identity is refused what it has no permission for.
    #[cold]
    pub(super) fn denial(&self) -> AccessDenied {
        match self.name.as_str() {
            NOBODY => AccessDenied::Unauthenticated,
            UNVERIFIED => AccessDenied::IssuerUnavailable,
            _ => AccessDenied::NotPermitted,
        }
    }

    #[cold]
    fn device_set(&self, scope: &CallScope<'_>) -> Option<Arc<DeviceSet>> {
        if scope.device.is_some() {
            return None;
        }
        let mut ids = Vec::new();
        let mut prefixes = Vec::new();
        for pattern in self.device_patterns(scope) {
            match pattern {
                Pattern::Any => prefixes.push("".into()),
                Pattern::Beginning(prefix) => prefixes.push(prefix.into()),
                Pattern::Exactly(id) => ids.push(id.into()),
                Pattern::OwnName if self.own.is_empty() => {}
                Pattern::OwnName => ids.push(self.own.as_str().into()),
            }
        }
        (!ids.is_empty() || !prefixes.is_empty()).then(|| Arc::new(DeviceSet::new(ids, prefixes)))
    }

    /// Returns whether a call in `scope` that was admitted for `earlier` may continue, whichever
    /// device it has reached.
    pub(crate) fn may_continue(&self, scope: &CallScope<'_>, earlier: &Self) -> bool {
        let is_kept = |old: &Pattern| self.device_patterns(scope).any(|new| new.covers(old, &self.own));
        self.permitted_devices(scope)
            .is_ok_and(|limit| limit.is_none() || earlier.device_patterns(scope).all(is_kept))
    }

    fn device_patterns(&self, scope: &CallScope<'_>) -> impl Iterator<Item = &Pattern> {
        self.every_rule().filter(|rule| self.invokes(rule, scope)).flat_map(|rule| &rule.invoke_devices)
    }

    /// Returns whether `rule` allows calls in `scope` to the devices that it lists.
    #[inline]
    fn invokes(&self, rule: &Rule, scope: &CallScope<'_>) -> bool {
        rule.may.contains(&Verb::Invoke)
            && self.is_in(&rule.namespaces, scope.namespace)
            && self.is_of(rule, Some(scope.group).filter(|group| !group.is_empty()))
            && self.is_in(&rule.actions, scope.action)
    }

    /// Returns whether a single rule allows attaching as this device with all of `groups`.
    pub fn may_attach<'a>(
        &self,
        namespace: &str,
        device_id: &str,
        groups: impl Iterator<Item = &'a str> + Clone,
    ) -> bool {
        self.every_rule().any(|rule| {
            rule.may.contains(&Verb::Attach)
                && self.is_in(&rule.namespaces, namespace)
                && self.is_in(&rule.devices, device_id)
                && groups.clone().all(|group| self.is_in(&rule.groups, group))
        })
    }

    /// Returns whether a rule allows attaching as this device by its exact ID, not by a wildcard.
    pub(super) fn names_device(&self, namespace: &str, device_id: &str) -> bool {
        let is_exact = |pattern: &Pattern| {
            matches!(pattern, Pattern::Exactly(_) | Pattern::OwnName) && pattern.matches(device_id, &self.own)
        };
        self.every_rule().any(|rule| {
            rule.may.contains(&Verb::Attach)
                && self.is_in(&rule.namespaces, namespace)
                && rule.devices.iter().any(is_exact)
        })
    }

    /// Returns whether `other` is the same principal with the same credential, whatever its rules.
    pub(super) fn is_same_principal(&self, other: &Self) -> bool {
        (&self.name, &self.own, &self.proof) == (&other.name, &other.own, &other.proof)
    }

    /// Returns whether each rule that grants `verb` to `earlier` is contained in a rule of this
    /// identity.
    pub(super) fn keeps(&self, verb: Verb, earlier: &Self) -> bool {
        let covers = |wider: &[Pattern], patterns: &[Pattern]| {
            patterns.iter().all(|pattern| wider.iter().any(|wide| wide.covers(pattern, &self.own)))
        };
        let grants = |rule: &&Rule| rule.may.contains(&verb);
        earlier.every_rule().filter(grants).all(|old| {
            self.every_rule().filter(grants).any(|new| {
                covers(&new.namespaces, &old.namespaces)
                    && covers(&new.groups, &old.groups)
                    && (verb != Verb::Invoke || covers(&new.actions, &old.actions))
                    && (verb != Verb::Invoke || covers(&new.invoke_devices, &old.invoke_devices))
                    && (verb != Verb::Attach || covers(&new.devices, &old.devices))
            })
        })
    }

    fn is_in(&self, patterns: &[Pattern], name: &str) -> bool {
        patterns.iter().any(|pattern| pattern.matches(name, &self.own))
    }

    fn is_of(&self, rule: &Rule, group: Option<&str>) -> bool {
        match group {
            Some(group) => self.is_in(&rule.groups, group),
            None => rule.groups.contains(&Pattern::Any),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    const NAMES: [&str; 5] = ["a", "ab", "abc", "b", "me"];

    fn identity(rules: Vec<Rule>) -> Identity {
        Identity { own: "me".to_owned(), rules: vec![rules.into()], ..Identity::everybody() }
    }

    fn rules() -> impl Strategy<Value = Vec<Rule>> {
        let pattern = select(vec!["*", "a*", "ab*", "a", "ab", "b", "me", "{name}"]);
        let patterns = || vec(pattern.clone().prop_map(|text| Pattern::read(text).unwrap()), 0..3);
        let may = vec(select(vec![Verb::Invoke, Verb::Attach]), 1..3);
        let rule = (may, patterns(), patterns(), patterns(), patterns()).prop_map(
            |(may, groups, actions, devices, invoke_devices)| Rule {
                may,
                namespaces: vec![Pattern::Any],
                groups,
                actions,
                devices,
                invoke_devices,
            },
        );
        vec(rule, 0..3)
    }

    fn scope<'a>(group: &'a str, action: &'a str, device: Option<&'a str>) -> CallScope<'a> {
        CallScope { namespace: "n", group, action, device }
    }

    proptest! {
        #[test]
        fn group_call_reaches_exactly_the_devices_that_may_be_named(old in rules(), new in rules()) {
            let (old, new) = (identity(old), identity(new));
            for (name, device) in NAMES.into_iter().flat_map(|name| NAMES.map(|device| (name, device))) {
                let (group, named) = (scope(name, name, None), scope(name, name, Some(device)));
                let limit = old.permitted_devices(&group);
                let reaches = limit.is_ok_and(|limit| limit.is_none_or(|set| set.contains(device)));
                prop_assert_eq!(reaches, old.permitted_devices(&named).is_ok());
                prop_assert!(!reaches || old.may_continue(&group, &old));
                prop_assert!(!(reaches && new.may_continue(&group, &old)) || new.may_invoke(&named));
            }
        }

        #[test]
        fn added_rules_keep_every_permission(old in rules(), added in rules()) {
            let new = identity([added, old.clone()].concat());
            let old = identity(old);
            prop_assert!(new.keeps(Verb::Invoke, &old) && new.keeps(Verb::Attach, &old));
        }

        #[test]
        fn lost_permission_is_never_reported_as_kept(old in rules(), new in rules()) {
            let (old, new) = (identity(old), identity(new));
            for (group, name) in NAMES.into_iter().flat_map(|group| NAMES.map(|name| (group, name))) {
                let invokes = |identity: &Identity| identity.may_invoke(&scope(group, name, Some("ab")));
                let attaches = |identity: &Identity| identity.may_attach("n", name, [group, "a"].into_iter());
                prop_assert!(!(new.keeps(Verb::Invoke, &old) && invokes(&old)) || invokes(&new));
                prop_assert!(!(new.keeps(Verb::Attach, &old) && attaches(&old)) || attaches(&new));
            }
        }
    }
}
