//! Tests the calls that devices make, and the identity that a handler receives.

use std::{
    fmt::Write,
    fs,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use futures::{SinkExt, StreamExt, future::try_join_all};
use rollcall_agent::{Access, AccessFiles, Agent, AgentHandle, Call, InvokeRequest, Outcome, Reason, Reply};
use rollcall_proto::device::Attached;
use rollcall_server::config::{table, table::Setting};
use rollcall_testkit::{device::RawProfile, websocket};
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::sync::Barrier;
use tokio_tungstenite::tungstenite::Message;

use super::{
    commands::{ask, err},
    credential_scope::{bearer, cli, device, http, reason},
    support::{cluster::eventually, node::TestNode},
};

/// Each token equals its name.
const TOKENS: [&str; 5] = ["admin", "sales", "kiosks", "signs", "lab"];
const ROLES: &str = r#"roles = [
  { name = "admin", members = ["token:admin"], allow = [{ may = ["invoke", "read", "watch", "administer"], namespaces = ["*"], groups = ["*"], actions = ["*"] }] },
  { name = "sales", members = ["token:sales"], allow = [{ may = ["attach"], namespaces = ["*"], groups = ["sales"], devices = ["*"] }] },
  { name = "kiosks", members = ["token:kiosks"], allow = [
    { may = ["attach"], namespaces = ["*"], groups = ["kiosks"], devices = ["*"] },
    { may = ["call"], namespaces = ["*"], groups = ["sales"], actions = ["who"] },
  ] },
  { name = "signs", members = ["token:signs"], allow = [
    { may = ["attach"], groups = ["kiosks"], devices = ["*"] },
    { may = ["invoke"], groups = ["*"], actions = ["*"] },
  ] },
  { name = "lab", members = ["token:lab"], allow = [
    { may = ["attach"], groups = ["lab"], devices = ["*"] },
    { may = ["call"], groups = ["*"], actions = ["*"] },
  ] },
]
"#;
const WHO: &str = "POST /v1/groups/sales/actions/who";

type Fixture = (TestNode, TempDir);

