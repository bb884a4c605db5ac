//! Tests how policy rules apply to broadcasts and redirected calls, and how they combine with the
//! node's limits.

use rollcall_server::config::table;
use serde_json::Value;

use super::{TestNode, apply, ask, assert_refused, out, succeeded};
use crate::support::device::attach;

/// Replaces the policy of `group` with one that contains `rules`.
async fn set_rules(node: &TestNode, group: &str, rules: &str) {
    succeeded(&apply(node, &format!("policies = [{{ group = '{group}', rules = [{rules}] }}]"), &[]).await);
}

/// Returns the line of a broadcast's `output` that reports the result of `device`.
fn result_of<'a>(output: &'a str, device: &str) -> &'a str {
    output.lines().find(|line| line.starts_with(device)).expect(output)
}

#[tokio::test(flavor = "multi_thread")]
async fn broadcast_by_label_applies_rules_per_device() {
    let node = TestNode::ready(&[]).await;
    let mut devices = Vec::new();
    for (id, groups) in [("lamp", &["lamps"][..]), ("robot", &["lamps", "robots"]), ("safe", &["safes"])] {
        devices.push(attach(node.devices().await, id, groups, &[("hall", "3")]).await);
    }
    set_rules(&node, "robots", "{ name = 'maintenance', deny = {} }").await;
    set_rules(&node, "safes", "{ name = 'staff', when.callers = ['token:staff'], allow = {} }").await;
    let results = out(&ask(&node, &["broadcast", "*", "echo", "--label", "hall=3"]).await);
    assert!(result_of(&results, "lamp").contains("ANSWERED"), "{results}");
    for (device, rule) in [("robot", "`maintenance`"), ("safe", "`staff`")] {
        let result = result_of(&results, device);
        assert!(result.contains("NOT_EXECUTED") && result.contains(rule), "{results}");
    }

    let deny_later = async {
        devices[0].holds(1).await;
        set_rules(&node, "lamps", "{ name = 'stop', deny = {} }").await;
    };
    let (output, ()) = tokio::join!(ask(&node, &["broadcast", "*", "wait", "--label", "hall=3"]), deny_later);
    let results = out(&output);
    let result = result_of(&results, "lamp");
    assert!(result.contains("UNKNOWN") && result.contains("`stop`"), "{results}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_deny_with_include_redirected_stops_fallback_calls() {
    let node = TestNode::ready(&[]).await;
    let device = attach(node.devices().await, "phone-1", &["spare"], &[]).await;
    set_rules(&node, "sign", "{ name = 'elsewhere', fallback.group = 'spare' }").await;
    set_rules(&node, "spare", "{ name = 'closed', deny = {} }").await;
    succeeded(&ask(&node, &["invoke", "sign", "echo"]).await);

    let deny_later = async {
        device.holds(1).await;
        set_rules(&node, "spare", "{ name = 'closed', deny.include_redirected = true }").await;
    };
    let (in_flight, ()) = tokio::join!(ask(&node, &["invoke", "sign", "wait"]), deny_later);
    assert_refused(&in_flight, "`closed`");
    assert_refused(&ask(&node, &["invoke", "sign", "echo"]).await, "NO_DEVICE");
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_calls_do_not_consume_group_rate() {
    let node = TestNode::ready(&[(&table::GROUP_RATE, "1")]).await;
    let _device = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    set_rules(&node, "sign", "{ name = 'no-slow', when.actions = ['slow'], deny = {} }").await;
    for _ in 0..3 {
        assert_refused(&ask(&node, &["invoke", "sign", "slow"]).await, "`no-slow`");
    }
    succeeded(&ask(&node, &["invoke", "sign", "echo"]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_counts_fallback_replies_separately_on_every_transport() {
    let node = TestNode::ready(&[]).await;
    set_rules(&node, "sign", "{ name = 'closed', fallback.answer.text = 'later' }").await;
    let measure = async |transport| {
        let line = format!(
            "bench sign echo --rate 10 --duration 1s --expect fallbacks>0 -o json --transport {transport}"
        );
        let report = succeeded(&ask(&node, &line.split(' ').collect::<Vec<_>>()).await);
        let summary = &serde_json::from_str::<Value>(&report).expect("JSON")["summary"];
        assert!(summary["answered"] == 0 && summary["calls_per_second"] == 0.0, "{transport}: {summary}");
    };
    tokio::join!(measure("unary"), measure("stream"), measure("http"));
}
