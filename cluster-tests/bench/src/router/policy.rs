//! Measures the throughput cost of a group policy's rules.

use rollcall_cluster_tests::Api;
use rollcall_proto::api::{
    CallMatch, DenyRule, FallbackRule, GroupPolicy, LimitRule, PolicyRule, SetGroupPolicyRequest, SteerRule,
    StoredAnswer, fallback_rule::Source, policy_rule::Kind,
};

use super::{
    figures::{FREE, RULED},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{CALLERS, SAMPLE},
    load,
    report::Report,
};

/// Measures one round of calls to the same devices, without and with rules.
pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let group = setup.remote();
    for (name, rules) in [(FREE, Vec::new()), (RULED, five_rules())] {
        set(&setup.cluster.nodes[0].api()?, &group, rules).await?;
        let callers =
            UnaryCaller::many(&setup.entry, &unary::echo(&group), CALLERS, setup.connections.ours).await?;
        report.add(name, load::rate(callers, SAMPLE).await?);
    }
    Ok(())
}

/// Replaces the policy of `group` with one that has only `rules`.
pub(crate) async fn set(api: &Api, group: &str, rules: Vec<PolicyRule>) -> anyhow::Result<()> {
    let policy = GroupPolicy { group: group.to_owned(), rules, ..Default::default() };
    let update_mask = Some(prost_types::FieldMask { paths: vec!["*".to_owned()] });
    api.registry
        .clone()
        .set_group_policy(SetGroupPolicyRequest { policy: Some(policy), update_mask })
        .await?;
    Ok(())
}

/// Returns five rules that are evaluated for every call but never reject one.
pub(crate) fn five_rules() -> Vec<PolicyRule> {
    let rule = |name: &str, kind| PolicyRule { name: name.to_owned(), when: None, kind: Some(kind) };
    let limit = |each_caller| LimitRule {
        per_second: 10_000_000,
        in_flight: 1_000_000,
        each_caller,
        each_action: true,
    };
    let nobody = CallMatch { callers: vec!["token:nobody*".to_owned()], ..Default::default() };
    let answer = StoredAnswer { text: "later".to_owned(), ..Default::default() };
    let fallback = FallbackRule { reasons: Vec::new(), source: Some(Source::Answer(answer)) };
    let steer = SteerRule { labels: [("!version".to_owned(), "2".to_owned())].into() };
    vec![
        PolicyRule { when: Some(nobody), ..rule("nobody", Kind::Deny(DenyRule::default())) },
        rule("group", Kind::Limit(limit(false))),
        rule("caller", Kind::Limit(limit(true))),
        rule("old", Kind::Steer(steer)),
        rule("later", Kind::Fallback(fallback)),
    ]
}
