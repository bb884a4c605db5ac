//! Tests of `rollcall-agent --config`.

use std::fs;

use tempfile::TempDir;
use tokio::process::Command;

use crate::{
    node::Node,
    process::{agent, configuration_error},
};

/// Writes `agent.toml` to a new directory, and returns a command that reads it.
fn configured(contents: impl AsRef<[u8]>) -> (Command, TempDir) {
    let directory = TempDir::new().expect("failed to create a directory");
    let path = directory.path().join("agent.toml");
    fs::write(&path, contents).expect("failed to write the file");
    let mut command = agent();
    command.arg("--config").arg(path);
    (command, directory)
}

fn example(node: &Node) -> String {
    format!(
        r#"server = ["{}"]
device-id = "pi-{{hostname}}"
group = ["doors", '\a,b']
capacity = 4
compression = false

[label]
site = "Zürich"
"example.com/floor" = 3

[action]
upper = "exec:/usr/bin/tr a-z A-Z"
"#,
        node.url
    )
}

#[tokio::test]
async fn file_configures_device_in_encodings_of_windows() {
    let mut node = Node::start("n1").await;
    let windows = format!("\u{feff}{}", example(&node).trim_end().replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for contents in [example(&node).into_bytes(), windows.into_bytes(), utf16] {
        let (mut command, _directory) = configured(contents);
        let mut child = command.spawn().unwrap();
        let (mut connection, attach) = node.attach(1).await;
        assert_eq!(attach.device_id, format!("pi-{}", rustix::system::uname().nodename().to_str().unwrap()));
        let profile = attach.profile.unwrap();
        assert_eq!((profile.groups, profile.capacity), (vec!["doors".into(), "a,b".into()], 4));
        assert_eq!((&*profile.labels["site"], &*profile.labels["example.com/floor"]), ("Zürich", "3"));
        connection.call(1, "upper", "hello".into()).await;
        assert_eq!(connection.result().await.payload, "HELLO");
        child.kill().await.unwrap();
    }
}

#[tokio::test]
async fn flags_override_variables_which_override_the_file() {
    let mut node = Node::start("n1").await;
    let (_, directory) = configured(example(&node));
    let _child = agent()
        .env("ROLLCALL_AGENT_CONFIG", directory.path().join("agent.toml"))
        .envs([("ROLLCALL_AGENT_DEVICE_ID", "variable"), ("ROLLCALL_AGENT_GROUP", "gates")])
        .env("ROLLCALL_AGENT_CAPACITY", "")
        .args(["--device-id", "flag"])
        .spawn()
        .unwrap();
    let (_connection, attach) = node.attach(1).await;
    let profile = attach.profile.unwrap();
    assert_eq!((&*attach.device_id, profile.groups, profile.capacity), ("flag", vec!["gates".into()], 4));
}

#[tokio::test]
async fn relative_paths_start_at_the_directory_of_the_file() {
    let mut node = Node::start("n1").await;
    let (mut command, directory) =
        configured(format!("key_dir = 'key'\nenrol_token_file = 'enrol.token'\n{}", example(&node)));
    fs::write(directory.path().join("enrol.token"), "secret").unwrap();
    let _child = command.spawn().unwrap();
    node.attach(1).await;
    assert!(directory.path().join("key/device-key.pem").exists());
}

#[tokio::test]
async fn packaged_example_is_valid() {
    let mut node = Node::start("n1").await;
    let (mut command, directory) = configured(include_str!("../deploy/agent.toml"));
    fs::write(directory.path().join("enrol.token"), "secret").unwrap();
    command.args(["--server", &node.url, "--device-id", "pi-1", "--key-dir"]).arg(directory.path());
    let _child = command.spawn().unwrap();
    let (_connection, attach) = node.attach(1).await;
    assert_eq!(attach.profile.unwrap().groups, ["pis"]);
}

#[tokio::test]
async fn invalid_file_is_explained_and_exits_with_2() {
    for (contents, problem) in [
        ("groups = ['a']", "unknown key `groups`; did you mean `group`?"),
        ("enrol_token = 'secret'", "did you mean `enrol_token_file`?"),
        ("config = 'other.toml'", "unknown key `config`"),
        ("https_proxy = 'http://me:secret@p:1'", "set the environment variable"),
        ("key_dir = 'a'\nkey-dir = 'b'", "are the same option"),
        ("\ntoken_file = secret", "line 2: "),
        ("group = “a”", "use straight quotes"),
        ("capacity = -1", "`capacity`: invalid value \"-1\""),
        ("capacity = [1, 2]", "found array"),
        ("log_format = 'xml'", "expected text or json"),
        ("capacity = 0", "`capacity`: invalid value"),
        ("heartbeat = '18446744073709551615s 1000ms'", "`heartbeat`: invalid value"),
        ("key_dir = '~/key'", "is not expanded"),
        ("ca = ''", "`ca`: the value is empty"),
        ("device_id = 'pi-{serail}'", "has a placeholder other than"),
        (
            "group = 'doors, gates'",
            "`group`: invalid value \"doors, gates\": `doors, gates` has several names",
        ),
        ("[action]\nrun = 'exec:'", "the command is empty"),
        ("[action]\nrun = 'https://me:secret@h/?key=secret'", "unknown handler"),
        ("[label]\nsite = 'a'\nheartbeat = '5m'", "`heartbeat` is an option"),
        ("[label]\nexample.com = 'a'", "contains dots"),
        ("token_file = 'a'\nkey_dir = 'b'", "cannot be used with"),
        ("", "--server"),
    ] {
        let (mut command, _directory) = configured(contents);
        let message = configuration_error(&mut command).await;
        assert!(message.contains("agent.toml") && message.contains(problem), "{contents}: {message}");
        assert!(!message.contains("secret"), "{message}");
    }
    let message = configuration_error(agent().args(["--config", "/no/such.toml"])).await;
    assert!(message.contains("/no/such.toml: No such file"), "{message}");
}

#[tokio::test]
async fn mistyped_name_in_a_flag_exits_with_2() {
    let node = Node::start("n1").await;
    for (flags, problem) in [
        (&["--group=doors,gates"][..], "several names"),
        (&["--group=doors*"], "is a pattern"),
        (&["--namespace="], "is empty"),
        (&["--device-id=pi-{serail}"], "has a placeholder other than"),
        (&["--device-id=pi-1 "], "white space"),
        (&["--label=site=a,floor=3"], "several names"),
        (&["--label=site =a"], "white space"),
        (&["--action=echo\u{200b}=echo"], "invisible character"),
        (&["--action=a=echo", "--action=a=block"], "the action `a` is given twice"),
    ] {
        let (mut command, _directory) = configured(example(&node));
        let message = configuration_error(command.args(flags)).await;
        assert!(message.contains(problem), "{flags:?}: {message}");
    }
}

#[tokio::test]
async fn unit_restarts_the_agent_until_a_late_file_has_appeared() {
    let mut node = Node::start("n1").await;
    let (mut command, directory) = configured(format!("token_file = 'late.token'\n{}", example(&node)));
    assert!(configuration_error(&mut command).await.contains("late.token"));
    let unit = include_str!("../deploy/rollcall-agent.service");
    let final_codes = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).unwrap();
    assert!(!final_codes.split(' ').any(|code| code == "2"), "{final_codes}");
    assert!(!unit.contains("\nCondition"), "systemd does not evaluate a failed condition again");

    fs::write(directory.path().join("late.token"), "secret").unwrap();
    let _child = command.spawn().unwrap();
    node.attach(1).await;
}

#[tokio::test]
async fn invalid_log_level_exits_with_2() {
    let node = Node::start("n1").await;
    let (mut command, _directory) = configured(format!("log_level = 'loud'\n{}", example(&node)));
    let message = configuration_error(&mut command).await;
    assert!(message.contains("invalid log level"), "{message}");
}

#[tokio::test]
async fn help_does_not_need_a_valid_file() {
    let output = agent().env("ROLLCALL_AGENT_CONFIG", "/no/such.toml").arg("--help").output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}
