//! Tests saved contexts, the CLI's environment variables, global flags and `can-i`.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Output};

use futures::future::join_all;
use serde_json::Value;

use super::{
    commands::{ask, code, err, out, rollcall},
    support::{device::attach, node::TestNode, secured::SecuredNode},
};

/// Runs `line` with the configuration directory `home`. Leading `ROLLCALL_NAME=VALUE` words set
/// variables.
async fn run_in(home: &Path, line: &str) -> Output {
    let (variables, arguments): (Vec<_>, Vec<_>) =
        line.split(' ').partition(|word| word.starts_with("ROLLCALL_"));
    let mut command = rollcall();
    command.args(arguments).envs(variables.iter().filter_map(|variable| variable.split_once('=')));
    command.env("XDG_CONFIG_HOME", home).current_dir(home).output().await.expect("failed to run rollcall")
}

async fn json_in(home: &Path, line: &str) -> Value {
    let output = run_in(home, &format!("{line} --json")).await;
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {}", err(&output)))
}

/// Runs `line` against `secured` with the token `name`.
pub(super) async fn ask_as(secured: &SecuredNode, name: &str, line: &str) -> Output {
    let mut command = rollcall();
    command.args(line.split(' ')).env("ROLLCALL_ADDR", secured.url()).env("ROLLCALL_TOKEN", name);
    command.output().await.expect("failed to run rollcall")
}

#[tokio::test(flavor = "multi_thread")]
async fn context_supplies_address_token_and_namespace() {
    let secured = SecuredNode::ready().await;
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let (home, url) = (directory.path(), secured.url());
    fs::copy(secured.token_file("admin"), home.join("token")).expect("failed to copy the token");
    let added =
        run_in(home, &format!("context add prod --addr {url} --token-file token -n shop --use")).await;
    assert_eq!(code(&added), 0, "{}", err(&added));
    let saved = fs::metadata(home.join("rollcall/contexts.toml")).expect("the file should exist");
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);
    let shown = json_in(home, "context show").await;
    assert!(Path::new(shown["token_file"].as_str().expect("path")).is_absolute(), "{shown}");

    for (line, name) in [
        ("whoami".to_owned(), "token:admin"),
        ("ROLLCALL_TOKEN=shop whoami".to_owned(), "token:shop"),
        // The context's token goes only to addresses that come from the context.
        (format!("whoami --addr {url}"), "anyone"),
        (format!("ROLLCALL_ADDR={url} whoami"), "anyone"),
        (format!("ROLLCALL_ADDR={url} --context prod whoami"), "token:admin"),
    ] {
        assert_eq!(json_in(home, &line).await["name"], name, "{line}");
    }
    for (line, namespace) in [
        ("usage", "shop"),
        ("ROLLCALL_NAMESPACE=lab usage", "lab"),
        ("ROLLCALL_NAMESPACE=lab -n default usage", "default"),
    ] {
        assert_eq!(json_in(home, line).await["namespace"], namespace, "{line}");
    }
    let bench = run_in(home, &format!("bench trial echo --devices 1 --device-addr {url}")).await;
    assert!(err(&bench).contains("not sent to --device-addr"), "{}", err(&bench));

    assert_eq!(code(&run_in(home, "context remove prod").await), 0);
    assert!(err(&run_in(home, "context show").await).contains("no context is current"));
}

#[tokio::test]
async fn invalid_contexts_are_rejected_and_concurrent_additions_are_kept() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let home = directory.path();
    let lines = (0..6).map(|number| format!("context add c{number} --addr http://127.0.0.1:1"));
    join_all(lines.map(async |line| run_in(home, &line).await)).await;
    for (line, expected) in [
        ("context add c0 --addr http://127.0.0.1:2", "--overwrite"),
        ("context add new --addr ftp://host", "expected a URL"),
        ("context add new --addr http://127.0.0.1:1 --token-file absent", "absent"),
        ("context use c00", "did you mean `c0`?"),
        ("ROLLCALL_CONTEXT=absent devices list", "there is no context `absent`"),
    ] {
        let output = run_in(home, line).await;
        assert!(code(&output) == 2 && err(&output).contains(expected), "{line}: {}", err(&output));
    }
    let listed = json_in(home, "context list").await;
    assert_eq!(listed["contexts"].as_array().map(Vec::len), Some(6), "{listed}");
    assert_eq!(listed["contexts"][0]["addr"][0], "http://127.0.0.1:1");
    let unreachable = run_in(home, "--context c1 nodes list").await;
    assert!(err(&unreachable).contains("from the context `c1`"), "{}", err(&unreachable));
}

