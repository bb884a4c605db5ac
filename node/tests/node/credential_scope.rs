//! Tests that a credential, a role and a browser's ambient authority reach no further than their purpose.

use std::{fmt::Write, fs};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use futures::{SinkExt, StreamExt};
use rollcall_proto::{
    api::{
        WatchCommandsRequest, command::Result as CommandResult, command_service_client::CommandServiceClient,
    },
    device::{CloseCode, attach_response::Frame as Down},
};
use rollcall_server::config::{table, table::Setting};
use rollcall_testkit::{
    device::{ATTACH_PATH, RawDevice, RawProfile, SUBPROTOCOL},
    websocket,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_tungstenite::tungstenite::Message;

use super::{
    commands::{ask, code, err, out, run},
    support::{
        cluster::eventually,
        device::attach,
        node::{Place, TestNode},
    },
};

/// Each token equals its name.
const TOKENS: [&str; 6] = ["admin", "phones", "kiosks", "both", "unit-1", "reader"];
const ROLES: &str = r#"roles = [
  { name = "admin", members = ["token:admin"], allow = [{ may = ["invoke", "read", "watch", "administer"], groups = ["*"], actions = ["*"] }] },
  { name = "phones", members = ["token:phones", "token:both"], allow = [{ may = ["attach"], groups = ["phones"], devices = ["*"] }] },
  { name = "kiosks", members = ["token:kiosks", "token:both"], allow = [{ may = ["attach"], groups = ["kiosks"], devices = ["*"] }] },
  { name = "own", members = ["token:unit-1"], allow = [{ may = ["attach"], groups = ["lab"], devices = ["{name}"] }] },
  { name = "reader", members = ["token:reader"], allow = [{ may = ["read", "watch"], groups = ["*"] }, { may = ["invoke"], groups = ["*"], actions = ["slow"] }] },
  { name = "ROLE", members = ["anyone"], allow = [{ may = ["attach"], groups = ["open", "shop"], devices = ["*"] }, { may = ["invoke"], groups = ["open"], actions = ["*"] }] },
]
"#;
const CALL: &str = "POST /v1/groups/open/actions/echo";
const SEKIRO_CALL: &str = "GET /business/invoke?group=open&action=echo";
/// The reason of a call that has passed access control.
const ADMITTED: &str = "NO_DEVICE";
const DENIED: &str = "PERMISSION_DENIED";
const FOREIGN: &str = "origin: https://other.test\r\n";

