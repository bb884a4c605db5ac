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
async fn deny_stops_fallback_calls_but_allow_does_not() {
    let node = TestNode::ready(&[]).await;
    let device = attach(node.devices().await, "phone-1", &["spare"], &[]).await;
    set_rules(&node, "sign", "{ name = 'elsewhere', fallback.group = 'spare' }").await;
    set_rules(&node, "spare", "{ name = 'staff', when.callers = ['token:staff'], allow = {} }").await;
    succeeded(&ask(&node, &["invoke", "sign", "echo"]).await);

    let deny_later = async {
        device.holds(1).await;
        set_rules(&node, "spare", "{ name = 'closed', deny = {} }").await;
    };
    let (in_flight, ()) = tokio::join!(ask(&node, &["invoke", "sign", "wait"]), deny_later);
    assert_refused(&in_flight, "`closed`");
    assert_refused(&ask(&node, &["invoke", "sign", "echo"]).await, "NO_DEVICE");
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_protects_devices_from_calls_to_their_other_groups() {
    let node = TestNode::ready(&[]).await;
    let run = async |line: &str| ask(&node, &line.split(' ').collect::<Vec<_>>()).await;
    let press = attach(node.devices().await, "press", &["hall", "presses"], &[]).await;
    set_rules(&node, "sign", "{ name = 'elsewhere', fallback.group = 'hall' }").await;
    let deny_later = async {
        press.holds(1).await;
        set_rules(&node, "presses", "{ name = 'repair', when.actions = ['echo', 'wait'], deny = {} }").await;
    };
    let (in_flight, ()) = tokio::join!(run("invoke hall wait --device press"), deny_later);
    assert_refused(&in_flight, "`repair`");

    for (group, device, reason) in [
        ("hall", " --device press", "PERMISSION_DENIED"),
        ("hall", "", "NO_DEVICE"),
        ("sign", "", "NO_DEVICE"),
    ] {
        let refused = run(&format!("invoke {group} echo{device}")).await;
        assert_refused(&refused, reason);
        assert_refused(&refused, "`repair`");
        let named = device.trim_start_matches(" --device");
        let explained = out(&run(&format!("route explain{named} --group {group} --action echo")).await);
        assert!(explained.contains(reason) && explained.contains("`repair`"), "{explained}");
    }
    succeeded(&run("invoke hall slow --device press").await);
    let sent = succeeded(&run("commands send hall echo --device press -o json").await);
    assert!(sent.contains(r#""held_by": "repair""#), "{sent}");

    let _lamp = attach(node.devices().await, "lamp", &["hall"], &[]).await;
    for number in 0..8 {
        let reply = succeeded(&run(&format!("invoke hall echo --request-id r{number} -o json")).await);
        assert_eq!(serde_json::from_str::<Value>(&reply).expect("JSON")["device_id"], "lamp");
    }
    let results = out(&run("broadcast hall echo").await);
    assert!(result_of(&results, "lamp").contains("ANSWERED"), "{results}");
    assert!(result_of(&results, "press").contains("`repair`"), "{results}");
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
