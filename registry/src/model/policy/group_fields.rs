//! Partial updates of a group policy.
//!
//! An update may come from an older client or node, so fields that it does not mention must be
//! preserved. The merge works on the encoded protobuf fields, which also preserves fields unknown
//! to this version.

use prost::encoding::{DecodeContext, decode_key, skip_field};
use rollcall_proto::field_numbers::api::group_policy::{DEFAULT_TIMEOUT, MAX_TIMEOUT};

use super::group::{GroupPolicy, InvalidPolicy};

/// Selects the policy fields that an update replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplacedFields {
    /// Both timeouts, and every other field that is set in the new policy. The earliest clients
    /// only support the timeouts.
    Given,
    /// The fields with these numbers in the API message.
    Numbered(Vec<u32>),
}

impl GroupPolicy {
    /// Returns this policy with the `replaced` fields taken from `new`.
    ///
    /// # Errors
    /// Fails if the resulting default timeout exceeds the maximum.
    pub fn replace(&self, new: &Self, replaced: &ReplacedFields) -> Result<Self, InvalidPolicy> {
        let (own, given) = (fields(&self.other_fields), fields(&new.other_fields));
        let is_replaced = |number: u32| match replaced {
            ReplacedFields::Given => {
                [DEFAULT_TIMEOUT, MAX_TIMEOUT].contains(&number) || given.iter().any(|(it, _)| *it == number)
            }
            ReplacedFields::Numbered(numbers) => numbers.contains(&number),
        };
        let kept = own.iter().filter(|(number, _)| !is_replaced(*number));
        let mut others: Vec<_> =
            kept.chain(given.iter().filter(|(number, _)| is_replaced(*number))).collect();
        // Use the order in which every version encodes fields, so that equal policies have equal
        // etags.
        others.sort_by_key(|(number, _)| *number);
        let others: Vec<u8> = others.into_iter().flat_map(|(_, field)| field.iter().copied()).collect();
        let timeout = |number, own, new| if is_replaced(number) { new } else { own };
        let replaced = Self {
            default_timeout: timeout(DEFAULT_TIMEOUT, self.default_timeout, new.default_timeout),
            max_timeout: timeout(MAX_TIMEOUT, self.max_timeout, new.max_timeout),
            other_fields: others.into(),
        };
        replaced.check_timeouts()?;
        Ok(replaced)
    }
}

/// Splits an encoded message into `(field number, encoded field)` pairs, in order.
fn fields(mut message: &[u8]) -> Vec<(u32, &[u8])> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let mut rest = message;
        // The message was validated when the policy was created, so decoding cannot fail.
        let Ok((number, wire_type)) = decode_key(&mut rest) else { break };
        if skip_field(wire_type, number, &mut rest, DecodeContext::default()).is_err() {
            break;
        }
        let (field, after) = message.split_at(message.len() - rest.len());
        fields.push((number, field));
        message = after;
    }
    fields
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_proto::api::{self, PolicyRule};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// A varint field with number 1000, which no version defines.
    const NEWER: &[u8] = &[0xc0, 0x3e, 7];
    const RULES: u32 = 6;

    fn policy(timeout: u32, rules: &[&str], newer: &[u8]) -> GroupPolicy {
        let rule = |name: &&str| PolicyRule { name: (*name).to_owned(), ..PolicyRule::default() };
        let message = api::GroupPolicy { rules: rules.iter().map(rule).collect(), ..Default::default() };
        let mut others =
            GroupPolicy::from_api(&message).expect("test policy should be valid").other_fields.to_vec();
        others.extend_from_slice(newer);
        let default_timeout = (timeout > 0).then(|| timeout * SECOND);
        GroupPolicy { default_timeout, other_fields: others.into(), ..GroupPolicy::default() }
    }

    #[test]
    fn replace_preserves_fields_unknown_to_client() {
        let stored = policy(1, &["a", "b"], NEWER);
        let replaced = |new: &GroupPolicy, fields: &ReplacedFields| stored.replace(new, fields);
        let given = ReplacedFields::Given;
        assert_eq!(replaced(&policy(5, &[], &[]), &given), Ok(policy(5, &["a", "b"], NEWER)));
        assert_eq!(replaced(&policy(0, &[], &[]), &given), Ok(policy(0, &["a", "b"], NEWER)));
        assert_eq!(replaced(&policy(5, &["c"], &[]), &given), Ok(policy(5, &["c"], NEWER)));
        let rules = ReplacedFields::Numbered(vec![RULES]);
        assert_eq!(replaced(&policy(5, &["c"], &[]), &rules), Ok(policy(1, &["c"], NEWER)));
        assert_eq!(replaced(&policy(5, &[], &[]), &rules), Ok(policy(1, &[], NEWER)));
        let known = ReplacedFields::Numbered(vec![DEFAULT_TIMEOUT, MAX_TIMEOUT, RULES]);
        assert_eq!(replaced(&GroupPolicy::default(), &known), Ok(policy(0, &[], NEWER)));
    }

    #[test]
    fn partial_update_is_validated_against_retained_timeout() {
        let stored = GroupPolicy::with_timeouts(None, Some(2 * SECOND));
        let new = GroupPolicy::with_timeouts(Some(3 * SECOND), None);
        let default = ReplacedFields::Numbered(vec![DEFAULT_TIMEOUT]);
        let invalid = stored.replace(&new, &default).map_err(|invalid| invalid.field);
        assert_eq!(invalid, Err("default_timeout"));
        assert_eq!(stored.replace(&new, &ReplacedFields::Given), Ok(new));
    }
}
