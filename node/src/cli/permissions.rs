//! Evaluates the access rules that a node reports for the caller in `WhoAmI`.

use rollcall_proto::api::{
    Permission, WhoAmIRequest, WhoAmIResponse, cluster_service_client::ClusterServiceClient,
};
use rollcall_registry::model::ids::namespace_or_default;
use rollcall_transport::AuthorizedChannel;
use tonic::Status;

/// Something that a caller wants to do. `None` stands for all namespaces, groups, actions or
/// devices, so only a rule with the pattern `*` allows it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Operation<'a> {
    pub(super) verb: &'a str,
    pub(super) namespace: Option<&'a str>,
    pub(super) group: Option<&'a str>,
    /// Applies only to `invoke` and `call`.
    pub(super) action: Option<&'a str>,
    /// Applies only to `attach`, `invoke` and `call`.
    pub(super) device: Option<&'a str>,
}

/// Fetches the caller's identity and rules.
pub(super) async fn who_am_i(channel: AuthorizedChannel) -> Result<WhoAmIResponse, Status> {
    Ok(ClusterServiceClient::new(channel).who_am_i(WhoAmIRequest {}).await?.into_inner())
}

impl Operation<'_> {
    /// Returns whether one of `caller`'s rules allows this operation.
    pub(super) fn is_allowed_for(&self, caller: &WhoAmIResponse) -> bool {
        (caller.open && self.verb != "call") || caller.rules.iter().any(|rule| self.is_allowed_by(rule))
    }

    fn is_allowed_by(&self, rule: &Permission) -> bool {
        let is_call = matches!(self.verb, "invoke" | "call");
        rule.may.iter().any(|verb| verb == self.verb)
            && matches(&rule.namespaces, self.namespace)
            && matches(&rule.groups, self.group)
            && (!is_call || matches(&rule.actions, self.action))
            && (!is_call || rule.invoke_devices.is_empty() || matches(&rule.invoke_devices, self.device))
            && (self.verb != "attach" || matches(&rule.devices, self.device))
    }
}

/// Returns whether `caller` has `verb` for `group`, or for all groups of `namespace` if it is `None`.
///
/// A command checks this before a request that the user has not asked for, because nodes report
/// refused requests as a problem.
pub(super) fn may(caller: &WhoAmIResponse, verb: &str, namespace: &str, group: Option<&str>) -> bool {
    let namespace = Some(namespace_or_default(namespace));
    Operation { verb, namespace, group, ..Operation::default() }.is_allowed_for(caller)
}

/// Returns whether the node has the method `name`, and `caller` may use it for at least one group.
pub(super) fn may_call(caller: &WhoAmIResponse, name: &str) -> bool {
    caller.methods.iter().any(|method| method.rsplit('/').next() == Some(name))
}

/// Checks that `caller` may administer a device in `groups`. A device without groups may join any.
pub(super) fn check_device(
    caller: &WhoAmIResponse,
    namespace: &str,
    groups: &[String],
) -> Result<(), String> {
    let check = |group: Option<&str>| {
        let operation =
            Operation { verb: "administer", namespace: Some(namespace), group, ..Operation::default() };
        operation.is_allowed_for(caller).then_some(()).ok_or_else(|| match group {
            Some(group) => format!("{} may not administer the group `{group}`", caller.name),
            None => format!("{} may not administer a device without groups", caller.name),
        })
    };
    if groups.is_empty() { check(None) } else { groups.iter().try_for_each(|group| check(Some(group))) }
}

/// Returns the group names and patterns for which `caller` has `verb` in `namespace`.
pub(super) fn groups_with<'a>(caller: &'a WhoAmIResponse, verb: &str, namespace: &str) -> Vec<&'a str> {
    let applies = |rule: &&Permission| {
        rule.may.iter().any(|may| may == verb) && matches(&rule.namespaces, Some(namespace))
    };
    caller.rules.iter().filter(applies).flat_map(|rule| &rule.groups).map(String::as_str).collect()
}

/// Returns whether one of `patterns` matches `name`, or every name if it is `None`.
pub(super) fn matches(patterns: &[impl AsRef<str>], name: Option<&str>) -> bool {
    patterns.iter().map(AsRef::as_ref).any(|pattern| match (pattern.strip_suffix('*'), name) {
        (Some(""), _) => true,
        (_, None) => false,
        (Some(prefix), Some(name)) => name.starts_with(prefix),
        // The node leaves `{name}` unexpanded if the caller has no name that it could stand for.
        (None, Some(name)) => pattern == name && pattern != "{name}",
    })
}
