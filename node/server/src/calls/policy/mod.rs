//! Group policies: the timeouts and rules with which operators control calls at runtime.
//!
//! Policies are stored in the registry. Each node compiles them into a `table` with one `chain` of
//! rules per group, and rebuilds it when they change. A group inherits the `deny` rules of its
//! namespace's policy, and each other kind of rule unless it has a rule of that kind itself. A group
//! without rules has no chain, so its calls skip rule evaluation, except for the `deny` rules of its
//! devices' `other_groups`.
//!
//! `ruled_call` evaluates the rules by kind, and each kind has its own module:
//!
//! 1. `access`: `deny` and `allow` rules accept or refuse the call.
//! 2. `priority` sheds low-priority calls while the node is under pressure.
//! 3. `breaker` refuses calls while the group's devices are failing.
//! 4. `limit` enforces cluster-wide rate and concurrency limits, using the usage that nodes
//!    exchange in `reports`.
//! 5. `copy` mirrors the call to another group.
//! 6. `steer` restricts the call to devices with certain labels.
//! 7. `fallback` handles a failure with a fixed reply or a call to another group.
//! 8. `sample` stores the call and its result for inspection.
//!
//! A new `deny` rule also cancels matching calls in flight (`under_way`). Device commands are
//! subject to steps 1 to 4 (`command`), and broadcasts only to step 1 (`label_gate` applies it to
//! each device). All state is bounded, and `shares` divides it fairly among namespaces.

mod access;
mod accounts;
mod breaker;
mod chain;
mod command;
mod copy;
mod dry_run;
mod fallback;
#[cfg(test)]
mod golden;
mod label_gate;
mod limit;
mod lint;
mod matcher;
mod other_groups;
mod priority;
mod reports;
mod ruled_call;
mod sample;
mod secrets;
mod shares;
mod steer;
mod table;
mod under_way;

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use arc_swap::{ArcSwap, Guard};
use compact_str::CompactString;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use rollcall_proto::{
    api::{GroupPolicy, PolicyRule},
    peer,
};
use rollcall_registry::{RegistryView, model::policy::GroupPolicies};
use rollcall_router::{Call, ClosedGroups, Failure};
use tokio::time::Instant;

pub(crate) use self::chain::inherited_rules;
use self::{
    chain::{Chain, ChainSource},
    matcher::CallView,
    reports::PeerReports,
    ruled_call::{Origin, RuleStates, view_of},
    shares::Shares,
    table::PolicyTable,
    under_way::DenyChanges,
};
use super::CallContext;
use crate::{config::CallLimits, limits::RULES_SHOWN, telemetry::metric_names::POLICY_RULES};

pub use chain::check_rules;
pub(crate) use command::{AdmittedCommand, CommandRules, command_call, command_request_id, sender_address};
pub use fallback::MARK as FALLBACK_MARK;
pub use lint::{check_new_rules, check_subject};
pub(super) use ruled_call::{CopiedCall, Next, RuledCall};
pub use sample::Sample;
pub use secrets::MASK;
pub(super) use table::GroupRules;
pub(super) use under_way::{DenyWatch, InFlightCall};

/// This node's view of all group policies, and the runtime state of their rules. Cheap to clone.
#[derive(Clone)]
pub struct Policies {
    inner: Arc<Inner>,
}

struct Inner {
    view: RegistryView,
    limits: CallLimits,
    table: ArcSwap<PolicyTable>,
    /// Whether any group in `table` has its own `deny` rule. Otherwise calls skip `other_groups`.
    has_denying_groups: AtomicBool,
    /// Serializes rebuilds of `table`.
    rebuild_lock: Mutex<()>,
    states: Arc<RuleStates>,
    reports: PeerReports,
    deny_changes: Arc<DenyChanges>,
    counted: Mutex<CountedRules>,
}

/// The rules that have a dedicated counter.
struct CountedRules {
    names: HashSet<(String, String)>,
    shares: Shares,
}

