//! Applies a group's rules to one call, from admission to completion. The parent module describes
//! the order of evaluation.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, SystemTime},
};

use compact_str::CompactString;
use rollcall_router::{Call, CallMetadata, DeviceSet, Failure, Outcome, Reason, Reply};
use tokio::time::Instant;

use super::{
    access,
    accounts::Accounts,
    breaker::{AdmittedAs, Breaker, TimeAllowed, has_failed},
    chain::{Chain, ChainSource},
    copy::{CopySlot, CopySlots},
    fallback::{MARK, Source, may_run_elsewhere, stored_reply},
    limit::{self, Exceeded, Limit, Usage},
    matcher::CallView,
    sample::{Sample, Samples},
};
use crate::{
    access::{CallScope, Identity},
    calls::CallContext,
    limits::{LOW_PRIORITY_PRESSURE, LOW_PRIORITY_RETRY_AFTER, RATE_TABLE_ENTRIES},
    rate_limit::nanoseconds,
};

/// The runtime state of all rules on this node. It is keyed by group and rule name, so it survives
/// policy changes.
#[derive(Debug)]
pub(super) struct RuleStates {
    began: Instant,
    pub(super) usages: Accounts<Usage>,
    pub(super) breakers: Accounts<Breaker>,
    /// The number of nodes that accept calls, including this one.
    pub(super) nodes: AtomicU32,
    pub(super) copies: CopySlots,
    pub(super) samples: Samples,
}

impl Default for RuleStates {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            usages: Accounts::new(RATE_TABLE_ENTRIES),
            breakers: Accounts::new(RATE_TABLE_ENTRIES),
            nodes: AtomicU32::new(1),
            copies: CopySlots::default(),
            samples: Samples::default(),
        }
    }
}

impl RuleStates {
    /// Returns the limit account called `name`.
    pub(super) fn usage(&self, name: &str, now: Instant) -> Arc<Usage> {
        self.usages.get(name, self.since(now))
    }

    pub(super) fn now_ns(&self, now: Instant) -> u64 {
        nanoseconds(self.since(now))
    }

    pub(super) fn since(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.began)
    }
}

/// The identity and address of a caller.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) caller: &'a Identity,
    pub(super) address: Option<IpAddr>,
}

impl<'a> Origin<'a> {
    pub(super) fn of(context: CallContext<'a>) -> Self {
        Self { caller: context.identity, address: context.address.map(|address| address.ip()) }
    }
}

/// Collects the attributes of `call` that conditions can test.
pub(super) fn view_of<'a>(call: &'a Call, caller: &'a str, address: Option<IpAddr>) -> CallView<'a> {
    let key = call.affinity_key.as_deref().unwrap_or(&call.request_id);
    CallView { caller, address, action: &call.action, headers: &call.headers, key }
}

/// The policy state of one call. The call counts as in flight until this is dropped.
pub(in crate::calls) struct RuledCall {
    states: Arc<RuleStates>,
    chain: Arc<Chain>,
    /// The limits that the call was charged to.
    usages: Vec<(Limit, Arc<Usage>)>,
    /// The breakers that the call passed, each with its index in `chain.breakers`.
    breakers: Vec<(usize, Arc<Breaker>, AdmittedAs)>,
    time_allowed: TimeAllowed,
    /// For breakers: when the call was admitted, and its [`Call::abandoned_at_device`].
    watched: Option<(Instant, Arc<AtomicBool>)>,
    /// The index of the `steer` rule that was applied.
    steered: Option<usize>,
    /// The indexes of the applicable `fallback` rules, in reverse order for popping. Each has the
    /// devices of its group to which the caller is limited.
    fallbacks: Vec<(usize, Option<Arc<DeviceSet>>)>,
    /// The call before steering, retained if a `fallback` or `sample` rule may need it.
    spare: Option<Box<Call>>,
    /// Present if a fallback may send the call to another group.
    redirect: Option<Box<Redirect>>,
    sampled: Option<Box<Sampled>>,
    /// The copies to send alongside the call.
    copies: Vec<CopiedCall>,
    /// The index of the `fallback` rule that redirected the call.
    sent_by: Option<usize>,
    /// The group that the caller addressed.
    group: CompactString,
    arrived: Instant,
    is_dry_run: bool,
}

