//! Maps each gRPC method to the permission that it requires. Unlisted methods require cluster-wide
//! `administer`, so a new method is never open by accident.

use std::sync::LazyLock;

use prost::Message;
use prost_types::FileDescriptorSet;
use rollcall_proto::FILE_DESCRIPTOR_SET;

use super::identity::{Identity, Verb};

/// The permission that a method requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requirement {
    /// No credentials are required.
    Nothing,
    /// Any valid credential.
    Identified,
    /// The given permission for at least one group. The service checks the specific group.
    InAnyGroup(Verb),
    /// `invoke` for at least one group, to manage device commands. Unlike calls, these requests
    /// count against the request rate limit.
    Storing,
    /// The given permission for all namespaces and groups.
    Everywhere(Verb),
}

pub(super) fn requirement(path: &str) -> Requirement {
    match path {
        "/grpc.health.v1.Health/Check" | "/grpc.health.v1.Health/Watch" => Requirement::Nothing,
        // The default gRPC health check of AWS load balancers, which expects `UNIMPLEMENTED`.
        "/AWS.ALB/healthcheck" => Requirement::Nothing,
        // Authenticated by the enrolment token in the request message.
        "/rollcall.device.v1.DeviceService/Enrol" => Requirement::Nothing,
        // Authenticated by the invitation's secret in the request message.
        "/rollcall.peer.v1.InvitationService/Redeem" => Requirement::Nothing,
        // Only reports the caller's own permissions.
        "/rollcall.v1.ClusterService/WhoAmI" => Requirement::Identified,
        "/rollcall.v1.InvokeService/Invoke"
        | "/rollcall.v1.StreamService/StreamReply"
        | "/rollcall.v1.InvokeService/InvokeStream"
        | "/rollcall.v1.InvokeService/Broadcast" => Requirement::InAnyGroup(Verb::Invoke),
        // Rate-limited as ordinary requests, because the resulting calls happen later.
        "/rollcall.v1.CommandService/SendCommand"
        | "/rollcall.v1.CommandService/CancelCommand"
        | "/rollcall.v1.CommandService/CancelCommands"
        | "/rollcall.v1.CommandService/StartRollout"
        | "/rollcall.v1.CommandService/ResumeRollout"
        | "/rollcall.v1.CommandService/CancelRollout" => Requirement::Storing,
        "/rollcall.v1.CommandService/GetCommand"
        | "/rollcall.v1.CommandService/ListCommands"
        | "/rollcall.v1.CommandService/CountCommands"
        | "/rollcall.v1.CommandService/GetRollout"
        | "/rollcall.v1.CommandService/ListRollouts"
        | "/rollcall.v1.RegistryService/GetDevice"
        | "/rollcall.v1.RegistryService/GetDeviceStatus"
        | "/rollcall.v1.RegistryService/ListDevices"
        | "/rollcall.v1.RegistryService/CountDevices"
        | "/rollcall.v1.RegistryService/ExportDevices"
        | "/rollcall.v1.RegistryService/ListGroups"
        | "/rollcall.v1.RegistryService/ExplainRoute"
        | "/rollcall.v1.RegistryService/GetRegistryPolicy"
        | "/rollcall.v1.RegistryService/GetGroupPolicy"
        | "/rollcall.v1.RegistryService/ListGroupPolicies"
        | "/rollcall.v1.RegistryService/GetNamespaceUsage"
        | "/rollcall.v1.RegistryService/ListEnrolments"
        | "/rollcall.v1.DiagnosisService/GetCallStatistics"
        | "/rollcall.v1.DiagnosisService/ListProblems"
        | "/rollcall.v1.DiagnosisService/ListNamespaces"
        | "/rollcall.v1.ClusterService/GetCluster"
        | "/rollcall.v1.ClusterService/ListNodes"
        | "/rollcall.v1.ClusterService/GetActivity" => Requirement::InAnyGroup(Verb::Read),
        "/rollcall.v1.CommandService/WatchCommands"
        | "/rollcall.v1.RegistryService/WatchDevices"
        | "/rollcall.v1.EventService/SubscribeEvents" => Requirement::InAnyGroup(Verb::Watch),
        "/rollcall.v1.RegistryService/CreateDevice"
        | "/rollcall.v1.RegistryService/UpdateDevice"
        | "/rollcall.v1.RegistryService/DeleteDevice"
        | "/rollcall.v1.RegistryService/DismissDevice"
        | "/rollcall.v1.RegistryService/PlanDeviceImport"
        | "/rollcall.v1.RegistryService/SetGroupPolicy"
        | "/rollcall.v1.RegistryService/ApplyGroupPolicies"
        | "/rollcall.v1.RegistryService/ListSampledCalls"
        | "/rollcall.v1.StreamService/ListStreams"
        | "/rollcall.v1.StreamService/EndStream"
        | "/rollcall.v1.RegistryService/InviteDevice"
        | "/rollcall.v1.RegistryService/RevokeEnrolment"
        | "/rollcall.v1.RegistryService/DisconnectDevice" => Requirement::InAnyGroup(Verb::Administer),
        "/rollcall.device.v1.DeviceService/Attach" => Requirement::InAnyGroup(Verb::Attach),
        _ if path.starts_with("/grpc.reflection.") => Requirement::Identified,
        _ => Requirement::Everywhere(Verb::Administer),
    }
}

