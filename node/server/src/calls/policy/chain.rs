//! Compiles and validates the rules of a group policy.

use std::{collections::HashSet, sync::Arc, time::Duration};

use metrics::Counter;
use rollcall_proto::api::{self, GroupPolicy, PolicyRule, policy_rule::Kind};
use rollcall_router::{Call, ClosedGroups, Failure, Outcome, Reason};

use super::{
    access::AccessRules,
    breaker::BreakerConfig,
    copy::CopyTo,
    fallback::Fallback,
    limit::Limit,
    matcher::{CallMatcher, CallView},
    priority::Priority,
    sample::Sampling,
    steer::Steering,
};
use crate::{
    calls::InvalidField,
    limits::{POLICY_RULES, RULE_NAME_BYTES},
};

/// A compiled rule: the condition `when` and the kind-specific action `does`.
#[derive(Debug)]
pub(super) struct Rule<T> {
    pub(super) name: Arc<str>,
    pub(super) when: CallMatcher,
    pub(super) does: T,
    /// Counts the calls that the rule has affected.
    pub(super) acted: Counter,
}

impl<T> Rule<T> {
    /// Counts and returns a failure caused by this rule. `message` completes a sentence whose
    /// subject is the rule.
    pub(super) fn fails(&self, outcome: Outcome, reason: Reason, message: &str) -> Failure {
        self.acted.increment(1);
        let message = format!("the rule `{}` of the group's policy {message}", self.name);
        Failure::new(reason, outcome, message).by_rule(Arc::clone(&self.name))
    }
}

/// The effective rules of a group by kind, including those inherited from its namespace.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub(super) access: AccessRules,
    pub(super) limits: Vec<Rule<Limit>>,
    pub(super) priorities: Vec<Rule<Priority>>,
    pub(super) breakers: Vec<Rule<BreakerConfig>>,
    pub(super) steering: Vec<Rule<Steering>>,
    pub(super) fallbacks: Vec<Rule<Fallback>>,
    pub(super) copies: Vec<Rule<CopyTo>>,
    pub(super) samples: Vec<Rule<Sampling>>,
    /// The timeout of a call whose caller sets none. Breakers count a timeout as a device failure
    /// only if the call had about this much time.
    pub(super) default_timeout: Duration,
}

/// Looks up the current rules of any group, for calls that rules redirect there.
pub(super) trait ChainSource: Send + Sync {
    fn chain(&self, namespace: &str, group: &str) -> Option<Arc<Chain>>;

    /// Returns the other groups whose `deny` rules keep `call` away from their devices.
    fn closed_groups(&self, call: &Call, view: &CallView<'_>) -> Option<Arc<ClosedGroups>>;
}

impl Chain {
    /// Compiles a group's `own` rules, and inherits the namespace's `deny` rules and its rules of each
    /// kind for which the group has no rule. Returns `None` if there are no rules. `counter` creates
    /// a rule's metric, given the policy that defines the rule.
    ///
    /// Rules that this version does not support are logged and skipped.
    pub(super) fn read<'a>(
        own: &'a GroupPolicy,
        of_namespace: Option<&'a GroupPolicy>,
        counter: impl Fn(&GroupPolicy, &PolicyRule) -> Counter,
    ) -> Option<Self> {
        let inherited = of_namespace
            .into_iter()
            .flat_map(|policy| inherited_rules(own, policy).map(move |rule| (policy, rule)));
        let mut chain = None;
        for (policy, rule) in own.rules.iter().map(|rule| (own, rule)).chain(inherited) {
            if let Err(invalid) = chain.get_or_insert_with(Self::default).add(rule, counter(policy, rule)) {
                let (namespace, group, rule) = (&policy.namespace, &policy.group, &rule.name);
                tracing::warn!(namespace, group, rule, %invalid, "ignoring an unsupported policy rule");
            }
        }
        chain
    }