#[tokio::test]
async fn node_settings_ignore_the_variables_of_client_commands() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let line = "ROLLCALL_TOKEN=hunter2 ROLLCALL_CONTEXT=prod ROLLCALL_NAMESPACE=shop config print";
    let output = run_in(directory.path(), line).await;
    assert!(code(&output) == 0 && !out(&output).contains("hunter2"), "{}", err(&output));
}

#[tokio::test(flavor = "multi_thread")]
async fn can_i_agrees_with_the_node() {
    let secured = SecuredNode::ready().await;
    for (question, request, is_allowed) in [
        ("invoke sign echo", "invoke sign echo", true),
        ("invoke kiosk-2 echo", "invoke kiosk-2 echo", true),
        ("invoke sign fail", "invoke sign fail", false),
        ("invoke sign echo -n lab", "invoke sign echo -n lab", false),
        ("read sign", "devices list --group sign", true),
        ("read", "devices list", false),
        ("administer sign", "groups policy sign --none", true),
        ("administer -A", "access get", false),
    ] {
        let answer = ask_as(&secured, "shop", &format!("can-i {question}")).await;
        let expected = if is_allowed { (0, "yes\n") } else { (1, "no\n") };
        assert_eq!((code(&answer), out(&answer).as_str()), expected, "{question}: {}", err(&answer));
        let result = err(&ask_as(&secured, "shop", request).await);
        assert_eq!(!result.contains("PERMISSION_DENIED"), is_allowed, "{request}: {result}");
    }
    assert_eq!(code(&ask_as(&secured, "shop", "can-i attach sign --device phone-1").await), 0);
    assert_eq!(code(&ask_as(&secured, "shop", "can-i attach sign --device pad").await), 1);
    assert_eq!(code(&ask_as(&secured, "shop", "can-i read sign echo").await), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_payload_is_validated_and_labelled() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[("a", "1"), ("b", "2")]).await;
    let output = ask(&node, &["--json", "invoke", "sign", "echo", "-l", "a=1,b=2", "--json", "[1]"]).await;
    let reply: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!((&reply["payload"], &reply["content_type"]), (&"[1]".into(), &"application/json".into()));
    let output = ask(&node, &["invoke", "sign", "echo", "--json", "{a: 1}"]).await;
    assert!(code(&output) == 2 && err(&output).contains("not valid JSON"), "{}", err(&output));
}

#[tokio::test(flavor = "multi_thread")]
async fn group_administrator_sees_inherited_rules_and_revokes_only_own_tokens() {
    let secured = SecuredNode::ready().await;
    let json_as = async |name: &str, line: &str| {
        let output = ask_as(&secured, name, &format!("{line} --output json")).await;
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    };
    let own = json_as("shop", "enrol token pad-1 --group sign").await["token_id"].clone();
    let other = json_as("admin", "enrol token pad-2 --group sign --group print").await["token_id"].clone();
    let listed = json_as("shop", "enrol list").await;
    assert!(listed["enrolments"][0]["token_id"] == own && listed["enrolments"][1].is_null(), "{listed}");
    for (token, is_allowed) in [(other, false), (own, true)] {
        let line = format!("enrol revoke --token-name {}", token.as_str().unwrap_or_default());
        assert_eq!(ask_as(&secured, "shop", &line).await.status.success(), is_allowed, "{line}");
    }

    let file = tempfile::NamedTempFile::new().expect("failed to create a temporary file");
    let policy = "[[policies]]\ngroup = '*'\nrules = [{ name = 'frozen', deny = {} }]";
    std::fs::write(&file, policy).expect("failed to write the policy");
    json_as("admin", &format!("groups policy apply {}", file.path().display())).await;
    let shown = out(&ask_as(&secured, "shop", "groups policy sign").await);
    assert!(shown.contains("Inherited") && shown.contains("frozen"), "{shown}");
}