async fn start(settings: &[(&'static Setting, &str)]) -> Fixture {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let mut rules = ROLES.to_owned();
    for name in TOKENS {
        fs::write(directory.path().join(name), name).expect("failed to write the token");
        writeln!(rules, "[[tokens]]\nname = '{name}'\nsha256 = '{:x}'", Sha256::digest(name))
            .expect("writing to a String cannot fail");
    }
    let path = directory.path().join("access.toml").display().to_string();
    fs::write(&path, rules).expect("failed to write the access rules");
    (TestNode::ready(&[&[(&table::ACCESS, path.as_str())], settings].concat()).await, directory)
}

/// Starts a device whose actions reply with their caller and the number of calls that they have run.
fn agent((node, tokens): &Fixture, token: &str, namespace: &str, id: &str, group: &str) -> AgentHandle {
    let files = AccessFiles { token: Some(tokens.path().join(token)), ..AccessFiles::default() };
    let runs = AtomicU32::new(1);
    let who = move |call: Call| {
        let reply = format!("{} #{}", call.caller, runs.fetch_add(1, Ordering::Relaxed));
        async move { Ok(Reply::from(reply)) }
    };
    Agent::builder([format!("http://{}", node.device_addr())])
        .access(Access::load(files).expect("failed to load the token"))
        .namespace(namespace)
        .device(id)
        .group(group)
        .action("*", who)
        .start()
}

async fn service(fixture: &Fixture, namespace: &str) -> AgentHandle {
    let service = agent(fixture, "sales", namespace, "sales-1", "sales");
    service.attached().await.expect("the service should attach");
    service
}

async fn call(device: &AgentHandle, action: &str) -> Result<String, (Reason, Outcome)> {
    let request = InvokeRequest {
        group: "sales".into(),
        action: action.into(),
        request_id: "sale-1".into(),
        idempotent: true,
        ..InvokeRequest::default()
    };
    let reply = device.client().invoke(request).await.map_err(|error| (error.reason, error.outcome))?;
    Ok(String::from_utf8_lossy(&reply.payload).into_owned())
}

fn session(attached: &Attached, id: &str) -> String {
    format!("rollcall-session: {}/{:x}/default/{id}\r\n", attached.epoch, attached.resume_token)
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_that_share_a_token_call_with_their_own_identities_and_request_ids() {
    let fixture = start(&[]).await;
    let _services = [service(&fixture, "default").await, service(&fixture, "acme").await];
    let kiosk = |token, namespace, id| agent(&fixture, token, namespace, id, "kiosks");
    let (first, second) = (kiosk("kiosks", "default", "k 1/é"), kiosk("kiosks", "default", "k2"));
    assert_eq!(call(&first, "who").await.as_deref(), Ok("device:default/k 1/é #1"));
    assert_eq!(call(&second, "who").await.as_deref(), Ok("device:default/k2 #2"));
    assert_eq!(call(&first, "who").await.as_deref(), Ok("device:default/k 1/é #1"));
    assert_eq!(call(&kiosk("kiosks", "acme", "k2"), "who").await.as_deref(), Ok("device:acme/k2 #1"));

    let denied = Err((Reason::PermissionDenied, Outcome::NotExecuted));
    assert_eq!(call(&first, "refund").await, denied);
    assert_eq!(call(&kiosk("signs", "default", "s1"), "who").await, denied, "`invoke` must not grant `call`");
    assert_eq!(reason(&fixture.0.api_addr(), WHO, &bearer("kiosks")).await, "PERMISSION_DENIED");
}

#[tokio::test(flavor = "multi_thread")]
async fn device_makes_more_calls_concurrently_than_one_connection_carries() {
    const CALLS: usize = 20;
    let fixture = start(&[]).await;
    let files = AccessFiles { token: Some(fixture.1.path().join("sales")), ..AccessFiles::default() };
    let all_running = Arc::new(Barrier::new(CALLS));
    let who = move |_: Call| {
        let all_running = Arc::clone(&all_running);
        async move {
            all_running.wait().await;
            Ok(Reply::from("done".to_owned()))
        }
    };
    let service = Agent::builder([format!("http://{}", fixture.0.device_addr())])
        .access(Access::load(files).expect("failed to load the token"))
        .device("sales-1")
        .group("sales")
        .capacity(CALLS as u32)
        .action("who", who)
        .start();
    service.attached().await.expect("the service should attach");
    let kiosk = agent(&fixture, "kiosks", "default", "k1", "kiosks");
    let client = kiosk.client();
    let request = InvokeRequest { group: "sales".into(), action: "who".into(), ..InvokeRequest::default() };
    let replies = try_join_all((0..CALLS).map(|_| client.invoke(request.clone()))).await;
    assert_eq!(replies.expect("all calls should run together").len(), CALLS);
}

#[tokio::test(flavor = "multi_thread")]
async fn call_needs_the_current_session_and_a_credential_for_the_device() {
    let fixture = start(&[(&table::ALLOWED_ORIGINS, "https://kiosk.test")]).await;
    let (node, port) = (&fixture.0, fixture.0.device_addr());
    let _service = service(&fixture, "default").await;
    let mut connection = device(node, "kiosks").await;
    let first = connection.attach(1, &RawProfile::new("k1", "kiosks")).await.expect("failed to attach");
    let other = connection.attach(2, &RawProfile::new("k2", "kiosks")).await.expect("failed to attach");
    let fails = async |token, session: &str| reason(&port, WHO, &(bearer(token) + session)).await;

    let page = "origin: https://kiosk.test\r\n";
    let own = bearer("kiosks") + &session(&first, "k1");
    let preflight = format!("{page}access-control-request-method: POST\r\n");
    let preflight = http(&port, &WHO.replace("POST", "OPTIONS"), &preflight, "").await;
    let response = http(&port, WHO, &format!("{own}{page}"), "").await;
    assert!(
        preflight.starts_with("HTTP/1.1 204") && response.ends_with("device:default/k1 #1"),
        "{preflight}{response}"
    );
    assert!([preflight, response].iter().all(|it| it.contains("allow-origin: https://kiosk.test")));
    let mistaken = http(&port, WHO, &bearer("admin"), "").await;
    assert!(mistaken.starts_with("HTTP/1.1 404") && mistaken.contains("for devices"), "{mistaken}");
    assert_eq!(reason(&port, &format!("{WHO}?stream=true"), &own).await, "INVALID_ARGUMENT");

    assert_eq!(fails("kiosks", "rollcall-session: 1\r\n").await, "UNAUTHENTICATED");
    assert_eq!(fails("wrong", &session(&first, "k1")).await, "UNAUTHENTICATED");
    assert_eq!(fails("lab", &session(&first, "k1")).await, "PERMISSION_DENIED");
    let borrowed = Attached { epoch: other.epoch, ..first.clone() };
    assert_eq!(fails("kiosks", &session(&borrowed, "k2")).await, "STALE_ROUTE");

    let mut newer = device(node, "kiosks").await;
    let profile = RawProfile { instance: 99, ..RawProfile::new("k1", "kiosks") };
    let second = newer.attach(1, &profile).await.expect("failed to attach");
    assert_eq!(fails("kiosks", &session(&first, "k1")).await, "STALE_ROUTE");
    cli(&fixture, "admin", "devices disable k2").await;
    assert_eq!(fails("kiosks", &session(&other, "k2")).await, "STALE_ROUTE");
    cli(&fixture, "admin", "token revoke kiosks").await;
    assert_eq!(fails("kiosks", &session(&second, "k1")).await, "UNAUTHENTICATED");
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_access_rules_lets_no_device_call() {
    let node = TestNode::ready(&[]).await;
    let kiosk =
        Agent::builder([format!("http://{}", node.device_addr())]).device("k1").group("sales").start();
    assert_eq!(call(&kiosk, "who").await, Err((Reason::PermissionDenied, Outcome::NotExecuted)));
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_receives_the_identity_with_every_kind_of_call() {
    let fixture = start(&[]).await;
    let _service = service(&fixture, "default").await;
    for (run, line) in (1..).zip(["invoke sales who", "invoke sales who --stream", "broadcast sales who"]) {
        let output = cli(&fixture, "signs", line).await;
        assert!(output.contains(&format!("token:signs #{run}")), "{line}: {output}");
    }
    let sent = cli(&fixture, "signs", "commands send sales who --device sales-1 -o json").await;
    let id = sent.split('"').skip_while(|part| *part != "command_id").nth(2).expect(&sent);
    eventually("the command's handler has received its sender", async || {
        cli(&fixture, "admin", &format!("commands get {id}")).await.contains("token:signs #4").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn service_never_gets_the_reply_to_the_request_id_of_another() {
    let fixture = start(&[]).await;
    let _service = service(&fixture, "default").await;
    for (token, run) in [("admin", 1), ("signs", 2), ("admin", 1)] {
        let output = cli(&fixture, token, "invoke sales who --idempotent --request-id order-1").await;
        assert!(output.contains(&format!("token:{token} #{run}")), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_request_gets_its_response() {
    let fixture = start(&[]).await;
    let _service = service(&fixture, "default").await;
    let headers = "sec-websocket-protocol: mqtt\r\n";
    let (mut socket, _) =
        websocket::connect(&fixture.0.device_addr(), "/mqtt", headers).await.expect("upgrade");
    let mut exchange = async |first_byte: u8, body: &[u8]| {
        let packet = [&[first_byte, body.len() as u8][..], body].concat();
        socket.send(Message::binary(packet)).await.expect("failed to send the packet");
        let response = socket.next().await.expect("no response").expect("failed to read the response");
        String::from_utf8_lossy(&response.into_data()).into_owned()
    };
    exchange(0x10, b"\0\x04MQTT\x05\xc2\0\0\0\0\x02m1\0\x06kiosks\0\x06kiosks").await;
    // The response topic is `back`, and the correlation data is `c1`.
    let request = |action: &str| format!("\0\x11request/sales/{action}\x0c\x08\0\x04back\x09\0\x02c1");
    let reply = exchange(0x30, request("who").as_bytes()).await;
    assert!(
        reply.contains("back") && reply.contains("c1") && reply.ends_with("device:default/m1 #1"),
        "{reply:?}"
    );
    let denied = exchange(0x30, request("pay").as_bytes()).await;
    assert!(denied.contains("PERMISSION_DENIED") && denied.contains("NOT_EXECUTED"), "{denied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_rules_grant_call_only_once_every_node_supports_it() {
    let (node, tokens) = start(&[(&table::MAX_FEATURE_LEVEL, "10")]).await;
    let [rules, token] = ["access.toml", "admin"].map(|name| tokens.path().join(name).display().to_string());
    let refused = err(&ask(&node, &["access", "set", &rules, "--token-file", &token]).await);
    assert!(refused.contains("FEATURE_LEVEL_TOO_LOW"), "{refused}");
}