/// The data needed to check a fallback call against the target group's rules when it is made.
struct Redirect {
    chains: Arc<dyn ChainSource>,
    caller: String,
    address: Option<IpAddr>,
}

impl Redirect {
    fn admit(&self, mut call: Box<Call>) -> Option<Box<Call>> {
        let view = view_of(&call, &self.caller, self.address);
        if is_denied(&*self.chains, &call, &view) {
            return None;
        }
        call.closed_groups = self.chains.closed_groups(&call, &view);
        Some(call)
    }
}

/// Returns whether the target group denies a call that a `copy` or `fallback` rule has made.
fn is_denied(chains: &dyn ChainSource, call: &Call, view: &CallView<'_>) -> bool {
    let Some(chain) = chains.chain(&call.namespace, &call.group) else { return false };
    chain.access.denied_by(view).inspect(|rule| rule.acted.increment(1)).is_some()
}

/// The index of the matching `sample` rule, and the caller details to store with the sample.
struct Sampled {
    rule: usize,
    caller: String,
    address: Option<IpAddr>,
}

/// A mirrored call and the slot that it occupies while in flight.
pub(in crate::calls) struct CopiedCall {
    pub(in crate::calls) call: Box<Call>,
    pub(in crate::calls) place: CopySlot,
}

/// The next step after an attempt has ended.
pub(in crate::calls) enum Next {
    /// Return the result to the caller.
    End,
    /// Make this fallback call instead.
    Call(Box<Call>),
}

impl RuledCall {
    /// Evaluates the rules for `call` and applies any steering to it. `pressure` returns the node's
    /// load in percent.
    ///
    /// If a rule refuses the call, the returned failure must be passed to [`Self::ended`], so that
    /// fallbacks and sampling still apply.
    pub(super) fn evaluate(
        self,
        chains: &Arc<impl ChainSource + 'static>,
        call: &mut Call,
        origin: Origin<'_>,
        pressure: impl Fn() -> u32,
        now: Instant,
    ) -> (Self, Option<Failure>) {
        let mut ruled = self;
        let view = view_of(call, &origin.caller.name, origin.address);
        ruled.prepare_fallbacks(call, &view, origin.caller, chains);
        if !ruled.is_dry_run {
            ruled.prepare_sample(call, &view);
        }
        let refused = ruled.admit(call, &view, &pressure, now).err();
        let has_copies = !ruled.chain.copies.is_empty() && !ruled.is_dry_run;
        if refused.is_none() && has_copies && pressure() < LOW_PRIORITY_PRESSURE {
            ruled.prepare_copies(call, &view, origin.caller, &**chains);
        }
        if refused.is_none() && call.device_id.is_none() {
            let steering = &ruled.chain.steering;
            ruled.steered = steering.iter().position(|rule| rule.when.matches(&view));
            if let Some(rule) = ruled.steered.and_then(|at| steering.get(at)) {
                rule.acted.increment(1);
                rule.does.apply(call);
            }
        }
        if refused.is_none() && !ruled.breakers.is_empty() {
            ruled.watched = Some((now, Arc::clone(call.abandoned_at_device.insert(Arc::default()))));
        }
        if ruled.sampled.is_some() {
            // A sample shows the reply to an operator, and masks the secrets in its text.
            call.accept_gzip = false;
            ruled.spare.iter_mut().for_each(|spare| spare.accept_gzip = false);
        }
        (ruled, refused)
    }

    /// Evaluates only the admission rules, for an attempt of a device command.
    ///
    /// # Errors
    /// Fails if a rule refuses the command.
    pub(super) fn begin_command(
        states: Arc<RuleStates>,
        chain: Arc<Chain>,
        call: &Call,
        view: &CallView<'_>,
        pressure: impl Fn() -> u32,
        now: Instant,
    ) -> Result<Self, Failure> {
        let mut ruled = Self::new(states, chain, call);
        ruled.admit(call, view, pressure, now)?;
        Ok(ruled)
    }

