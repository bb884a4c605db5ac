//! Tests the arguments, output and exit codes of the CLI by running the real binary against an
//! in-process node.

use std::{
    process::{Output, Stdio},
    time::Duration,
};

use clap::{CommandFactory, Parser};
use rollcall_cli::cli::{Cli, EXAMPLES};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    time::timeout,
};

use super::support::{device::attach, node::TestNode};

/// Returns a command for `program` that is independent of the user's variables and contexts.
pub(super) fn isolated(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ROLLCALL_")) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    command
}

pub(super) fn rollcall() -> Command {
    isolated(env!("CARGO_BIN_EXE_rollcall"))
}

pub(super) async fn run(arguments: &[&str]) -> Output {
    rollcall().args(arguments).output().await.expect("failed to run rollcall")
}

pub(super) async fn ask(node: &TestNode, arguments: &[&str]) -> Output {
    let addr = format!("http://{}", node.api_addr());
    rollcall().args(arguments).env("ROLLCALL_ADDR", addr).output().await.expect("failed to run rollcall")
}

pub(super) fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub(super) fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

pub(super) fn code(output: &Output) -> i32 {
    output.status.code().expect("process should not be killed by a signal")
}

#[test]
fn cli_definition_is_valid() {
    Cli::command().debug_assert();
}

/// An upgrade may replace only the binary or the image, which the previous unit or chart then runs.
#[test]
fn command_lines_of_release_0_3_0_are_accepted() {
    for line in [
        // The systemd unit.
        "rollcall prestop --config /etc/rollcall/rollcall.toml --give-up-after 2m",
        // The Helm chart.
        "rollcall prestop --config /etc/rollcall/rollcall.toml --give-up-after 600s --linger 5s",
        "rollcall cluster shrink --check --to 3 --pods rollcall --addr https://rollcall:7400",
        // The manual.
        "rollcall cluster shrink --to 3 --dry-run --if-reachable",
        "rollcall events sign",
        "rollcall calls tail sign",
    ] {
        Cli::try_parse_from(line.split_whitespace()).expect(line);
    }
}

