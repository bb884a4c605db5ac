//! Tests that the CLI's errors name the cause and the next step.

use std::{process::Stdio, time::Duration};

use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::{sleep, timeout},
};

use super::{
    commands::{ask, code, err, rollcall, run},
    contexts::ask_as,
    support::{
        device::attach,
        node::{Place, TestNode},
        secured::SecuredNode,
    },
};

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn address_of_another_listener_is_reported() {
    let place = Place::new();
    let listeners =
        [(place.device_addr(), "device port"), (place.peer_addr(), "peer"), (place.http_addr(), "metrics")];
    let _node = TestNode::ready_at(place, &[]).await;
    for (address, listener) in listeners {
        for command in [&["invoke", "sign", "echo"][..], &["broadcast", "sign", "echo"], &["devices", "list"]]
        {
            let printed = err(&run(&[command, &["--addr", &address]].concat()).await);
            let first = printed.lines().next().unwrap_or_default();
            assert!(
                first.contains("is not an API port") && first.contains(listener),
                "{command:?}: {printed}"
            );
            assert!(!printed.contains("may have executed"), "{printed}");
        }
        let output = run(&["invoke", "sign", "echo", "--json", "--addr", &address]).await;
        let failure: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(failure["outcome"], "NOT_EXECUTED");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_name_gets_a_suggestion() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    assert_eq!(code(&ask(&node, &["devices", "create", "pad", "--group", "print"]).await), 0);
    for (line, expected) in [
        ("invoke sing echo", "no group `sing`: did you mean `sign`?"),
        ("invoke doors echo", "it has `print`, `sign`"),
        ("invoke print echo", "no device of `print` is connected"),
        ("invoke sign ehco", "no action `ehco`: did you mean `echo`?"),
        ("invoke sign ehco --device phone-1", "did you mean `echo`?"),
        ("invoke sign echo --device phoen-1", "did you mean `phone-1`?"),
        ("invoke sing echo --device phone-1", "not in the group `sing`: did you mean `sign`?"),
        ("broadcast sing echo", "did you mean `sign`?"),
        ("broadcast sign ehco", "did you mean `echo`?"),
        ("commands send sing echo", "did you mean `sign`?"),
        ("devices get phoen-1", "did you mean `phone-1`?"),
        ("devices disable phoen-1", "did you mean `phone-1`?"),
        ("invoke sign fail", "rollcall: DEVICE_ERROR: the device's handler failed: it broke\n"),
    ] {
        let output = ask(&node, &line.split(' ').collect::<Vec<_>>()).await;
        assert!(code(&output) == 1 && err(&output).contains(expected), "{line}: {}", err(&output));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_reveals_only_what_the_caller_may_read() {
    let secured = SecuredNode::ready().await;
    let _held = attach(secured.node.devices().await, "phone-1", &["kiosks"], &[]).await;
    for (token, line, expected) in [
        ("admin", "invoke kioskz echo", "did you mean `kiosks`?"),
        ("shop", "invoke sing echo", "did you mean `sign`?"),
        ("shop", "invoke sign ehco", "did you mean `echo`?"),
        ("shop", "groups list", "you are token:shop"),
        ("wrong", "whoami", "the node rejected the token in ROLLCALL_TOKEN"),
    ] {
        let printed = err(&ask_as(&secured, token, line).await);
        assert!(printed.contains(expected), "{line}: {printed}");
    }
    let printed = err(&ask_as(&secured, "shop", "invoke kioskz echo").await);
    assert!(printed.contains("NO_DEVICE") && !printed.contains("kiosks"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_ca_and_missing_token_are_named() {
    let place = Place::new();
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let in_directory = |line: &str| {
        let mut command = rollcall();
        command.args(line.split_whitespace()).current_dir(directory.path()).kill_on_drop(true);
        command
    };
    let printed = async |line: &str| err(&in_directory(line).output().await.expect("failed to run rollcall"));
    let api = place.api_addr();
    printed(&format!("tls init . --node n1={}", api.trim_end_matches(":7400"))).await;
    std::fs::write(directory.path().join("access.toml"), "roles = []").expect("failed to write the rules");
    let serve = format!(
        "serve --insecure --bootstrap-expect 1 --data-dir data --access access.toml --tls-cert n1.pem \
         --tls-key n1-key.pem --api-addr {api} --device-addr {} --peer-addr {} --http-addr {}",
        place.device_addr(),
        place.peer_addr(),
        place.http_addr()
    );
    let _node =
        in_directory(&serve).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("failed to start");
    let with_ca = async {
        loop {
            match printed(&format!("whoami --addr https://{api} --ca ca.pem")).await {
                refusal if refusal.contains("UNAUTHENTICATED") => return refusal,
                _ => sleep(Duration::from_millis(200)).await,
            }
        }
    };
    let with_ca = timeout(TIMEOUT, with_ca).await.expect("the node should start");
    assert!(with_ca.contains("no credentials were sent: use --token-file"), "{with_ca}");
    for command in ["whoami", "invoke sign echo"] {
        let without_ca = printed(&format!("{command} --addr https://{api}")).await;
        assert!(without_ca.contains("with --ca"), "{without_ca}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn following_calls_reports_a_node_that_fails() {
    let first = TestNode::ready(&[]).await;
    let second = first.joined_by_another().await;
    let name = second.name().to_owned();
    let mut command = rollcall();
    command.args(["calls", "tail", "--follow", "--addr", &first.api_addr()]);
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().expect("spawn");
    second.stop();
    second.ended().await.expect("node should shut down cleanly");
    let mut lines = BufReader::new(child.stderr.take().expect("stderr should be piped")).lines();
    let line = timeout(TIMEOUT, lines.next_line()).await.expect("the failure should be reported");
    let line = line.expect("failed to read stderr").unwrap_or_default();
    assert!(line.contains(&format!("the calls of {name} are missing")), "{line}");
}
