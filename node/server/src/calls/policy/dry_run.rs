//! Evaluates and inspects rules without affecting their state or their metrics.

use std::sync::Arc;

use compact_str::CompactString;
use metrics::Counter;
use rollcall_registry::model::ids::GroupKey;
use rollcall_router::{Call, ClosedGroups, Failure};
use tokio::time::Instant;

use super::{
    Inner, Policies,
    chain::{Chain, ChainSource},
    matcher::CallView,
    ruled_call::{Origin, RuledCall, view_of},
};
use crate::calls::CallContext;

/// Supplies copies of the current rules that count nothing.
struct Uncounted(Arc<Inner>);

impl ChainSource for Uncounted {
    fn chain(&self, namespace: &str, group: &str) -> Option<Arc<Chain>> {
        self.0.table().get(namespace, group)?.uncounted(&self.0.limits).chain
    }

    fn closed_groups(&self, call: &Call, view: &CallView<'_>) -> Option<Arc<ClosedGroups>> {
        self.0.table().closed_groups(&self.0.view, call, view, |_| Counter::noop())
    }
}

impl Policies {
    /// Like [`Self::close_groups`] and [`Self::begin`], but the call passes no breaker, is charged to
    /// no limit, and is neither copied nor sampled.
    pub(in crate::calls) fn dry_run(
        &self,
        call: &mut Call,
        context: CallContext<'_>,
        pressure: impl Fn() -> u32,
    ) -> Option<(RuledCall, Option<Failure>)> {
        let chains = Arc::new(Uncounted(Arc::clone(&self.inner)));
        let view = view_of(call, &context.identity.name, Origin::of(context).address);
        call.closed_groups = chains.closed_groups(call, &view);
        let chain = chains.chain(&call.namespace, &call.group)?;
        let ruled = RuledCall::dry_run(Arc::clone(&self.inner.states), chain, call);
        Some(ruled.evaluate(&chains, call, Origin::of(context), pressure, Instant::now()))
    }

    /// Returns the group and the rule of each circuit breaker that is open on this node, or that
    /// was open until recently and has not closed.
    pub(crate) fn open_breakers(&self) -> Vec<(GroupKey, CompactString)> {
        let table = self.table();
        let mut open = Vec::new();
        for (policy, chain) in table.chains() {
            let forced = chain.breakers.iter().filter(|rule| rule.does.forced_open == Some(true));
            open.extend(forced.map(|rule| (policy.clone(), CompactString::from(&*rule.name))));
        }
        let now = self.inner.states.since(Instant::now());
        self.inner.states.breakers.each(|account, breaker| {
            let mut parts = account.split('\0');
            let [namespace, group, rule] = [(); 3].map(|()| parts.next().unwrap_or_default());
            // An account outlives its rule, and has no effect while the rule overrides it.
            let chain = table.get(namespace, group).and_then(|rules| rules.chain.as_deref());
            let mut rules = chain.into_iter().flat_map(|chain| &chain.breakers);
            if breaker.is_open(now) && rules.any(|it| &*it.name == rule && it.does.forced_open.is_none()) {
                open.push((GroupKey::new(namespace, group), rule.into()));
            }
        });
        open.sort_unstable();
        open.dedup();
        open
    }
}