impl Policies {
    /// Creates a handle that tracks the policies in `view`. `limits` supplies the node's default
    /// and maximum timeouts.
    pub fn new(view: RegistryView, limits: CallLimits) -> Self {
        let inner = Inner {
            view,
            limits,
            table: ArcSwap::default(),
            has_denying_groups: AtomicBool::new(false),
            rebuild_lock: Mutex::default(),
            states: Arc::default(),
            reports: PeerReports::default(),
            deny_changes: Arc::default(),
            counted: Mutex::new(CountedRules { names: HashSet::new(), shares: Shares::new(RULES_SHOWN) }),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns the effective policy of a group, if it has one.
    pub(super) fn of(&self, namespace: &str, group: &str) -> Option<Arc<GroupRules>> {
        self.table().get(namespace, group).cloned()
    }

    fn table(&self) -> Guard<Arc<PolicyTable>> {
        self.inner.table()
    }

    /// Keeps `call` away from the devices whose other groups deny it. Must follow [`Self::of`], which
    /// brings the table up to date.
    pub(super) fn close_groups(&self, call: &mut Call, context: CallContext<'_>) {
        if self.inner.has_denying_groups.load(Relaxed) {
            let view = view_of(call, &context.identity.name, Origin::of(context).address);
            call.closed_groups = self.inner.closed_groups(call, &view);
        }
    }

    /// Evaluates a group's rules for `call`, or returns `None` if there are none. See
    /// [`RuledCall::evaluate`].
    pub(super) fn begin(
        &self,
        rules: &GroupRules,
        call: &mut Call,
        context: CallContext<'_>,
        pressure: impl Fn() -> u32,
    ) -> Option<(RuledCall, Option<Failure>)> {
        let chain = rules.chain.clone()?;
        let origin = Origin::of(context);
        let states = Arc::clone(&self.inner.states);
        Some(RuledCall::new(states, chain, call).evaluate(
            &self.inner,
            call,
            origin,
            pressure,
            Instant::now(),
        ))
    }

    /// Rebuilds the table if the policies have changed, and wakes the calls in flight so that new
    /// `deny` rules can cancel them.
    pub fn end_denied(&self) {
        let changes = self.table().deny_changes;
        self.inner.deny_changes.announce(changes);
    }

    /// Returns a namespace's samples with a sequence number above `number`, oldest first.
    pub fn samples_after(&self, namespace: &str, number: u64) -> Vec<Arc<Sample>> {
        self.inner.states.samples.after(namespace, number)
    }

    /// Returns the bytes used by samples on this node, by namespace.
    pub fn sample_usage(&self) -> Vec<(CompactString, u64)> {
        self.inner.states.samples.usage()
    }

    /// Returns the number of policies in the cluster, by namespace.
    pub fn policy_usage(&self) -> Vec<(CompactString, u64)> {
        self.inner.view.all_group_policies(GroupPolicies::usage).unwrap_or_default()
    }

    /// Sets the number of nodes that accept calls, including this one.
    pub fn set_nodes(&self, nodes: u32) {
        self.inner.states.nodes.store(nodes, Relaxed);
    }

    /// Returns this node's usage of `limit` rules since the previous report.
    pub fn report(&self) -> Vec<peer::Usage> {
        reports::report(&self.inner.states)
    }

    /// Applies a usage report from another node.
    pub fn apply_report(&self, report: peer::ReportUsageRequest) {
        self.inner.reports.apply_report(report, &self.inner.states, Instant::now());
    }

    /// Stops counting the calls in flight of nodes whose reports have expired.
    pub fn forget_silent(&self) {
        self.inner.reports.forget_silent(Instant::now());
    }
}

impl Inner {
    /// Returns the policy table, rebuilding it first if the registry's policies have changed.
    fn table(&self) -> Guard<Arc<PolicyTable>> {
        let Self { view, limits, table, rebuild_lock, states, .. } = self;
        let is_current = |table: &PolicyTable| {
            // There are no policies until the cluster is bootstrapped.
            view.all_group_policies(|stored| table.is_of(stored)).unwrap_or(true)
        };
        let known = table.load();
        if is_current(&known) {
            return known;
        }
        let _one_at_a_time = rebuild_lock.lock();
        let known = table.load();
        let Some(stored) = view.all_group_policies(Clone::clone).filter(|stored| !known.is_of(stored)) else {
            return known;
        };
        let rebuilt = PolicyTable::make(stored, &known, limits, |policy, rule| self.counter(policy, rule));
        states.samples.set_quotas(rebuilt.sample_quotas());
        self.has_denying_groups.store(!rebuilt.denying.is_empty(), Relaxed);
        table.store(Arc::new(rebuilt));
        table.load()
    }

    /// Returns a rule's counter. Rules beyond their namespace's share of [`RULES_SHOWN`] share one
    /// counter, which bounds the metric's cardinality.
    fn counter(&self, policy: &GroupPolicy, rule: &PolicyRule) -> Counter {
        let group = if policy.group.is_empty() { "*" } else { &policy.group };
        let key = (format!("{}/{group}", policy.namespace), rule.name.clone());
        let CountedRules { names, shares } = &mut *self.counted.lock();
        if !names.contains(&key) && !shares.try_take(&policy.namespace) {
            return counter!(POLICY_RULES, "device_namespace" => "_other", "group" => "_other", "rule" => "_other", "kind" => "");
        }
        names.insert(key);
        let (group, name, kind) = (group.to_owned(), rule.name.clone(), chain::kind_name(rule));
        counter!(POLICY_RULES, "device_namespace" => policy.namespace.clone(), "group" => group, "rule" => name, "kind" => kind)
    }
}

impl ChainSource for Inner {
    fn chain(&self, namespace: &str, group: &str) -> Option<Arc<Chain>> {
        self.table().get(namespace, group)?.chain.clone()
    }

    fn closed_groups(&self, call: &Call, view: &CallView<'_>) -> Option<Arc<ClosedGroups>> {
        self.table().closed_groups(&self.view, call, view, |rule| rule.acted.clone())
    }
}