#[test]
fn shared_flags_have_the_same_short_form_everywhere() {
    fn check(command: &clap::Command) {
        for (long, short) in [("namespace", 'n'), ("label", 'l'), ("output", 'o')] {
            for arg in command.get_arguments().filter(|arg| arg.get_long() == Some(long)) {
                assert_eq!(arg.get_short(), Some(short), "--{long} of `{}`", command.get_name());
            }
        }
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
}

/// Returns the full names of the leaf subcommands of `command`.
fn leaves(command: &clap::Command, path: &str) -> Vec<String> {
    let below: Vec<_> = command.get_subcommands().filter(|below| below.get_name() != "help").collect();
    if below.is_empty() {
        return vec![path.to_owned()];
    }
    below.into_iter().flat_map(|below| leaves(below, &format!("{path} {}", below.get_name()))).collect()
}

#[tokio::test]
async fn empty_variables_and_trailing_newlines_are_ignored() {
    let node = TestNode::ready(&[]).await;
    let addr = format!("http://{}\n", node.api_addr());
    let mut status = rollcall();
    status.args(["cluster", "status"]).env("ROLLCALL_ADDR", addr);
    for name in ["ROLLCALL_CA", "ROLLCALL_CERT", "ROLLCALL_KEY", "ROLLCALL_TOKEN_FILE"] {
        status.env(name, "");
    }
    let empty = status.output().await.expect("failed to run rollcall");
    assert_eq!(code(&empty), 0, "{}", err(&empty));
    let missing = status.env("ROLLCALL_CA", "no-such.pem\n").output().await.expect("failed to run rollcall");
    assert!(err(&missing).contains("cannot read no-such.pem: "), "{}", err(&missing));
}

#[tokio::test]
async fn every_command_shows_examples_in_its_help() {
    for command in leaves(&Cli::command(), "rollcall") {
        let is_for_command = |line: &&&str| format!("{line} ").contains(&format!("{command} "));
        assert!(EXAMPLES.iter().find(is_for_command).is_some(), "`{command}` has no example");
    }
    let help = out(&run(&["devices", "disconnect", "--help"]).await);
    assert!(help.contains("Examples:\n  rollcall devices disconnect demo-3"), "{help}");
}

#[tokio::test]
async fn help_shows_details_exit_codes_and_grouped_options() {
    let help = out(&run(&["drain", "--help"]).await);
    for expected in ["To preserve the quorum", "Exit codes:\n  0    success"] {
        assert!(help.contains(expected), "{expected:?} is missing in {help}");
    }
    let (own, rest) = help.split_once("\nAccess:\n").expect("help should have an Access section");
    let (access, _) = rest.split_once("\nExamples:\n").expect("Examples should follow the Access section");
    assert!(own.contains("--output") && access.contains("--token-file"), "{help}");
    assert!(!access.contains("--output"), "{help}");
    let folded = out(&run(&["serve", "--help"]).await);
    assert!(folded.lines().all(|line| line.len() <= 100), "{folded}");
}

#[test]
fn invalid_command_lines_are_rejected_by_parser() {
    for line in [
        "rollcall",
        "rollcall serve --nmae n1",
        "rollcall devices update phone-1",
        "rollcall devices update phone-1 --group print --own-groups",
        "rollcall devices policy --registration closed",
        "rollcall groups policy",
        "rollcall groups policy sign --none --max-timeout 1m",
        "rollcall invoke sign",
        "rollcall invoke sign echo --timeout soon",
        "rollcall invoke sign echo --label site",
        "rollcall devices get",
        "rollcall devices delete",
        "rollcall devices delete --dry-run",
        "rollcall devices delete --all --group sign",
        "rollcall devices disable --group sign --etag 5f1c000000000000",
        "rollcall devices list --health fine",
        "rollcall cluster shrink --to 4",
        "rollcall drain",
        "rollcall health --live --ready",
        "rollcall prestop --linger soon",
        "rollcall nodes list --output yaml",
        "rollcall snapshot restore registry.backup --data-dir D",
        "rollcall cluster recover --data-dir D",
        "rollcall bench sign",
        "rollcall bench sign echo --rate -1",
        "rollcall bench sign echo --expect p99",
        "rollcall bench sign echo --service-time 5ms",
        "rollcall bench sign echo --devices 5 --network-loss-percent 5",
        "rollcall bench sign echo --file load.toml",
        "rollcall bench sign echo hello --payload-size 4KiB",
        "rollcall bench --replay calls.json --rate 5 --speed 2",
        "rollcall bench --replay calls.json --namespace shop",
    ] {
        assert!(Cli::try_parse_from(line.split_whitespace()).is_err(), "{line}");
    }
}

#[tokio::test]
async fn invalid_argument_or_setting_exits_with_2() {
    let output = run(&["serve", "--nmae", "n1"]).await;
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains("--nmae"), "{}", err(&output));
    let output = run(&["serve", "--api-addr", "nowhere"]).await;
    assert_eq!(code(&output), 2);
    assert!(err(&output).starts_with("rollcall: api_addr = `nowhere` from --api-addr: "), "{}", err(&output));
    let output = rollcall()
        .args(["config", "print"])
        .env("ROLLCALL_NMAE", "n1")
        .output()
        .await
        .expect("failed to run rollcall");
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains("did you mean `ROLLCALL_NAME`?"), "{}", err(&output));
}

#[tokio::test]
async fn config_check_reports_all_errors() {
    let directory = tempfile::TempDir::new().expect("failed to create a temporary directory");
    let path = directory.path().join("rollcall.toml");
    let file = path.display().to_string();
    let wrong =
        "drain_grase = '1s'\nvoters = 4\nmax_timeout = 'soon'\ndefault_timeout = '10m'\ninsecure = true";
    std::fs::write(&path, wrong).expect("failed to write the configuration file");
    let output = run(&["config", "check", "--config", &file]).await;
    let printed = out(&output);
    assert_eq!((code(&output), printed.lines().count()), (2, 3), "{printed}");
    for finding in ["did you mean `drain_grace`?", "voters = `4`", "max_timeout = `soon`"] {
        assert!(printed.contains(finding), "{finding}: {printed}");
    }

    let absent =
        "tls_cert = '/absent/cert'\ntls_key = '/absent/key'\naccess = '/absent/rules'\ninsecure = true";
    std::fs::write(&path, absent).expect("failed to write the configuration file");
    let output = run(&["config", "check", "--config", &file, "--output", "json"]).await;
    let printed: Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!((code(&output), printed["findings"].as_array().map(Vec::len)), (2, Some(2)), "{printed}");
    let output = run(&["config", "check", "--config", &file, "--without-files"]).await;
    assert_eq!((code(&output), out(&output).as_str()), (0, "Nothing is wrong.\n"));
}