    /// Like [`Self::new`], but evaluating the rules does not change `states`.
    pub(super) fn dry_run(states: Arc<RuleStates>, chain: Arc<Chain>, call: &Call) -> Self {
        let mut ruled = Self::new(states, chain, call);
        ruled.is_dry_run = true;
        ruled
    }

    pub(super) fn new(states: Arc<RuleStates>, chain: Arc<Chain>, call: &Call) -> Self {
        Self {
            states,
            chain,
            usages: Vec::new(),
            breakers: Vec::new(),
            time_allowed: TimeAllowed::Full,
            watched: None,
            steered: None,
            fallbacks: Vec::new(),
            spare: None,
            redirect: None,
            sampled: None,
            copies: Vec::new(),
            sent_by: None,
            group: call.group.clone(),
            arrived: call.arrived,
            is_dry_run: false,
        }
    }

    /// Selects the applicable fallbacks. A call is never redirected to a group that the caller may
    /// not invoke, nor if it names a specific device.
    fn prepare_fallbacks(
        &mut self,
        call: &Call,
        view: &CallView<'_>,
        caller: &Identity,
        chains: &Arc<impl ChainSource + 'static>,
    ) {
        let permitted = |source: &Source| match source {
            Source::Answer { .. } => Some(None),
            Source::Group(_) if call.device_id.is_some() => None,
            Source::Group(group) => {
                caller.permitted_devices(&CallScope { group, ..CallScope::of(call) }).ok()
            }
        };
        let fallbacks = self.chain.fallbacks.iter().enumerate().rev();
        let fitting = fallbacks.filter(|(_, rule)| rule.when.matches(view));
        self.fallbacks = fitting.filter_map(|(at, rule)| Some((at, permitted(&rule.does.source)?))).collect();
        let is_group =
            |(at, _): &(usize, _)| matches!(self.chain.fallbacks[*at].does.source, Source::Group(_));
        if self.fallbacks.iter().any(is_group) {
            self.spare = Some(Box::new(call.clone()));
            let (caller, address) = (view.caller.to_owned(), view.address);
            self.redirect = Some(Box::new(Redirect { chains: Arc::clone(chains) as _, caller, address }));
        }
    }

    fn prepare_sample(&mut self, call: &Call, view: &CallView<'_>) {
        let Some(rule) = self.chain.samples.iter().position(|rule| rule.when.matches(view)) else { return };
        let (caller, address) = (view.caller.to_owned(), view.address);
        self.sampled = Some(Box::new(Sampled { rule, caller, address }));
        self.spare.get_or_insert_with(|| Box::new(call.clone()));
    }

    /// Prepares a copy for each matching rule, provided that the caller may invoke the target
    /// group, the target does not deny it and a slot is free.
    fn prepare_copies(
        &mut self,
        call: &Call,
        view: &CallView<'_>,
        caller: &Identity,
        chains: &dyn ChainSource,
    ) {
        for rule in self.chain.copies.iter().filter(|rule| rule.when.matches(view)) {
            let scope = CallScope { group: &rule.does.0, device: None, ..CallScope::of(call) };
            if let Ok(among) = caller.permitted_devices(&scope)
                && let Some(mut call) = rule.does.copy(call)
                && !is_denied(chains, &call, view)
                && let Some(place) = self.states.copies.try_take(&call.namespace)
            {
                rule.acted.increment(1);
                call.among = among;
                call.closed_groups = chains.closed_groups(&call, view);
                self.copies.push(CopiedCall { call, place });
            }
        }
    }

    /// Takes the prepared copies, which the caller of this method must send.
    pub(in crate::calls) fn take_copies(&mut self) -> Vec<CopiedCall> {
        std::mem::take(&mut self.copies)
    }