/// Starts a node whose role for `anyone` is named `role`.
async fn start(role: &str, settings: &[(&'static Setting, &str)]) -> (TestNode, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let mut rules = ROLES.replace("ROLE", role);
    for name in TOKENS {
        fs::write(directory.path().join(name), name).expect("failed to write the token");
        writeln!(rules, "[[tokens]]\nname = '{name}'\nsha256 = '{:x}'", Sha256::digest(name))
            .expect("writing to a String cannot fail");
    }
    let path = directory.path().join("access.toml").display().to_string();
    fs::write(&path, rules).expect("failed to write the access rules");
    (TestNode::ready(&[&[(&table::ACCESS, path.as_str())], settings].concat()).await, directory)
}

pub(super) fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

/// Sends an HTTP request, and returns the whole response.
pub(super) async fn http(address: &str, request: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("failed to connect");
    let request = format!(
        "{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.expect("failed to send the request");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("failed to read the response");
    response
}

/// Returns the reason with which a call fails.
pub(super) async fn reason(address: &str, request: &str, headers: &str) -> String {
    let response = http(address, request, headers, "").await;
    let (_, rest) =
        response.split_once("rollcall-reason: ").or(response.split_once(r#""reason":""#)).expect(&response);
    rest.split(['\r', '"']).next().unwrap_or_default().to_owned()
}

async fn rpc(node: &TestNode, token: &str, method: &str, request: Value) -> Value {
    let headers = bearer(token) + "content-type: application/json\r\n";
    let response =
        http(&node.api_addr(), &format!("POST /rollcall.v1.{method}"), &headers, &request.to_string()).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    serde_json::from_str(response.split_once("\r\n\r\n").expect(&response).1).expect(&response)
}

/// Runs the CLI with the token `token`, and returns its output.
pub(super) async fn cli((node, tokens): &(TestNode, tempfile::TempDir), token: &str, line: &str) -> String {
    let file = tokens.path().join(token).display().to_string();
    let output = ask(node, &line.split(' ').chain(["--token-file", &file]).collect::<Vec<_>>()).await;
    assert_eq!(code(&output), 0, "{line}: {}", err(&output));
    out(&output)
}

/// Connects a device over WebSocket. `rest` continues the header with the subprotocols.
async fn connect(node: &TestNode, rest: &str) -> anyhow::Result<RawDevice> {
    let headers = format!("sec-websocket-protocol: {SUBPROTOCOL}{rest}");
    RawDevice::handshake_over_websocket(
        websocket::connect(&node.device_addr(), ATTACH_PATH, &headers).await?.0,
    )
    .await
}

pub(super) async fn device(node: &TestNode, token: &str) -> RawDevice {
    connect(node, &format!("\r\n{}", bearer(token))).await.expect("device handshake failed")
}

async fn attached(node: &TestNode, token: &str, id: &str, group: &str) -> RawDevice {
    let mut device = device(node, token).await;
    device.attach(1, &RawProfile::new(id, group)).await.expect(token);
    device
}

async fn assert_refused(node: &TestNode, token: &str, id: &str, group: &str) {
    let frame = device(node, token).await.refused(1, &RawProfile::new(id, group)).await.expect(token);
    let Down::AttachRefused(refused) = frame else { panic!("expected AttachRefused, got {frame:?}") };
    assert_eq!(refused.code(), CloseCode::Forbidden);
    assert!(refused.message.contains("belongs to a group"), "{}", refused.message);
}

/// Connects an MQTT client over WebSocket to the group `phones`, and returns the code in CONNACK.
async fn mqtt(node: &TestNode, headers: &str, id: &str, password: &str) -> u8 {
    let headers = format!("sec-websocket-protocol: mqtt\r\n{headers}");
    let (mut socket, _) = websocket::connect(&node.device_addr(), "/mqtt", &headers).await.expect("upgrade");
    let mut packet = b"\x10\0\0\x04MQTT\x04\xc2\0\0".to_vec();
    for field in [id, "phones", password] {
        packet.extend([0, field.len() as u8].into_iter().chain(field.bytes()));
    }
    packet[1] = packet.len() as u8 - 2;
    socket.send(Message::binary(packet)).await.expect("failed to send CONNECT");
    socket.next().await.expect("no CONNACK").expect("failed to read CONNACK").into_data()[3]
}

#[tokio::test(flavor = "multi_thread")]
async fn token_of_one_group_cannot_take_the_id_of_another_groups_device() {
    let fixture = start("public", &[]).await;
    let node = &fixture.0;
    let kiosk = attached(node, "kiosks", "unit-1", "kiosks").await;
    assert_refused(node, "phones", "unit-1", "phones").await;
    assert_eq!(mqtt(node, "", "unit-1", "phones").await, 5);
    kiosk.leave().await;
    assert_refused(node, "phones", "unit-1", "phones").await;

    cli(&fixture, "admin", "devices create unit-2 --group kiosks").await;
    assert_refused(node, "phones", "unit-2", "phones").await;
    attached(node, "kiosks", "unit-2", "kiosks").await.leave().await;

    // After an assignment, the device may keep its token until it has used the new one.
    cli(&fixture, "admin", "devices update unit-2 --group phones").await;
    attached(node, "kiosks", "unit-2", "kiosks").await.leave().await;
    attached(node, "phones", "unit-2", "phones").await.leave().await;
    assert_refused(node, "kiosks", "unit-2", "kiosks").await;

    // A credential for both groups, or for the exact ID, moves the device by itself.
    attached(node, "both", "unit-1", "phones").await.leave().await;
    attached(node, "unit-1", "unit-1", "lab").await.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn enrolment_token_moves_a_device_only_if_it_was_issued_for_that() {
    let (node, _tokens) = start("public", &[]).await;
    let invite = async |id: &str, group: &str| {
        let request = json!({ "device_id": id, "groups": [group] });
        let issued = rpc(&node, "admin", "RegistryService/InviteDevice", request).await;
        issued["token"].as_str().expect("response should have a token").to_owned()
    };
    let enrol = async |token: &str, id: &str| {
        let request = json!({ "token": token, "device_id": id, "public_key": STANDARD.encode([7; 32]) });
        http(&node.device_addr(), "POST /v1/enrol", "", &request.to_string()).await
    };
    let early = invite("unit-1", "phones").await;
    let _kiosks = [
        attached(&node, "kiosks", "unit-1", "kiosks").await,
        attached(&node, "kiosks", "unit-2", "kiosks").await,
    ];
    for token in [early, invite("unit-*", "phones").await] {
        let response = enrol(&token, "unit-1").await;
        assert!(response.contains(" 401 ") && response.contains("belongs to other groups"), "{response}");
    }
    for (token, id) in [(invite("unit-1", "phones").await, "unit-1"), (invite("u*", "kio*").await, "unit-2")]
    {
        let response = enrol(&token, id).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn contents_of_a_command_need_the_permission_to_send_it() {
    let fixture = start("public", &[]).await;
    let node = &fixture.0;
    let _device = attach(node.devices().await, "d", &["shop"], &[]).await;
    let payload = STANDARD.encode("hunter2");
    let has_secret =
        |text: &str| ["hunter2", &payload, "it broke"].iter().any(|secret| text.contains(secret));
    for (action, is_hidden) in [("echo", true), ("fail", true), ("slow", false)] {
        let request = json!({
            "group": "shop", "device_id": "d", "action": action, "key": action,
            "payload": payload, "content_type": "text/hunter2", "metadata": { "psk": "hunter2" },
        });
        let sent = rpc(node, "admin", "CommandService/SendCommand", request).await;
        let id = sent["command"]["command_id"].as_str().expect("command should have an ID");
        let get =
            async |token| rpc(node, token, "CommandService/GetCommand", json!({ "command_id": id })).await;
        let whole = eventually("the command has ended", async || {
            Some(get("admin").await).filter(|found| found["command"]["end_time"].is_string())
        })
        .await;
        assert!(has_secret(&whole["command"].to_string()) && whole["payload"] == *payload, "{whole}");

        let found = get("reader").await;
        assert_eq!(found["command"]["redacted"] == true, is_hidden, "{found}");
        assert_eq!(found["command"]["state"], whole["command"]["state"]);
        let listed = rpc(node, "reader", "CommandService/ListCommands", json!({ "key": action })).await;
        let printed = cli(&fixture, "reader", &format!("commands get {id}")).await;
        assert_eq!(printed.contains("hidden"), is_hidden, "{printed}");
        for text in [found.to_string(), listed.to_string(), printed] {
            assert_eq!(has_secret(&text), !is_hidden, "{text}");
        }

        let mut watch =
            tonic::Request::new(WatchCommandsRequest { key: action.into(), ..Default::default() });
        watch.metadata_mut().insert("authorization", "Bearer reader".parse().expect("valid metadata"));
        let watch = CommandServiceClient::new(node.api().await).watch_commands(watch).await;
        let first = watch.expect("failed to watch").into_inner().message().await.expect("the watch failed");
        let is_empty = match first.and_then(|first| first.command?.result).expect("no result") {
            CommandResult::Response(reply) => reply.payload.is_empty() && reply.metadata.is_empty(),
            CommandResult::Failure(failure) => failure.message.is_empty(),
        };
        assert_eq!(is_empty, is_hidden, "{action}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn role_for_sekiro_scripts_opens_only_the_sekiro_port() {
    for (role, has_listener, confines, opens_all) in [
        ("scripts", true, "true", false),
        ("scripts", true, "false", true),
        ("sekiro", true, "false", false),
        ("sekiro", false, "true", false),
    ] {
        let spare = Place::new();
        let sekiro = if has_listener { spare.api_addr() } else { String::new() };
        let (node, _tokens) =
            start(role, &[(&table::SEKIRO_ADDR, &sekiro), (&table::SEKIRO_CONFINES_ANYONE, confines)]).await;
        for (headers, refusal) in [(String::new(), "UNAUTHENTICATED"), (bearer("kiosks"), DENIED)] {
            if has_listener {
                assert_eq!(reason(&sekiro, SEKIRO_CALL, &headers).await, ADMITTED);
            }
            let expected = if opens_all { ADMITTED } else { refusal };
            assert_eq!(reason(&node.api_addr(), CALL, &headers).await, expected, "{role} {confines}");
        }
        assert_eq!(connect(&node, "\r\n").await.is_ok(), opens_all, "{role} {confines}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_site_cannot_use_the_token_that_a_proxy_adds() {
    let (node, _tokens) = start("sekiro", &[(&table::ALLOWED_ORIGINS, "https://app.test")]).await;
    for (origin, rest, expected) in [
        ("https://other.test", "content-type: text/plain\r\nsec-fetch-site: cross-site\r\n", DENIED),
        ("https://other.test", "content-type: application/json\r\nsec-fetch-site: same-site\r\n", DENIED),
        ("https://other.test", "content-type: application/X-WWW-Form-Urlencoded\r\n", DENIED),
        ("null", "", DENIED),
        ("https://app.test", "sec-fetch-site: cross-site\r\n", ADMITTED),
        // The node's own page, behind a proxy that changes `Host`.
        ("https://console.test", "sec-fetch-site: same-origin\r\n", ADMITTED),
        ("http://console.test", "content-type: application/json\r\n", ADMITTED),
    ] {
        let headers = format!("{}origin: {origin}\r\n{rest}", bearer("admin"));
        assert_eq!(reason(&node.api_addr(), CALL, &headers).await, expected, "{headers}");
    }

    let proxied = bearer("phones") + FOREIGN;
    let error = connect(&node, &format!("\r\n{proxied}")).await.expect_err("page should be refused");
    assert!(error.to_string().contains("cross-origin"), "{error}");
    assert_eq!(mqtt(&node, &proxied, "tab-1", "").await, 5);

    // A page's own token applies instead of the proxy's.
    let own = format!(", rollcall.bearer.{}\r\n{proxied}", URL_SAFE_NO_PAD.encode("kiosks"));
    let mut page = connect(&node, &own).await.expect("page with a token should connect");
    page.refused(1, &RawProfile::new("tab-2", "phones")).await.expect("the proxy's token should not apply");
    page.attach(2, &RawProfile::new("tab-2", "kiosks")).await.expect("the page's token should apply");
    assert_eq!(mqtt(&node, FOREIGN, "tab-3", "phones").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_site_cannot_call_through_the_sekiro_port() {
    const BROWSER: &str = "user-agent: Mozilla/5.0\r\naccept-language: en\r\n";
    let spare = Place::new();
    let sekiro = spare.api_addr();
    let (_node, _tokens) =
        start("sekiro", &[(&table::SEKIRO_ADDR, &sekiro), (&table::ALLOWED_ORIGINS, "http://app.test")])
            .await;
    for (query, headers, expected) in [
        ("", "sec-fetch-site: cross-site\r\n".to_owned(), DENIED),
        ("", BROWSER.to_owned(), DENIED),
        ("", format!("{BROWSER}referer: http://other.test/http://app.test\r\n"), DENIED),
        ("", format!("{BROWSER}{}", bearer("admin")), DENIED),
        ("&sekiro_token=guess", format!("{BROWSER}{}", bearer("admin")), "UNAUTHENTICATED"),
        ("&sekiro_token=admin", BROWSER.to_owned(), ADMITTED),
        ("", format!("{BROWSER}referer: http://app.test/page\r\n"), ADMITTED),
        ("", format!("{BROWSER}origin: http://app.test\r\n"), ADMITTED),
        ("", format!("{BROWSER}sec-fetch-site: none\r\n"), ADMITTED),
        ("", "user-agent: Mozilla/5.0\r\n".to_owned(), ADMITTED),
        ("", "user-agent: node\r\naccept-language: *\r\n".to_owned(), ADMITTED),
    ] {
        assert_eq!(reason(&sekiro, &format!("{SEKIRO_CALL}{query}"), &headers).await, expected, "{headers}");
    }
    let proxied = bearer("phones") + FOREIGN;
    let page = websocket::connect(&sekiro, "/register?group=phones&clientId=c", &proxied);
    assert!(page.await.is_err_and(|error| error.to_string().contains(" 403 ")));
}

#[tokio::test]
async fn cli_prints_the_webhook_secret_of_a_namespace() {
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    fs::write(&file, SECRET).expect("failed to write the secret");
    let path = file.path().display().to_string();
    for (namespace, secret) in
        [("default", SECRET), ("blue", "whsec_7FetJVlCxU7fyc2bQBiAmu3ZFcEYJJsUByRJ0RWvQ/U=")]
    {
        let flags = ["--webhook-secret", &path, "--webhook-allow", "https://hooks.test"];
        let output = run(&[&["config", "webhook-secret", namespace], &flags[..]].concat()).await;
        assert_eq!(out(&output).trim(), secret, "{}", err(&output));
    }
    assert_eq!(code(&run(&["config", "webhook-secret", "blue"]).await), 2);
}
