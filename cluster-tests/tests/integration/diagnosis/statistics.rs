//! Tests of the call statistics, the access log file and the list of problems.

use std::fs;

use anyhow::{Context, ensure};
use rollcall_agent::Event;
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Proxy, ProxyMode, SPREAD_TIMEOUT, Scratch, call, sleep_for,
    tokens::sha256, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Returns the name, the calls and the failures of each row.
fn rows(rows: &Value) -> Value {
    rows.as_array()
        .into_iter()
        .flatten()
        .map(|row| json!([row["name"], row["calls"], row["failures"]]))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_call_is_counted_and_logged_with_its_caller() -> anyhow::Result<()> {
    let scratch = Scratch::new("statistics")?;
    let [access, token, log] =
        ["access.toml", "shop.token", "calls.log"].map(|name| scratch.path().join(name));
    let rules = format!(
        r#"
        tokens = [{{ name = "shop", sha256 = "{}" }}]
        roles = [
            {{ name = "all", members = ["anyone"], allow = [
                {{ may = ["read", "attach", "watch"], groups = ["doors"], devices = ["*"] }},
                {{ may = ["invoke"], groups = ["doors"], actions = ["echo", "sleep"] }},
            ] }},
            {{ name = "shops", members = ["token:shop"], allow = [
                {{ may = ["read", "invoke"], namespaces = ["*"], groups = ["*"], actions = ["*"] }},
            ] }},
        ]
        "#,
        sha256("the-token-of-the-shop")
    );
    fs::write(&access, rules)?;
    fs::write(&token, "the-token-of-the-shop")?;
    let [access, token, log] = [access, token, log].map(|path| path.display().to_string());
    let cluster = ClusterPlan::of(2).flag("access", &access).flag("access-log-file", &log).start().await?;
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let device = DeviceBuilder::new("door-1", "doors").capacity(4).attach(&[second.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let as_shop =
        async |arguments: &[&str]| second.cli(&[arguments, &["--token-file", &token]].concat()).await;

    for node in [first, first, second] {
        node.api()?.call(InvokeRequest { payload: "a secret".into(), ..call("doors", "echo") }).await?;
    }
    let abandoned =
        first.start_call(InvokeRequest { device_id: "door-1".into(), ..sleep_for("doors", 25_000) })?;
    device.runs(1).await?;
    abandoned.abort();
    as_shop(&["invoke", "doors", "fail", "a secret", "--request-id", "wanted"]).await?;
    as_shop(&["invoke", "dors", "echo"]).await?;
    as_shop(&["broadcast", "doors", "echo"]).await?;
    as_shop(&["commands", "send", "doors", "echo", "--device", "door-1"]).await?;

    let top = wait_until("all calls are counted", HEAL_TIMEOUT, async || {
        let top = as_shop(&["top", "--output", "json"]).await?.json()?;
        ensure!(top["total"]["calls"] == 8, "{top}");
        Ok(top)
    })
    .await?;
    ensure!(rows(&top["groups"]) == json!([["doors", 7, 2], ["dors", 1, 1]]), "{top}");
    ensure!(rows(&top["actions"]) == json!([["echo", 6, 1], ["fail", 1, 1], ["sleep", 1, 1]]), "{top}");
    ensure!(rows(&top["callers"]) == json!([["anyone@127.0.0.1", 4, 1], ["token:shop", 4, 2]]), "{top}");
    ensure!(rows(&top["devices"]) == json!([["door-1", 7, 2]]), "{top}");
    ensure!(rows(&top["nodes"]) == json!([["n2", 5, 2], ["n1", 3, 1]]), "{top}");
    ensure!(
        rows(&top["reasons"]) == json!([["CANCELLED", 1, 1], ["DEVICE_ERROR", 1, 1], ["NO_DEVICE", 1, 1]]),
        "{top}"
    );
    let filtered = as_shop(&["top", "--caller", "token:shop", "--reason", "device-error"]).await?;
    ensure!(
        filtered.stdout.contains(": 1, of which 1 failed") && filtered.stdout.contains("a secret"),
        "{filtered:?}"
    );

    let status = as_shop(&["devices", "status", "door-1", "--output", "json"]).await?.json()?;
    ensure!(status["failed_calls"][0]["caller"] == "token:shop", "{status}");

    // A reader of one group sees only that group, and no message of an action that it may not call.
    let refused = first.cli(&["top"]).await?;
    ensure!(refused.code == Some(1), "{refused:?}");
    let own = first.cli(&["top", "--group", "doors"]).await?;
    ensure!(own.stdout.contains("DEVICE_ERROR") && !own.stdout.contains("a secret"), "{own:?}");
    let (status, _) =
        first.post_json("DiagnosisService/ListProblems", &json!({"namespace": "other"})).await?;
    ensure!(status == 403, "{status}");
    let (_, namespaces) = first.post_json("DiagnosisService/ListNamespaces", &json!({})).await?;
    ensure!(namespaces["namespaces"] == json!(["default"]), "{namespaces}");

    let logged = second.logged("wanted").await?;
    ensure!(logged.lines().any(|line| line.contains("wanted") && line.contains("token:shop")), "{logged}");
    let lines = wait_until("the access log has every call", SPREAD_TIMEOUT, async || {
        let text = fs::read_to_string(&log)?;
        ensure!(text.lines().count() == 8 && !text.contains("secret"), "{text}");
        Ok(text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?)
    })
    .await?;
    let line =
        lines.iter().find(|line| line["request_id"] == "wanted").context("no line for the failed call")?;
    let fields =
        ["node", "caller", "address", "device", "reason", "outcome", "request_bytes"].map(|name| &line[name]);
    ensure!(
        json!(fields) == json!(["n2", "token:shop", "127.0.0.1", "door-1", "DEVICE_ERROR", "EXECUTED", 8]),
        "{line}"
    );

    // The busiest caller is named even if only another caller's calls fail, on another node.
    for _ in 0..10 {
        first.api()?.call(call("doors", "echo")).await?;
    }
    for _ in 0..3 {
        as_shop(&["invoke", "doors", "sleep", "25000", "--timeout", "200ms"]).await?;
        as_shop(&["invoke", "dors", "echo"]).await?;
    }
    let (_, problems) = first.post_json("DiagnosisService/ListProblems", &json!({})).await?;
    ensure!(problems.to_string().contains("70% of all calls to this group came from anyone@"), "{problems}");
    // The reader does not see the problem of the other group.
    let groups: Vec<_> =
        problems["problems"].as_array().context("no problems")?.iter().map(|it| &it["group"]).collect();
    ensure!(groups == ["doors"], "{problems}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_and_malformed_calls_are_recorded_with_their_names() -> anyhow::Result<()> {
    let scratch = Scratch::new("refusals")?;
    let [access, token, log] = ["access.toml", "my.token", "calls.log"].map(|name| scratch.path().join(name));
    let rules = format!(
        r#"
        revoked = ["token:former"]
        tokens = [{{ name = "former", sha256 = "{}" }}]
        roles = [{{ name = "all", members = ["anyone"], allow = [
            {{ may = ["read", "invoke"], namespaces = ["*"], groups = ["*"], actions = ["*"] }},
        ] }}]
        "#,
        sha256("former")
    );
    fs::write(&access, rules)?;
    let [access, token, log] = [access, token, log].map(|path| path.display().to_string());
    let cluster = ClusterPlan::of(1).flag("access", &access).flag("access-log-file", &log).start().await?;
    let node = &cluster.nodes[0];

    for (secret, command) in [("former", "invoke"), ("guess", "broadcast")] {
        fs::write(&token, secret)?;
        node.cli(&[command, "doors", "open", "--token-file", &token]).await?;
    }
    for (headers, query) in
        [("authorization: Bearer former\r\n", "request_id=r1"), ("", "timeout=bad&request_id=r2&device_id=d")]
    {
        let mut stream = TcpStream::connect(node.api_url().trim_start_matches("http://")).await?;
        let head =
            format!("POST /v1/groups/doors/actions/open?{query} HTTP/1.1\r\nhost: localhost\r\n{headers}");
        stream.write_all(format!("{head}content-length: 0\r\n\r\n").as_bytes()).await?;
        stream.read_u8().await?;
    }
    for (request_id, seconds) in [("r3", 0), ("r4", -1), ("r5\x1b", 1)] {
        let mut request = InvokeRequest { request_id: request_id.into(), ..call("doors", "open") };
        request.timeout.insert(Default::default()).seconds = seconds;
        ensure!(node.api()?.call(request).await.is_err());
    }

    let expected = json!([
        ["token:former", "", "", "", "UNAUTHENTICATED"],
        ["unknown@127.0.0.1", "", "", "", "UNAUTHENTICATED"],
        ["token:former", "doors", "", "r1", "UNAUTHENTICATED"],
        ["anyone", "doors", "d", "r2", "INVALID_ARGUMENT"],
        ["anyone", "doors", "", "r3", "INVALID_ARGUMENT"],
        ["anyone", "doors", "", "r4", "INVALID_ARGUMENT"],
        ["anyone", "doors", "", "", "INVALID_ARGUMENT"],
    ]);
    wait_until("the access log has every call", SPREAD_TIMEOUT, async || {
        let text = fs::read_to_string(&log)?;
        let lines = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        let fields = |line: &Value| {
            json!(["caller", "group", "device", "request_id", "reason"].map(|name| &line[name]))
        };
        ensure!(Value::from_iter(lines.iter().map(fields)) == expected, "{text}");
        Ok(())
    })
    .await?;
    let top = node.cli(&["top", "--all-namespaces", "--output", "json"]).await?.json()?;
    ensure!(rows(&top["reasons"]) == json!([["INVALID_ARGUMENT", 4, 4], ["UNAUTHENTICATED", 3, 3]]), "{top}");
    let (_, problems) = node.post_json("DiagnosisService/ListProblems", &json!({})).await?;
    ensure!(
        !problems.to_string().contains("UNAUTHENTICATED"),
        "strangers should not blame a group: {problems}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(target_os = "linux")]
async fn doctor_reports_dropped_access_log_lines() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("access-log-file", "/dev/full").start().await?;
    let node = &cluster.nodes[0];
    ensure!(node.api()?.call(call("doors", "echo")).await.is_err());
    wait_until("doctor reports the lost line", HEAL_TIMEOUT, async || {
        let doctor = node.cli(&["doctor"]).await?;
        ensure!(doctor.stdout.contains("access_log_file: lines were dropped"), "{doctor:?}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_failing_webhook_and_deny_rule() -> anyhow::Result<()> {
    let scratch = Scratch::new("problems")?;
    let secret = scratch.path().join("webhook.secret");
    fs::write(&secret, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")?;
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let receiver = Proxy::to(listener.local_addr()?)?;
    receiver.set(ProxyMode::Reset);
    let plan = ClusterPlan::of(1).flag("webhook-allow", &receiver.url());
    let cluster = plan.flag("webhook-secret", &secret.display().to_string()).start().await?;
    let node = &cluster.nodes[0];
    let set_policy = async |policy: Value| {
        let request = json!({"policy": policy, "update_mask": "rules,webhook"});
        let (status, body) = node.post_json("RegistryService/SetGroupPolicy", &request).await?;
        ensure!(status == 200, "{body}");
        Ok(())
    };
    let device = DeviceBuilder::new("door-1", "doors").attach(&[node.device_url()]).await?;
    let rules = json!([{"name": "closed", "deny": {}}]);
    set_policy(json!({"group": "doors", "rules": rules, "webhook": {"url": receiver.url()}})).await?;
    for _ in 0..3 {
        ensure!(node.api()?.call(call("doors", "echo")).await.is_err());
    }
    wait_until("doctor reports both problems", HEAL_TIMEOUT, async || {
        device.emit("opened", Event::from("now"))?;
        let doctor = node.cli(&["doctor"]).await?;
        ensure!(doctor.stdout.contains("The webhook of group doors is failing on n1"), "{doctor:?}");
        ensure!(
            doctor.stdout.contains("because of the rule `closed`; 100% came from anyone@127.0.0.1"),
            "{doctor:?}"
        );
        Ok(())
    })
    .await?;

    set_policy(json!({"group": "doors"})).await?;
    wait_until("the removed webhook and rule are not reported", HEAL_TIMEOUT, async || {
        let doctor = node.cli(&["doctor"]).await?;
        ensure!(doctor.stdout.contains("n1") && !doctor.stdout.contains("group doors"), "{doctor:?}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}