    fn admit(
        &mut self,
        call: &Call,
        view: &CallView<'_>,
        pressure: impl Fn() -> u32,
        now: Instant,
    ) -> Result<(), Failure> {
        let Self { states, chain, breakers, time_allowed, is_dry_run, .. } = self;
        if let Some(rule) = chain.access.refuses(view) {
            return Err(access::refused(rule));
        }
        let not_executed = Outcome::NotExecuted;
        if let Some(rule) = chain.priorities.iter().find(|rule| rule.when.matches(view))
            && rule.does.is_refused_at(pressure())
        {
            let message = "gives this call low priority, and the node is under heavy load";
            let failure = rule.fails(not_executed, Reason::Overloaded, message);
            return Err(failure.retry_after(LOW_PRIORITY_RETRY_AFTER));
        }
        *time_allowed = TimeAllowed::of(call.deadline.saturating_duration_since(now), chain.default_timeout);
        for (at, rule) in chain.breakers.iter().enumerate().filter(|(_, rule)| rule.when.matches(view)) {
            let action = if rule.does.each_action { ["\0", view.action] } else { [""; 2] };
            let name = account(call, &rule.name, &action);
            let breaker = if *is_dry_run {
                Arc::new(states.breakers.peek(&name).snapshot())
            } else {
                states.breakers.get(&name, states.since(now))
            };
            let admitted_as = breaker.begin(&rule.does, states.since(now)).map_err(|pause| {
                let message = "refused this call: its circuit breaker is open";
                rule.fails(not_executed, Reason::DeviceEjected, message).retry_after(pause)
            })?;
            breakers.push((at, breaker, admitted_as));
        }
        self.charge_limits(call, view, now)
    }

    fn charge_limits(&mut self, call: &Call, view: &CallView<'_>, now: Instant) -> Result<(), Failure> {
        let states = &self.states;
        let matching = self.chain.limits.iter().filter(|rule| rule.when.matches(view));
        let usage =
            |name: &str| if self.is_dry_run { states.usages.peek(name) } else { states.usage(name, now) };
        let usages: Vec<_> = matching
            .clone()
            .map(|rule| (rule.does, usage(&account(call, &rule.name, &rule.does.apart(view)))))
            .collect();
        let admit = if self.is_dry_run { limit::check_all } else { limit::begin_all };
        if let Err(Exceeded { at, retry_after }) =
            admit(&usages, states.nodes.load(Relaxed), states.now_ns(now))
        {
            let rule = matching.collect::<Vec<_>>()[at];
            let failure = rule.fails(
                Outcome::NotExecuted,
                Reason::RateLimited,
                "refused this call: its limit is reached",
            );
            return Err(failure.retry_after(retry_after));
        }
        if !self.is_dry_run {
            self.usages = usages;
        }
        Ok(())
    }

    /// Processes the result of an attempt: updates the breakers, applies fallbacks and records a
    /// sample. A fallback may replace `result` or request another call.
    pub(in crate::calls) fn ended(&mut self, result: &mut Result<Reply, Failure>, now: Instant) -> Next {
        let is_failure = has_failed(result, self.time_allowed).filter(|_| !self.is_dry_run);
        self.leave_breakers(is_failure, now);
        let next = self.next(result, now);
        if matches!(next, Next::End)
            && let Some(sampled) = self.sampled.take()
        {
            self.keep(*sampled, result, now);
        }
        next
    }

    /// Ends a call without a result. A caller that gives up by its own timer is as much evidence
    /// against the device as a deadline of that length.
    pub(super) fn abandoned(&mut self, now: Instant) {
        let has_timed_out = self.watched.take().is_some_and(|(admitted, at_device)| {
            let waited = now.saturating_duration_since(admitted);
            at_device.load(Relaxed)
                && TimeAllowed::of(waited, self.chain.default_timeout) == TimeAllowed::Full
        });
        self.leave_breakers(has_timed_out.then_some(true), now);
    }

    fn leave_breakers(&mut self, is_failure: Option<bool>, now: Instant) {
        for (at, breaker, admitted_as) in std::mem::take(&mut self.breakers) {
            let rule = &self.chain.breakers[at];
            if breaker.ended(&rule.does, admitted_as, is_failure, self.states.since(now)) {
                tracing::warn!(
                    group = &*self.group,
                    rule = &*rule.name,
                    "circuit breaker opened after too many device failures"
                );
            }
        }
    }

