//! Applies `deny` and `allow` to a broadcast that selects devices by label and names no group.
//!
//! A device is excluded if any of its groups refuses the broadcast: an operator who denies calls to
//! a group expects that no broadcast reaches its devices.

use std::{fmt, net::IpAddr, sync::Arc};

use compact_str::CompactString;
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::{Broadcast, Failure, model::broadcast::DeviceGate};

use super::{
    Policies,
    access::{self, AccessRules, CallPath},
    matcher::CallView,
};
use crate::calls::{CallContext, Headers};

struct LabelGate {
    policies: Policies,
    namespace: CompactString,
    caller: String,
    address: Option<IpAddr>,
    action: CompactString,
    headers: Headers,
    request_id: CompactString,
}

impl Policies {
    /// Returns the per-device access check for a broadcast without a group. The check uses the
    /// current policies, even if they change while the broadcast runs.
    pub(in crate::calls) fn label_gate(
        &self,
        broadcast: &Broadcast,
        context: CallContext<'_>,
    ) -> Arc<dyn DeviceGate> {
        Arc::new(LabelGate {
            policies: self.clone(),
            namespace: broadcast.namespace.clone(),
            caller: context.identity.name.clone(),
            address: context.address.map(|address| address.ip()),
            action: broadcast.action.clone(),
            headers: broadcast.headers.clone(),
            request_id: broadcast.request_id.clone(),
        })
    }
}

impl LabelGate {
    /// Returns the first failure that `check` finds in the rules of the device's groups.
    fn check_groups(
        &self,
        device_id: &str,
        check: impl Fn(&AccessRules) -> Option<Failure>,
    ) -> Option<Failure> {
        let table = self.policies.table();
        if !table.has_namespace(&self.namespace) {
            return None;
        }
        let device = self.policies.inner.view.device(&DeviceKey::new(&self.namespace, device_id))?;
        let mut groups = device.profile.groups.iter();
        groups.find_map(|group| check(&table.get(&self.namespace, group)?.chain.as_ref()?.access))
    }
}

impl DeviceGate for LabelGate {
    fn refuses(&self, device_id: &str) -> Option<Failure> {
        let Self { caller, address, action, headers, request_id, .. } = self;
        let call = CallView { caller, address: *address, action, headers, key: request_id };
        self.check_groups(device_id, |rules| rules.refuses(&call).map(access::refused))
    }

    fn cancels(&self, device_id: &str) -> Option<Failure> {
        self.check_groups(device_id, |rules| {
            rules.ends(&self.caller, self.address, &self.action, CallPath::Direct)
        })
    }
}

impl fmt::Debug for LabelGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LabelGate").field("caller", &self.caller).finish_non_exhaustive()
    }
}