impl Requirement {
    pub(super) fn allows(self, identity: &Identity) -> bool {
        match self {
            Self::Nothing | Self::Identified => true,
            Self::InAnyGroup(verb) => identity.may_in_any_scope(verb),
            Self::Storing => identity.may_in_any_scope(Verb::Invoke),
            Self::Everywhere(verb) => identity.may_everywhere(verb),
        }
    }

    /// Returns whether the request rate limit applies. Calls and devices have separate limits.
    pub(super) fn is_no_call(self) -> bool {
        !matches!(self, Self::Nothing | Self::InAnyGroup(Verb::Invoke | Verb::Attach))
    }
}

/// Returns whether the audit log records each request: those of administrators, and those that start or
/// cancel commands, rollouts and broadcasts.
pub(super) fn is_audited(path: &str, requirement: Requirement) -> bool {
    path == "/rollcall.v1.InvokeService/Broadcast"
        || matches!(
            requirement,
            Requirement::InAnyGroup(Verb::Administer)
                | Requirement::Everywhere(Verb::Administer)
                | Requirement::Storing
        )
}

/// Returns the sorted `rollcall.v1` methods that `identity` may use for at least one group.
pub(super) fn allowed(identity: &Identity) -> Vec<String> {
    static PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
        // The descriptors are embedded at build time, so decoding cannot fail.
        let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap_or_default().file;
        let mut paths = Vec::new();
        for file in files.iter().filter(|file| file.package() == "rollcall.v1") {
            for service in &file.service {
                let path = |name: &str| format!("/{}.{}/{name}", file.package(), service.name());
                paths.extend(service.method.iter().map(|method| path(method.name())));
            }
        }
        paths.sort_unstable();
        paths
    });
    let allowed = PATHS.iter().filter(|path| requirement(path).allows(identity));
    allowed.map(|path| path.trim_start_matches('/').to_owned()).collect()
}

/// Returns whether a method needs a `SessionCredential`, either because its response can outlive
/// the credential or because its service inspects the credential.
pub(super) fn lasts(path: &str) -> bool {
    let is_named = matches!(
        path,
        "/rollcall.v1.InvokeService/InvokeStream"
            | "/rollcall.v1.StreamService/StreamReply"
            | "/rollcall.v1.InvokeService/Broadcast"
            | "/rollcall.v1.CommandService/WatchCommands"
            | "/rollcall.v1.RegistryService/WatchDevices"
            | "/rollcall.v1.EventService/SubscribeEvents"
            | "/rollcall.v1.RegistryService/InviteDevice"
            | "/rollcall.v1.ClusterService/SaveSnapshot"
            | "/rollcall.v1.ClusterService/DrainNode"
            | "/rollcall.v1.ClusterService/SetAccessRules"
            | "/rollcall.v1.ClusterService/WhoAmI"
            | "/rollcall.device.v1.DeviceService/Attach"
    );
    is_named || path.starts_with("/grpc.reflection.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_response_stream_ends_with_its_credential() {
        let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file;
        // The peer API is authenticated by mutual TLS instead.
        for file in files.iter().filter(|file| file.package() != "rollcall.peer.v1") {
            for service in &file.service {
                for method in service.method.iter().filter(|method| method.server_streaming()) {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    assert!(lasts(&path), "{path}");
                }
            }
        }
        assert!(lasts("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"));
    }

    #[test]
    fn listed_methods_exist_in_descriptors() {
        let text = include_str!("methods.rs").split_once("#[cfg(test)]").unwrap().0;
        let named = text.split('"').filter(|part| part.starts_with("/rollcall."));
        let known = String::from_utf8_lossy(FILE_DESCRIPTOR_SET);
        for path in named.filter(|path| path.len() > "/rollcall.".len()) {
            let (service, method) = path[1..].split_once('/').unwrap();
            let service = service.rsplit('.').next().unwrap();
            assert!(known.contains(service) && known.contains(method), "{path} is not a known method");
        }
    }

    #[test]
    fn unlisted_methods_require_administer_permission() {
        assert_eq!(
            requirement("/rollcall.v1.ClusterService/Anything"),
            Requirement::Everywhere(Verb::Administer)
        );
        let is_audited = |path| is_audited(path, requirement(path));
        assert!(is_audited("/rollcall.v1.ClusterService/RemoveNode"));
        assert!(!is_audited("/rollcall.v1.InvokeService/Invoke"));
        assert!(is_audited("/rollcall.v1.CommandService/SendCommand"));
    }

    #[test]
    fn methods_without_dedicated_limit_count_as_requests() {
        for path in [
            "RegistryService/ListDevices",
            "RegistryService/WatchDevices",
            "CommandService/SendCommand",
            "ClusterService/Anything",
        ] {
            assert!(requirement(&format!("/rollcall.v1.{path}")).is_no_call(), "{path}");
        }
        for path in ["/rollcall.v1.InvokeService/Broadcast", "/rollcall.device.v1.DeviceService/Attach"] {
            assert!(!requirement(path).is_no_call(), "{path}");
        }
        assert!(
            !requirement("/grpc.health.v1.Health/Check").is_no_call(),
            "health checks should not be rate limited"
        );
    }

    #[test]
    fn allowed_methods_follow_caller_permissions() {
        let nobody = allowed(&Identity::nobody());
        assert_eq!(nobody, ["rollcall.v1.ClusterService/WhoAmI"]);
        let everybody = allowed(&Identity::everybody());
        assert!(everybody.len() > 30 && everybody.is_sorted(), "{everybody:?}");
        assert!(everybody.iter().any(|method| method == "rollcall.v1.InvokeService/Invoke"));
    }
}