#[tokio::test]
async fn config_check_validates_policy_file_without_cluster() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let file = directory.path().join("policies");
    let rule = |rule: &str| format!(r#"{{"policies": [{{"group": "sign", "rules": [{rule}]}}]}}"#);
    for (text, exit_code, expected) in [
        (rule(r#"{"name": "fair", "limit": {"per_second": 5}}"#), 0, "Nothing is wrong"),
        (rule(r#"{"name": "typo", "limit": {"per_secnd": 5}}"#), 2, "per_secnd"),
        (rule(r#"{"name": "empty"}"#), 2, "policies[0].rules[0]"),
        (rule(r#"{"name": "c", "copy": {"group": "a*"}}"#), 2, "is a pattern"),
        (r#"{"policies": [{"group": ""}]}"#.to_owned(), 2, "group is empty"),
        (r#"{"policies": [{"group": "a,b"}]}"#.to_owned(), 0, "warning: "),
        (
            r#"{"policies": [{"group": "a"}, {"group": "a", "namespace": "default"}]}"#.to_owned(),
            2,
            "more than once",
        ),
    ] {
        std::fs::write(&file, &text).expect("failed to write the policy file");
        let mut check = rollcall();
        check.args(["config", "check", "--without-files", "--insecure"]).env("POLICIES_FILE", &file);
        let output = check.output().await.expect("failed to run rollcall");
        assert_eq!(code(&output), exit_code, "{text}: {}", out(&output));
        assert!(out(&output).contains(expected), "{text}: {}", out(&output));
    }
    let mut unset = rollcall();
    unset.args(["config", "check", "--without-files", "--insecure"]).env("POLICIES_FILE", "");
    assert_eq!(
        code(&unset.output().await.expect("failed to run rollcall")),
        0,
        "empty POLICIES_FILE should be treated as unset"
    );
}

#[tokio::test]
async fn bash_completions_have_valid_syntax() {
    let script = run(&["completions", "bash"]).await;
    let directory = tempfile::TempDir::new().expect("failed to create a temporary directory");
    let path = directory.path().join("rollcall.bash");
    std::fs::write(&path, &script.stdout).expect("failed to write the completion script");
    let read = Command::new("bash").arg("-n").arg(&path).output().await.expect("failed to run bash");
    assert!(read.status.success() && out(&script).contains("rollcall__"), "{}", err(&read));
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_flag_reprints_the_list() {
    let node = TestNode::ready(&[]).await;
    let addr = format!("http://{}", node.api_addr());
    let mut command = rollcall();
    command.args(["nodes", "list", "--watch=200ms", "--addr", &addr]).stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().expect("failed to start rollcall");
    let mut lines = BufReader::new(child.stdout.take().expect("stdout should be piped")).lines();
    let mut tables = 0;
    while tables < 2 {
        let line =
            timeout(Duration::from_secs(10), lines.next_line()).await.expect("timed out waiting for output");
        tables += usize::from(
            line.expect("failed to read stdout").expect("command should keep running").starts_with("NAME"),
        );
    }
}

#[tokio::test]
async fn unreachable_nodes_exit_with_3() {
    let free = || {
        std::net::TcpListener::bind("127.0.0.1:0")
            .expect("failed to bind a port")
            .local_addr()
            .expect("failed to get the local address")
    };
    let (one, other) = (free(), free());
    let output = run(&["nodes", "list", "--addr", &format!("http://{one},http://{other}")]).await;
    assert_eq!(code(&output), 3);
    let printed = err(&output);
    assert!(printed.contains(&one.to_string()) && printed.contains(&other.to_string()), "{printed}");
    assert!(printed.contains("hint: --addr"), "{printed}");
}

#[tokio::test]
async fn frozen_node_is_not_reported_as_a_wrong_address() {
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").expect("failed to bind a port");
    let address = frozen.local_addr().expect("failed to get the local address");
    let output = run(&["nodes", "list", "--addr", &address.to_string()]).await;
    assert_eq!(code(&output), 3);
    assert!(err(&output).contains("hint: the port accepts connections, but does not respond"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invoke_prints_only_the_payload_on_stdout() {
    let node = TestNode::ready(&[]).await;
    let held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let output = ask(&node, &["invoke", "sign", "echo", "hello"]).await;
    assert_eq!((code(&output), out(&output).as_str()), (0, "hello"), "{}", err(&output));
    let summary = err(&output);
    assert!(summary.starts_with(&format!("phone-1 on {} in ", node.name())), "{summary}");

    let output = ask(&node, &["invoke", "sign", "echo", "hello", "--output", "json"]).await;
    let answer: Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!(answer["payload"], "hello");
    assert_eq!(answer["epoch"], held.epoch);
    assert!(answer["timings"]["total_s"].is_number(), "{answer:#}");
}

#[tokio::test(flavor = "multi_thread")]
async fn invoke_reads_payload_from_stdin_or_binary_file() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let addr = format!("http://{}", node.api_addr());
    let mut child = rollcall()
        .args(["invoke", "sign", "echo", "-", "--addr", &addr])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("failed to start rollcall");
    child
        .stdin
        .take()
        .expect("stdin should be piped")
        .write_all(b"from stdin")
        .await
        .expect("failed to write to stdin");
    let output = child.wait_with_output().await.expect("failed to wait for rollcall");
    assert_eq!(out(&output), "from stdin");

    let directory = tempfile::TempDir::new().expect("failed to create a temporary directory");
    let path = directory.path().join("payload");
    std::fs::write(&path, [0xff, 0x00]).expect("failed to write the payload file");
    let file = format!("@{}", path.display());
    let output = ask(&node, &["invoke", "sign", "echo", &file, "--output", "json"]).await;
    let answer: Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!(answer["payload_base64"], "/wA=");
    assert_eq!(code(&ask(&node, &["invoke", "sign", "echo", "@/nowhere"]).await), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_call_exits_with_1_and_prints_reason_and_hint() {
    let node = TestNode::ready(&[]).await;
    let output = ask(&node, &["invoke", "sign", "echo"]).await;
    assert_eq!((code(&output), out(&output).as_str()), (1, ""));
    let printed = err(&output);
    assert!(printed.starts_with("rollcall: FAILED_PRECONDITION NO_DEVICE (NOT_EXECUTED): "), "{printed}");
    assert!(printed.contains("hint: the namespace `default` has no devices"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_call_is_printed_as_json_object() {
    let node = TestNode::ready(&[]).await;
    let output = ask(&node, &["invoke", "sign", "echo", "-o", "json"]).await;
    let failure: Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!((code(&output), &failure["outcome"]), (1, &"NOT_EXECUTED".into()), "{failure}");
    assert_eq!((&failure["reason"], &failure["code"]), (&"NO_DEVICE".into(), &"FAILED_PRECONDITION".into()));

    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let output = ask(&node, &["invoke", "sign", "hang", "-o", "json", "--timeout", "2s"]).await;
    let failure: Value = serde_json::from_str(&out(&output)).expect("JSON");
    assert_eq!((code(&output), &failure["outcome"]), (1, &"UNKNOWN".into()), "{failure}");

    let absent = ask(&node, &["invoke", "sign", "echo", "@/nowhere", "-o", "json"]).await;
    let failure: Value = serde_json::from_str(&out(&absent)).expect("JSON");
    assert_eq!((code(&absent), &failure["outcome"]), (2, &"NOT_EXECUTED".into()), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_or_full_output_does_not_change_exit_code() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let addr = format!("http://{}", node.api_addr());
    let full =
        || std::fs::OpenOptions::new().write(true).open("/dev/full").expect("failed to open /dev/full");
    let mut child = rollcall()
        .args(["invoke", "sign", "echo", "hello", "--addr", &addr])
        .stdout(Stdio::piped())
        .stderr(full())
        .spawn()
        .expect("failed to start rollcall");
    // Close the pipe, as `| head -0` would.
    drop(child.stdout.take());
    assert!(child.wait().await.expect("failed to wait for rollcall").success());
    let refused = rollcall()
        .args(["invoke", "sign", "echo", "@/nowhere"])
        .stderr(full())
        .status()
        .await
        .expect("failed to run rollcall");
    assert_eq!(refused.code(), Some(2), "exit code should report the error even if stderr is full");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_printed_as_tables_or_json() {
    let node = TestNode::ready(&[]).await;
    let name = node.name().to_owned();
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[("site", "hz1")]).await;
    let listed = out(&ask(&node, &["devices", "list"]).await);
    let mut lines = listed.lines();
    assert!(lines.next().expect("table should have a header").starts_with("DEVICE   NODE"), "{listed}");
    let row: Vec<_> = lines.next().expect("table should have a row").split_whitespace().collect();
    assert_eq!(
        (row[0], row[1], row[4], row[6], row[7]),
        ("phone-1", name.as_str(), "sign", "site=hz1", "connected")
    );

    for (arguments, pointer, expected) in [
        (["devices", "list"], "/devices/0/device_id", "phone-1"),
        (["nodes", "list"], "/nodes/0/role", "leader"),
        (["cluster", "status"], "/leader", name.as_str()),
    ] {
        let output = ask(&node, &[&arguments[..], &["--output", "json"]].concat()).await;
        let answer: Value = serde_json::from_str(&out(&output)).expect("JSON");
        assert_eq!(answer.pointer(pointer).expect(pointer), expected);
    }
    let explained = out(&ask(&node, &["route", "explain", "phone-1", "--from", &name]).await);
    assert!(explained.starts_with(&format!("reachable from {name}\n")), "{explained}");
    let output = ask(&node, &["route", "explain", "phone-1", "--from", "n9"]).await;
    assert_eq!(code(&output), 2);
    assert!(err(&output).contains(&format!("node n9 not found; known nodes: {name}")), "{}", err(&output));
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_registers_disables_and_deletes_device() {
    let node = TestNode::ready(&[]).await;
    let created = ask(&node, &["devices", "create", "pad", "--group", "sign", "--output", "json"]).await;
    let created: Value = serde_json::from_str(&out(&created)).expect("JSON");
    assert_eq!((&created["registered"], &created["assigned"]["groups"][0]), (&true.into(), &"sign".into()));
    let again = ask(&node, &["devices", "create", "pad"]).await;
    assert_eq!(code(&again), 1);
    assert!(err(&again).contains("ALREADY_EXISTS DEVICE_EXISTS"), "{}", err(&again));

    let etag = created["etag"].as_str().expect("device should have an etag");
    assert_eq!(code(&ask(&node, &["devices", "disable", "pad", "--etag", etag]).await), 0);
    let late = ask(&node, &["devices", "enable", "pad", "--etag", etag]).await;
    assert!(err(&late).contains("ABORTED ETAG_MISMATCH"), "{}", err(&late));
    let shown = out(&ask(&node, &["devices", "get", "pad"]).await);
    assert!(shown.contains("disabled") && shown.contains("registered by an administrator"), "{shown}");
    assert!(err(&ask(&node, &["devices", "delete", "pad"]).await).contains("DEVICE_DISABLED"));
    assert_eq!(code(&ask(&node, &["devices", "enable", "pad"]).await), 0);
    assert_eq!(code(&ask(&node, &["devices", "delete", "pad"]).await), 0);
    assert!(err(&ask(&node, &["devices", "delete", "pad"]).await).contains("NOT_FOUND"));

    let policy = ["devices", "policy", "--registration", "known", "--output", "json"];
    let policy: Value = serde_json::from_str(&out(&ask(&node, &policy).await)).expect("JSON");
    assert_eq!((&policy["registration"], &policy["record_ttl_seconds"]), (&"known".into(), &86_400.0.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_sets_and_shows_group_policy() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let listed = out(&ask(&node, &["groups", "list"]).await);
    assert!(listed.lines().nth(1).expect("table should have a row").starts_with("sign   1"), "{listed}");
    let nothing = out(&ask(&node, &["groups", "policy", "sign"]).await);
    assert!(nothing.contains("max timeout      -"), "{nothing}");

    let set_timeout = ["groups", "policy", "sign", "--max-timeout", "1500ms", "--output", "json"];
    let printed: Value = serde_json::from_str(&out(&ask(&node, &set_timeout).await)).expect("JSON");
    assert_eq!(
        (&printed["max_timeout_seconds"], &printed["default_timeout_seconds"]),
        (&1.5.into(), &Value::Null)
    );
    let policies = out(&ask(&node, &["groups", "policies"]).await);
    assert!(policies.contains("sign   -                1s 500ms"), "{policies}");
    let odd = ask(&node, &["groups", "policy", "sign", "--max-timeout", "25h"]).await;
    assert_eq!(code(&odd), 1);
    assert!(err(&odd).contains("policy.max_timeout: must be 1 ms to 24 h"), "{}", err(&odd));

    assert_eq!(code(&ask(&node, &["groups", "policy", "sign", "--none"]).await), 0);
    let policies = out(&ask(&node, &["groups", "policies", "--output", "json"]).await);
    assert_eq!(serde_json::from_str::<Value>(&policies).expect("JSON")["policies"], Value::Array(Vec::new()));
}
