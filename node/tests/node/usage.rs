//! Tests how the CLI and the metrics report the usage of shared resources.

use std::time::Duration;

use rollcall_proto::api::{SubscribeEventsRequest, event_service_client::EventServiceClient};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::{
    commands::{ask, code, err, out},
    support::{device::attach, node::TestNode},
};

#[tokio::test(flavor = "multi_thread")]
async fn usage_and_limits_are_reported_per_namespace() {
    let node = TestNode::ready(&[]).await;
    let run = async |line: &str| {
        let output = ask(&node, &line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(code(&output), 0, "{line}: {}", err(&output));
        out(&output)
    };
    let usage = async |namespace: &str, resource: &str| {
        let all: Value =
            serde_json::from_str(&run(&format!("usage --namespace {namespace} --output json")).await)
                .expect("JSON");
        let found = all["resources"]
            .as_array()
            .expect("resources should be an array")
            .iter()
            .find(|usage| usage["resource"] == resource);
        found.expect("resource should be listed").clone()
    };
    let _device = attach(node.devices().await, "d", &["g"], &[]).await;
    run("commands send g hang --device d").await;
    run("groups policy * --namespace shop --quota subscribers=5").await;
    let subscribe = SubscribeEventsRequest { namespace: "shop".into(), ..Default::default() };
    let mut events = EventServiceClient::new(node.api().await)
        .subscribe_events(subscribe)
        .await
        .expect("SubscribeEvents should succeed");
    events.get_mut().message().await.expect("subscription should become active");

    let expected = json!({"resource": "subscribers", "used": 1, "limit": 5, "quota": 5, "per_node": true});
    assert_eq!(usage("shop", "subscribers").await, expected);
    let others = usage("default", "subscribers").await;
    assert_eq!((&others["used"], &others["limit"], &others["quota"]), (&json!(0), &json!(936), &Value::Null));
    assert_eq!(usage("shop", "command_bytes").await["used"], 0);
    assert!(usage("default", "command_bytes").await["used"].as_u64() > Some(0));
    assert!(run("usage").await.contains("240.0 MiB"));

    let series = "rollcall_namespace_limit{namespace=\"shop\",resource=\"subscribers\"} 5\n";
    let shown = async {
        while !node.page("/metrics").await.1.contains(series) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(30), shown).await.expect("timed out waiting for the namespace limit gauge");
}