    fn next(&mut self, result: &mut Result<Reply, Failure>, now: Instant) -> Next {
        match (&mut *result, self.sent_by) {
            (Ok(_), None) => return Next::End,
            (Ok(reply), Some(at)) => {
                reply.headers.insert(MARK.to_owned(), self.chain.fallbacks[at].name.to_string());
                return Next::End;
            }
            (Err(failure), None) if failure.reason == Reason::NoDevice => {
                // Name the `steer` rule in the failure, because the rule may have excluded devices
                // that could have taken the call.
                if let Some(at) = self.steered {
                    *failure = failure.clone().by_rule(Arc::clone(&self.chain.steering[at].name));
                }
            }
            (Err(_), _) => {}
        }
        self.fall_back(result, now)
    }

    fn fall_back(&mut self, result: &mut Result<Reply, Failure>, now: Instant) -> Next {
        let Err(failure) = &*result else { return Next::End };
        while let Some((at, among)) = self.fallbacks.pop() {
            let rule = &self.chain.fallbacks[at];
            if !rule.does.answers(failure) {
                continue;
            }
            match (&rule.does.source, &self.spare) {
                (Source::Answer { payload, headers }, _) => {
                    rule.acted.increment(1);
                    *result = Ok(stored_reply(payload, headers, self.arrived, now));
                    return Next::End;
                }
                (Source::Group(group), Some(spare))
                    if may_run_elsewhere(failure, spare.idempotent, spare.deadline, now) =>
                {
                    let call = Box::new(Call { group: group.clone(), among, ..Call::clone(spare) });
                    if let Some(call) = self.redirect.as_ref().and_then(|redirect| redirect.admit(call)) {
                        rule.acted.increment(1);
                        self.sent_by = Some(at);
                        return Next::Call(call);
                    }
                }
                (Source::Group(_), _) => {}
            }
        }
        Next::End
    }

    /// Stores a sample if the rule selects calls with this result.
    fn keep(&mut self, sampled: Sampled, result: &Result<Reply, Failure>, now: Instant) {
        let Sampled { rule, caller, address } = sampled;
        let rule = &self.chain.samples[rule];
        let Some(call) = self.spare.take().filter(|_| rule.does.keeps(result)) else { return };
        let (mut call, mut result) = (*call, result.clone());
        rule.does.strip(&mut call, &mut result);
        let elapsed = now.saturating_duration_since(self.arrived);
        let (at, name) = (SystemTime::now(), Arc::clone(&rule.name));
        let sample = Sample { number: 0, at, rule: name, caller, address, elapsed, call, result };
        if self.states.samples.keep(sample) {
            rule.acted.increment(1);
        }
    }

    /// Returns the name of the `steer` rule that was applied, if any.
    pub(in crate::calls) fn steered_by(&self) -> Option<&str> {
        Some(&self.chain.steering[self.steered?].name)
    }

    /// Returns the group that a fallback redirected the call to, if any.
    pub(in crate::calls) fn redirected_to(&self) -> Option<&str> {
        match &self.chain.fallbacks[self.sent_by?].does.source {
            Source::Group(group) => Some(group),
            Source::Answer { .. } => None,
        }
    }

    /// Attributes a redirected call to the group that the caller addressed.
    pub(in crate::calls) fn name_group(&self, facts: &mut CallMetadata) {
        if self.sent_by.is_some() {
            facts.group.clone_from(&self.group);
            facts.is_redirected = true;
        }
    }
}

/// Builds the name of a rule's account for the call's group, with the suffix `apart`.
fn account(call: &Call, rule: &str, apart: &[&str]) -> CompactString {
    let group = [call.namespace.as_str(), "\0", call.group.as_str(), "\0", rule];
    let parts = || group.iter().chain(apart).copied();
    let mut name = CompactString::with_capacity(parts().map(str::len).sum());
    parts().for_each(|part| name.push_str(part));
    name
}

impl Drop for RuledCall {
    fn drop(&mut self) {
        self.usages.iter().for_each(|(_, usage)| usage.end());
        if !self.breakers.is_empty() {
            self.abandoned(Instant::now());
        }
    }
}
