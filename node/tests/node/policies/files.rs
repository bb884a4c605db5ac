//! Tests policy files and group name patterns.

use super::{TestNode, apply, ask, assert_refused, out, succeeded};
use crate::support::device::attach;

#[tokio::test(flavor = "multi_thread")]
async fn wildcard_policy_applies_to_all_groups_right_after_startup() {
    let node = TestNode::ready(&[]).await;
    succeeded(
        &apply(&node, "policies = [{ group = '*', rules = [{ name = 'stop', deny = {} }] }]", &[]).await,
    );
    assert_refused(&ask(&node, &["invoke", "sign", "echo"]).await, "PERMISSION_DENIED");
    succeeded(&ask(&node, &["groups", "policy", "*", "--none"]).await);
    assert_refused(&ask(&node, &["invoke", "sign", "echo"]).await, "NO_DEVICE");
}

#[tokio::test(flavor = "multi_thread")]
async fn pattern_is_rejected_unless_it_is_a_group_name() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "phone-1", &["sign", "odd*", "*"], &[]).await;
    for line in [
        "groups policy si*",
        "groups policy si* --max-timeout 1s",
        "groups policy sign --namespace * --max-timeout 1s",
        "broadcast si* echo",
        "calls tail si*",
        "devices list --group si*",
        "devices watch --group si*",
        "devices create phone-2 --group si*",
        "devices update phone-1 --group si*",
        "commands list --group si*",
        "commands watch --group si*",
        "route explain --group si* --action echo",
    ] {
        assert_refused(&ask(&node, &line.split(' ').collect::<Vec<_>>()).await, "is a pattern");
    }
    let copy = "policies = [{ group = 'sign', rules = [{ name = 'trial', copy.group = 'si*' }] }]";
    assert_refused(&apply(&node, copy, &[]).await, "policies[0].rules[0].copy.group: `si*` is a pattern");

    assert!(succeeded(&ask(&node, &["devices", "list", "--group", "odd*"]).await).contains("phone-1"));
    succeeded(&ask(&node, &["groups", "policy", r"\*", "--max-timeout", "1s"]).await);
    let file = succeeded(&ask(&node, &["groups", "policies", "--as-file"]).await);
    assert_eq!(succeeded(&apply(&node, &file, &[]).await).trim(), "no changes: all policies match the file");
    succeeded(&ask(&node, &["groups", "policy", "*", "--none"]).await);
    assert_eq!(succeeded(&ask(&node, &["groups", "policies", "--as-file"]).await).trim(), "policies = []");
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_group_is_refused_unless_a_device_has_it() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "phone-1", &["a,b"], &[]).await;
    for (group, expected) in [("", "is empty"), ("a,c", "several names"), ("a ", "white space")] {
        assert_refused(&ask(&node, &["groups", "policy", group, "--max-timeout", "1s"]).await, expected);
        let file = format!("policies = [{{ group = '{group}', max_timeout = '1s' }}]");
        assert_refused(&apply(&node, &file, &[]).await, expected);
    }
    assert_eq!(succeeded(&ask(&node, &["groups", "policies", "--as-file"]).await).trim(), "policies = []");
    succeeded(&ask(&node, &["groups", "policy", "a,b", "--max-timeout", "1s"]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_a_stored_policy_that_would_be_refused() {
    let node = TestNode::ready(&[]).await;
    succeeded(&ask(&node, &["devices", "create", "phone-1", "--group", "a,b"]).await);
    succeeded(&ask(&node, &["groups", "policy", "a,b", "--max-timeout", "1s"]).await);
    let finding = "stored policy `default/a,b`: group: `a,b` has several names";
    assert!(!out(&ask(&node, &["doctor"]).await).contains(finding));
    succeeded(&ask(&node, &["devices", "delete", "phone-1"]).await);
    let report = out(&ask(&node, &["doctor"]).await);
    assert!(report.contains(finding), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_larger_than_one_request_is_fully_validated_and_round_trips() {
    let node = TestNode::ready(&[]).await;
    let rules = format!("rules = [{{ name = 'closed', fallback.answer.text = '{}' }}]", "a".repeat(15_000));
    let file: String =
        (0..300).map(|number| format!("[[policies]]\ngroup = 'g{number}'\n{rules}\n")).collect();
    for (last, expected) in [
        ("group = 'last'\nrules = [{ name = 'few', limit = {} }]", "policies[300].rules[0].limit.per_second"),
        ("group = 'g0'", "policies[300].group: `g0` appears more than once"),
    ] {
        assert_refused(&apply(&node, &format!("{file}[[policies]]\n{last}"), &[]).await, expected);
    }
    assert_eq!(succeeded(&ask(&node, &["groups", "policies", "--as-file"]).await).trim(), "policies = []");

    assert_eq!(succeeded(&apply(&node, &file, &[]).await).matches("+closed").count(), 300);
    let printed = succeeded(&ask(&node, &["groups", "policies", "--as-file"]).await);
    assert_eq!(printed.matches("[[policies]]").count(), 300);
    assert_eq!(
        succeeded(&apply(&node, &printed, &["--dry-run"]).await).trim(),
        "no changes: all policies match the file"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_quote_no_secret_of_a_file_or_an_address() {
    let node = TestNode::ready(&[]).await;
    for (text, expected) in [
        ("[[policies]]\nwebhook.url = https://h/hunter2", "line 2, column 15"),
        ("[[policies]]\nwebhook.url = 'https://me:hunter2@h/'", "must not contain a user name"),
        ("[[policies]]\nwebhook = 'https://h/hunter2'", "webhook"),
    ] {
        let output = apply(&node, text, &[]).await;
        assert_refused(&output, expected);
        assert!(!super::err(&output).contains("hunter2"), "{output:?}");
    }
    let address = format!("http://me:hunter2@{}", node.api_addr());
    let output = crate::commands::run(&["groups", "policies", "--addr", &address]).await;
    assert_refused(&output, &format!("http://***@{} must not have a user", node.api_addr()));
}
