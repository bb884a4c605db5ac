//! Applies the rules of each device's groups to a broadcast.
//!
//! A device is excluded if any of its groups denies the broadcast. A broadcast that selects devices
//! by label and names no group addresses all of their groups, so their `allow` rules apply too.

use std::{fmt, net::IpAddr, sync::Arc};

use compact_str::CompactString;
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::{Broadcast, ClosingRule, Failure, model::broadcast::DeviceGate};

use super::{
    Policies,
    access::{self, AccessRules},
    matcher::CallView,
};
use crate::calls::{CallContext, Headers};

struct LabelGate {
    policies: Policies,
    namespace: CompactString,
    group: CompactString,
    caller: String,
    address: Option<IpAddr>,
    action: CompactString,
    headers: Headers,
    request_id: CompactString,
}

impl Policies {
    /// Returns the per-device access check for a broadcast. The check uses the current
    /// policies, even if they change while the broadcast runs.
    pub(in crate::calls) fn label_gate(
        &self,
        broadcast: &Broadcast,
        context: CallContext<'_>,
    ) -> Arc<dyn DeviceGate> {
        Arc::new(LabelGate {
            policies: self.clone(),
            namespace: broadcast.namespace.clone(),
            group: broadcast.group.clone(),
            caller: context.identity.name.clone(),
            address: context.address.map(|address| address.ip()),
            action: broadcast.action.clone(),
            headers: broadcast.headers.clone(),
            request_id: broadcast.request_id.clone(),
        })
    }
}

impl LabelGate {
    /// Returns the first failure that `check` finds in the rules of the device's groups, except for the
    /// group that the broadcast names, which admits or ends it as a whole.
    fn check_groups(
        &self,
        device_id: &str,
        check: impl Fn(&AccessRules) -> Option<Failure>,
    ) -> Option<Failure> {
        let table = self.policies.table();
        if !self.group.is_empty() {
            let names = (self.namespace.as_str(), self.group.as_str(), device_id);
            return table.check_other_groups(&self.policies.inner.view, names, check);
        }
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
        self.check_groups(device_id, |rules| {
            if self.group.is_empty() {
                return rules.refuses(&call).map(access::refused);
            }
            let rule = rules.denied_by(&call)?;
            Some(ClosingRule { name: Arc::clone(&rule.name), refused: rule.acted.clone() }.refuse())
        })
    }

    fn cancels(&self, device_id: &str) -> Option<Failure> {
        self.check_groups(device_id, |rules| rules.ends(&self.caller, self.address, &self.action))
    }
}

impl fmt::Debug for LabelGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LabelGate").field("caller", &self.caller).finish_non_exhaustive()
    }
}
