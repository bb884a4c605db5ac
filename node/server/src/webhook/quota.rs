//! Divides the cluster's limit of [`WEBHOOKS`] among namespaces.

use std::collections::BTreeMap;

use compact_str::CompactString;
use rollcall_proto::api::Webhook;
use rollcall_registry::model::policy::Share;

use super::posts;
use crate::{calls::InvalidField, limits::WEBHOOKS};

/// A change of one policy's webhook.
pub(crate) struct WebhookChange<'a> {
    /// The policy's field path in the request, for error messages.
    pub(crate) field_path: &'a str,
    pub(crate) namespace: &'a str,
    /// The webhook before and after the change.
    pub(crate) webhooks: [Option<Webhook>; 2],
}

/// Checks that no namespace that gains webhooks exceeds its share. `usage` returns the current
/// counts, and `quota` returns a namespace's `quotas.webhooks` after the changes.
///
/// # Errors
/// Fails if a namespace would have too many. The error names the last policy in `changes` that adds
/// a webhook to that namespace.
pub(crate) fn check_count<'a>(
    usage: impl FnOnce() -> Vec<(CompactString, u64)>,
    quota: impl Fn(&str) -> Option<u64>,
    changes: impl IntoIterator<Item = WebhookChange<'a>>,
) -> Result<(), InvalidField> {
    let mut gains: BTreeMap<&str, (i64, &str)> = BTreeMap::new();
    for WebhookChange { field_path, namespace, webhooks } in changes {
        let (gain, last) = gains.entry(namespace).or_default();
        match webhooks.map(|webhook| webhook.as_ref().is_some_and(posts)) {
            [false, true] => (*gain, *last) = (*gain + 1, field_path),
            [true, false] => *gain -= 1,
            _ => {}
        }
    }
    if gains.values().all(|(gain, _)| *gain <= 0) {
        return Ok(());
    }
    let before = BTreeMap::from_iter(usage());
    let total_used =
        before.values().sum::<u64>().saturating_add_signed(gains.values().map(|(gain, _)| gain).sum());
    for (namespace, (gain, field_path)) in gains.into_iter().filter(|(_, (gain, _))| *gain > 0) {
        let used = before.get(namespace).copied().unwrap_or_default().saturating_add_signed(gain);
        let limit = Share { capacity: WEBHOOKS as u64, total_used, used, quota: quota(namespace) }.limit();
        if used > limit {
            let problem = format!(
                "namespace `{namespace}` would have {used} webhooks, and its limit is {limit} of \
                 the cluster's {WEBHOOKS}: use one policy for all groups of the namespace, or have \
                 an operator raise `quotas.webhooks` in the namespace's policy"
            );
            return Err(InvalidField::new("webhook", problem).within(field_path));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    /// Returns whether the namespace `red` may add `added` webhooks and remove `removed` in one
    /// request. The request also has two changes that do not affect the count.
    fn allows(usage: &[(&str, u64)], quota: Option<u64>, added: usize, removed: usize) -> bool {
        let posting = Some(Webhook { url: "https://hooks.test/in".into(), ..Webhook::default() });
        let changes = iter::repeat_n([None, posting.clone()], added)
            .chain(iter::repeat_n([posting.clone(), None], removed))
            .chain([[None, Some(Webhook::default())], [posting.clone(), posting]])
            .map(|webhooks| WebhookChange { field_path: "policy", namespace: "red", webhooks });
        let usage = || usage.iter().map(|(namespace, count)| ((*namespace).into(), *count)).collect();
        check_count(usage, |_| quota, changes).is_ok()
    }

    #[test]
    fn namespace_is_limited_by_fair_share_or_quota() {
        assert!(allows(&[], None, 234, 0) && !allows(&[], None, 235, 0));
        assert!(allows(&[("blue", 234)], None, 15, 0) && !allows(&[("blue", 234)], None, 16, 0));
        assert!(allows(&[], Some(1_000), WEBHOOKS, 0) && !allows(&[], Some(1_000), WEBHOOKS + 1, 0));
        assert!(allows(&[("red", 1)], Some(2), 1, 0) && !allows(&[("red", 2)], Some(2), 1, 0));
    }

    #[test]
    fn namespace_above_limit_may_replace_its_webhooks() {
        assert!(allows(&[("red", 250)], None, 1, 1) && !allows(&[("red", 250)], None, 2, 1));
    }
}