    fn add(&mut self, rule: &PolicyRule, acted: Counter) -> Result<(), InvalidField> {
        let read = if matches!(rule.kind, Some(Kind::Deny(_))) {
            CallMatcher::read_denied
        } else {
            CallMatcher::read
        };
        let when = rule.when.as_ref().map(|when| read(when, &rule.name)).transpose();
        let head =
            Head { name: rule.name.as_str().into(), when: when.map_err(|it| it.within("when"))?, acted };
        let at = |invalid: InvalidField| invalid.within(kind_name(rule));
        match &rule.kind {
            Some(Kind::Deny(_)) => self.access.denies.push(head.with(())),
            Some(Kind::Allow(_)) => self.access.allows.push(head.with(())),
            Some(Kind::Limit(limit)) => self.limits.push(head.with(Limit::read(limit).map_err(at)?)),
            Some(Kind::Priority(api::PriorityRule { low })) => {
                self.priorities.push(head.with(if *low { Priority::Low } else { Priority::High }));
            }
            Some(Kind::Breaker(config)) => {
                self.breakers.push(head.with(BreakerConfig::read(config).map_err(at)?))
            }
            Some(Kind::Steer(steer)) => self.steering.push(head.with(Steering::read(steer).map_err(at)?)),
            Some(Kind::Fallback(written)) => {
                self.fallbacks.push(head.with(Fallback::read(written, &rule.name).map_err(at)?));
            }
            Some(Kind::Copy(copy)) => self.copies.push(head.with(CopyTo::read(copy).map_err(at)?)),
            Some(Kind::Sample(sample)) => self.samples.push(head.with(Sampling::read(sample))),
            None => return Err(InvalidField::new("kind", format!("is required: one of {KINDS}"))),
        }
        Ok(())
    }
}

/// The fields common to all kinds of rule.
struct Head {
    name: Arc<str>,
    when: Option<CallMatcher>,
    acted: Counter,
}

impl Head {
    fn with<T>(self, does: T) -> Rule<T> {
        Rule { name: self.name, when: self.when.unwrap_or_default(), does, acted: self.acted }
    }
}

const KINDS: &str = "deny, allow, limit, priority, breaker, steer, fallback, copy, sample";

/// Returns the rules of a namespace's policy that apply to a group with the policy `own`.
pub(crate) fn inherited_rules<'a>(
    own: &GroupPolicy,
    of_namespace: &'a GroupPolicy,
) -> impl Iterator<Item = &'a PolicyRule> {
    let is_missing = |rule: &PolicyRule| !own.rules.iter().any(|it| kind_name(it) == kind_name(rule));
    of_namespace.rules.iter().filter(move |rule| is_deny(rule) || is_missing(rule))
}

pub(super) fn is_deny(rule: &PolicyRule) -> bool {
    matches!(rule.kind, Some(Kind::Deny(_)))
}

/// Returns the name of the protobuf field that holds the rule's kind.
pub(super) fn kind_name(rule: &PolicyRule) -> &'static str {
    match &rule.kind {
        Some(Kind::Deny(_)) => "deny",
        Some(Kind::Allow(_)) => "allow",
        Some(Kind::Limit(_)) => "limit",
        Some(Kind::Priority(_)) => "priority",
        Some(Kind::Breaker(_)) => "breaker",
        Some(Kind::Steer(_)) => "steer",
        Some(Kind::Fallback(_)) => "fallback",
        Some(Kind::Copy(_)) => "copy",
        Some(Kind::Sample(_)) => "sample",
        None => "",
    }
}

/// Validates the rules of a policy before it is stored.
///
/// # Errors
/// Returns the first invalid field, with its path in the policy.
pub fn check_rules(policy: &GroupPolicy) -> Result<(), InvalidField> {
    if policy.rules.len() > POLICY_RULES {
        let problem = format!("has {} rules, at most {POLICY_RULES} are allowed", policy.rules.len());
        return Err(InvalidField::new("rules", problem));
    }
    let (mut chain, mut names) = (Chain::default(), HashSet::new());
    for (at, rule) in policy.rules.iter().enumerate() {
        let place = format!("rules[{at}]");
        check_name(&rule.name).map_err(|invalid| invalid.within(&place))?;
        if !names.insert(&rule.name) {
            let problem = format!("`{}` is already used by another rule", rule.name);
            return Err(InvalidField::new("name", problem).within(&place));
        }
        chain.add(rule, Counter::noop()).map_err(|invalid| invalid.within(&place))?;
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), InvalidField> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.is_empty() {
        return Err(InvalidField::new("name", "is required to identify the rule in failures and metrics"));
    }
    if name.len() > RULE_NAME_BYTES || !name.bytes().all(is_plain) {
        let problem = format!("must be at most {RULE_NAME_BYTES} letters, digits, `-`, `_` or `.`");
        return Err(InvalidField::new("name", problem));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::{CallMatch, DenyRule, LimitRule};

    use super::*;

    fn deny(name: &str) -> PolicyRule {
        PolicyRule { name: name.into(), when: None, kind: Some(Kind::Deny(DenyRule::default())) }
    }

    fn limit(name: &str, per_second: u32) -> PolicyRule {
        let limit = LimitRule { per_second, ..Default::default() };
        PolicyRule { name: name.into(), when: None, kind: Some(Kind::Limit(limit)) }
    }

    fn policy(rules: impl Into<Vec<PolicyRule>>) -> GroupPolicy {
        GroupPolicy { rules: rules.into(), ..Default::default() }
    }

    #[test]
    fn validation_error_includes_field_path() {
        let from_nowhere =
            CallMatch { addresses: vec!["10.0.0.0/8".into(), "here".into()], ..Default::default() };
        let bad = [
            (vec![deny("")], "rules[0].name: is required"),
            (vec![deny("a b")], "rules[0].name: must be at most"),
            (vec![deny("a"), deny("a")], "rules[1].name: `a` is already used by another rule"),
            (vec![deny("a"), limit("b", 0)], "rules[1].limit.per_second: is required"),
            (vec![PolicyRule { kind: None, ..deny("a") }], "rules[0].kind: is required: one of deny"),
            (
                vec![PolicyRule { when: Some(from_nowhere), ..deny("a") }],
                "rules[0].when.addresses[1]: `here`",
            ),
            (vec![deny("a"); POLICY_RULES + 1], "rules: has 65 rules"),
        ];
        for (rules, expected) in bad {
            let error = check_rules(&policy(rules)).expect_err(expected).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        assert_eq!(check_rules(&policy([deny("a"), limit("b", 1)])), Ok(()));
    }

    #[test]
    fn deny_rules_of_a_group_add_to_those_of_its_namespace() {
        let (own, namespace) = (policy([deny("mine")]), policy([deny("theirs")]));
        let chain = Chain::read(&own, Some(&namespace), |_, _| Counter::noop()).unwrap();
        assert_eq!(
            chain.access.denies.iter().map(|rule| &*rule.name).collect::<Vec<_>>(),
            ["mine", "theirs"]
        );
    }

    #[test]
    fn group_inherits_missing_rule_kinds_from_namespace() {
        let namespace = policy([deny("theirs"), limit("theirs-too", 1)]);
        let read = |own: &GroupPolicy| Chain::read(own, Some(&namespace), |_, _| Counter::noop()).unwrap();
        let chain = read(&policy([limit("mine", 5)]));
        assert_eq!((&*chain.access.denies[0].name, &*chain.limits[0].name), ("theirs", "mine"));
        assert_eq!(chain.limits.len(), 1);
        assert_eq!(read(&policy([])).limits.len(), 1);
        assert!(Chain::read(&policy([]), None, |_, _| Counter::noop()).is_none());
    }
}
