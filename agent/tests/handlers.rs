//! Tests the `rollcall-agent` binary and its built-in handlers over a real connection.

use std::{path::Path, process::Stdio, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{self as wire, CloseCode, attach_request, attach_response::Frame};
use rollcall_transport::KEY_REVOKED;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    process::{Child, Command},
};
use tonic::{Status, metadata::MetadataValue};

use crate::node::{Connection, Node, until, within};

fn command(node: &Node, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rollcall-agent"));
    command
        .args(["--server", &node.url, "--device-id", "phone-1", "--group", "sign", "--capacity", "4"])
        .args(arguments)
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

fn binary(node: &Node, arguments: &[&str]) -> Child {
    command(node, arguments).spawn().expect("failed to spawn the agent")
}

async fn with_action(handler: &str) -> (Connection, Child, Node) {
    let mut node = Node::start("n1").await;
    let child = binary(&node, &["--action", &format!("do={handler}")]);
    let (connection, _) = node.attach(1).await;
    (connection, child, node)
}

async fn error_of(connection: &mut Connection) -> String {
    connection.result().await.error.expect("result should contain an error").message
}

fn terminate(child: &Child) {
    let pid = child.id().and_then(|id| i32::try_from(id).ok()).and_then(rustix::process::Pid::from_raw);
    rustix::process::kill_process(pid.expect("agent should be running"), rustix::process::Signal::TERM)
        .expect("failed to send SIGTERM");
}

#[tokio::test]
async fn exec_pipes_payload_to_stdin_and_replies_with_stdout() {
    let (mut connection, _child, _node) = with_action("exec:tr a-z 'A-Z'").await;
    let payload: Bytes = b"hello ".repeat(80_000).into();
    connection.call(1, "do", payload.clone()).await;
    assert_eq!(connection.result().await.payload, payload.to_ascii_uppercase());
}

#[tokio::test]
async fn exec_passes_call_details_in_environment() {
    let (mut connection, _child, _node) =
        with_action(r#"exec:sh -c 'echo "$ROLLCALL_ACTION $ROLLCALL_REQUEST_ID $ROLLCALL_METADATA_USER $ROLLCALL_CALLER"'"#)
            .await;
    let metadata = [("user".to_owned(), "k7".to_owned())].into();
    let (action, request_id) = ("do".into(), "r9".into());
    let caller = "token:shop".into();
    let call = wire::Call { epoch: 1, action, request_id, metadata, caller, ..wire::Call::default() };
    connection.call_with(1, 1, Bytes::new(), call).await;
    assert_eq!(&connection.result().await.payload[..], b"do r9 k7 token:shop\n");
}

#[tokio::test]
async fn exec_failure_reports_tail_of_stderr() {
    let (mut connection, _child, _node) =
        with_action("exec:sh -c 'seq 1 5000 >&2; echo the end >&2; exit 3'").await;
    connection.call(1, "do", Bytes::from_static(b"not read")).await;
    let message = error_of(&mut connection).await;
    assert!(message.starts_with("sh: exit status: 3: ") && message.ends_with("the end"), "{message}");
    assert!(message.len() <= 4_096 && message.len() > 3_000);
}

#[tokio::test]
async fn exec_reply_includes_output_that_a_filter_writes_after_the_exit() {
    let (mut connection, _child, _node) =
        with_action("exec:bash -c 'exec > >(sleep 0.2; cat); echo battery 80'").await;
    connection.call(1, "do", Bytes::new()).await;
    assert_eq!(&connection.result().await.payload[..], b"battery 80\n");
}

#[tokio::test]
async fn exec_waits_for_a_slow_filter_and_fails_if_the_output_does_not_end() {
    let filter = r#"exec:bash -c 'exec > >(while read line; do sleep 0.5; echo $line; done); seq $(cat)'"#;
    let (mut connection, _child, _node) = with_action(filter).await;
    connection.call(1, "do", Bytes::from_static(b"6")).await;
    assert_eq!(&connection.result().await.payload[..], b"1\n2\n3\n4\n5\n6\n");
    let remaining = Duration::from_secs(4).try_into().ok();
    let call = wire::Call { epoch: 1, action: "do".into(), remaining, ..wire::Call::default() };
    connection.call_with(1, 2, Bytes::from_static(b"12"), call).await;
    assert!(error_of(&mut connection).await.contains("succeeded, but its output has not ended"));
}

#[tokio::test]
async fn handler_that_cannot_start_is_marked() {
    let closed =
        TcpListener::bind("127.0.0.1:0").await.and_then(|it| it.local_addr()).expect("failed to bind");
    let mut node = Node::start("n1").await;
    let web = format!("web=http://{closed}/");
    let _child =
        binary(&node, &["--action", &web, "--action", "gone=exec:/missing", "--action", "ran=exec:false"]);
    let (mut connection, _) = node.attach(1).await;
    for (tag, (action, not_started)) in (1..).zip([("web", true), ("gone", true), ("ran", false)]) {
        connection.call(tag, action, Bytes::new()).await;
        assert_eq!(
            connection.result().await.error.map(|error| error.not_started),
            Some(not_started),
            "{action}"
        );
    }
}

#[tokio::test]
async fn command_with_a_shell_operator_fails_only_its_own_action() {
    let mut node = Node::start("n1").await;
    let _child = binary(&node, &["--action", "do=exec:echo 1 > relay", "--action", "ping=echo"]);
    let (mut connection, _) = node.attach(1).await;
    connection.call(1, "do", Bytes::new()).await;
    assert!(error_of(&mut connection).await.contains("`>` needs a shell, so write sh -c"));
}

#[tokio::test]
async fn http_response_rejects_a_call_only_with_the_header() {
    for (response, code, rejected) in [
        ("HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n", "", false),
        (
            "HTTP/1.1 400 Bad Request\r\nRollcall-Rejected: BAD_SIZE\r\ncontent-length: 0\r\n\r\n",
            "BAD_SIZE",
            true,
        ),
        ("HTTP/1.1 500 Oops\r\nrollcall-error: JAMMED\r\ncontent-length: 0\r\n\r\n", "JAMMED", false),
    ] {
        let (url, _served) = answer_once(response).await;
        let (mut connection, _child, _node) = with_action(&url).await;
        connection.call(1, "do", Bytes::from_static(b"hello")).await;
        let error = connection.result().await.error.expect("the call should fail");
        assert_eq!((error.code.as_str(), error.rejected), (code, rejected));
    }
}

#[tokio::test]
async fn missing_program_is_device_error() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let program = directory.path().join("program");
    std::fs::copy("/bin/true", &program).expect("failed to copy /bin/true");
    let (mut connection, _child, _node) = with_action(&format!("exec:{}", program.display())).await;
    std::fs::remove_file(&program).expect("failed to remove the program");
    connection.call(1, "do", Bytes::new()).await;
    assert!(error_of(&mut connection).await.contains("program: cannot start: "));
}

#[tokio::test]
async fn background_process_keeps_running_after_the_reply() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let file = |name: &str| directory.path().join(name).display().to_string();
    let (go, done) = (file("go"), file("done"));
    // The background process writes after the reply is sent. It would get SIGPIPE if the agent had
    // closed its pipes by then.
    let started = format!("until [ -e {go} ]; do sleep 0.01; done; echo late; echo late >&2; : >{done}");
    let (mut connection, _child, _node) =
        with_action(&format!("exec:sh -c '({started}) & echo started'")).await;
    connection.call(1, "do", Bytes::new()).await;
    assert_eq!(&connection.result().await.payload[..], b"started\n");
    std::fs::write(&go, "").expect("failed to create the trigger file");
    until("waiting for the background process to finish writing", || Path::new(&done).exists()).await;
}

#[tokio::test]
async fn reply_waits_for_a_silent_filter_but_not_for_the_pipeline_of_a_daemon() {
    let reply = async |filter: &str| {
        let script = format!("( (sleep 9; echo late) | cat) & {filter}; echo b; echo a");
        let (mut connection, _child, _node) = with_action(&format!("exec:bash -c '{script}'")).await;
        connection.call(1, "do", Bytes::new()).await;
        connection.result().await.payload
    };
    let named = "f=$(mktemp -u); mkfifo $f; (sleep 3; sort) <$f & exec >$f; rm $f";
    let replies = tokio::join!(reply("exec > >(sleep 3; sort)"), reply(named));
    assert_eq!([replies.0, replies.1], ["a\nb\n"; 2]);
}

#[tokio::test]
async fn cancel_kills_process_and_its_children() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let pids = directory.path().join("pids");
    let script = format!("exec:sh -c 'sleep 1000 & echo $$ $! > {}; wait'", pids.display());
    let (mut connection, _child, _node) = with_action(&script).await;
    connection.call(1, "do", Bytes::new()).await;
    let read = || std::fs::read_to_string(&pids).unwrap_or_default();
    until("waiting for the program to start", || read().split_whitespace().count() == 2).await;
    connection.send(1, Frame::Cancel(wire::Cancel { tag: 1, ..Default::default() })).await;
    assert!(connection.cancelled().await.executed);
    for pid in read().split_whitespace() {
        until("waiting for the process to exit", || !is_alive(pid)).await;
    }
}

#[tokio::test]
async fn cancelled_process_can_clean_up_after_sigterm() {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let state = directory.path().join("state");
    let script = r#"trap "sleep 0.2; echo undoing; echo undone >$0; exit" TERM; echo begun >$0; while :; do sleep 0.1; done"#;
    let (connection, _child, _node) =
        with_action(&format!("exec:sh -c '{script}' {}", state.display())).await;
    connection.call(1, "do", Bytes::new()).await;
    let read = || std::fs::read_to_string(&state).unwrap_or_default();
    until("waiting for the program to start", || read() == "begun\n").await;
    connection.send(1, Frame::Cancel(wire::Cancel { tag: 1, ..Default::default() })).await;
    until("waiting for the program to clean up", || read() == "undone\n").await;
}

/// Returns whether the process is running. A zombie does not count as running.
fn is_alive(pid: &str) -> bool {
    let status = std::fs::read_to_string(Path::new("/proc").join(pid).join("stat")).unwrap_or_default();
    !status.is_empty() && !status.contains(") Z ")
}

/// Starts an HTTP server that responds to one request with `answer`. Returns its URL and a task
/// that yields the request.
async fn answer_once(answer: &'static str) -> (String, tokio::task::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
    let url = format!("http://{}/sign", listener.local_addr().expect("failed to get the local address"));
    let served = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("failed to accept a connection");
        let mut request = Vec::new();
        while !request.ends_with(b"hello") {
            assert!(
                socket.read_buf(&mut request).await.expect("failed to read the request") > 0,
                "connection closed before the request was complete"
            );
        }
        socket.write_all(answer.as_bytes()).await.expect("failed to write the response");
        String::from_utf8_lossy(&request).into_owned()
    });
    (url, served)
}

#[tokio::test]
async fn http_posts_payload_and_replies_with_body() {
    let (url, served) =
        answer_once("HTTP/1.1 200 OK\r\ncontent-type: text/x-signature\r\ncontent-length: 4\r\n\r\nsign")
            .await;
    let (mut connection, _child, _node) = with_action(&url).await;
    let call = wire::Call {
        epoch: 1,
        action: "do".into(),
        content_type: "text/plain".into(),
        caller: "device:default/zoë ".into(),
        metadata: [("x-rollcall-caller".to_owned(), "token:admin".to_owned())].into(),
        ..wire::Call::default()
    };
    connection.call_with(1, 1, Bytes::from_static(b"hello"), call).await;
    let result = connection.result().await;
    assert_eq!((&result.payload[..], result.content_type.as_str()), (&b"sign"[..], "text/x-signature"));
    let request =
        within("waiting for the HTTP request", served).await.expect("HTTP server task should not panic");
    assert!(request.starts_with("POST /sign HTTP/1.1\r\n"), "{request}");
    let callers: Vec<_> =
        request.lines().filter_map(|line| line.strip_prefix("x-rollcall-caller: ")).collect();
    assert_eq!(callers, ["device:default/zo%C3%AB%20"]);
    assert!(
        request.contains("content-type: text/plain\r\n") && request.contains("x-rollcall-action: do\r\n")
    );
}

/// Starts an HTTP server that echoes the head of the first request on each connection, and closes
/// the connection when a second request arrives. Returns its URL.
async fn answer_once_a_connection() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
    let url = format!("http://{}/", listener.local_addr().expect("failed to get the local address"));
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n")
                    && socket.read_buf(&mut head).await.is_ok_and(|read| read > 0)
                {}
                let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", head.len());
                let _ = socket.write_all(&[answer.as_bytes(), &head].concat()).await;
                // Close the connection as soon as the client reuses it.
                let _ = socket.read_u8().await;
            });
        }
    });
    url
}

#[tokio::test]
async fn http_calls_succeed_when_server_closes_reused_connections() {
    let (mut connection, _child, _node) = with_action(&answer_once_a_connection().await).await;
    for tag in 1..=3 {
        let metadata = [("user".to_owned(), "k7".to_owned())].into();
        let call = wire::Call { epoch: 1, action: "do".into(), metadata, ..wire::Call::default() };
        connection.call_with(1, tag, Bytes::new(), call).await;
        let result = connection.result().await;
        let head = String::from_utf8_lossy(&result.payload);
        assert!(
            head.contains("content-length: 0\r\n") && head.contains("x-rollcall-metadata-user: k7\r\n"),
            "{result:?}"
        );
    }
}

#[tokio::test]
async fn non_2xx_status_is_device_error() {
    let (url, _served) =
        answer_once("HTTP/1.1 503 Service Unavailable\r\ncontent-length: 4\r\n\r\nbusy").await;
    let (mut connection, _child, _node) = with_action(&url).await;
    connection.call(1, "do", Bytes::from_static(b"hello")).await;
    assert_eq!(
        error_of(&mut connection).await,
        format!("{}: 503 Service Unavailable: busy", url.trim_end_matches("/sign"))
    );
}

#[tokio::test]
async fn unreachable_http_server_is_device_error() {
    let (mut connection, _child, _node) = with_action("http://me:secret@127.0.0.1:1/secret?key=secret").await;
    connection.call(1, "do", Bytes::new()).await;
    let message = error_of(&mut connection).await;
    assert!(message.starts_with("http://127.0.0.1:1: ") && message.contains("refused"), "{message}");
    assert!(!message.contains("secret"), "{message}");
}

#[tokio::test]
async fn missing_program_fails_only_its_own_action_until_it_is_installed() {
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("late");
    let mut node = Node::start("n1").await;
    let late = format!("late=exec:{}", program.display());
    let mut child = binary(&node, &["--action", &late, "--action", "do=echo"]);
    let log = crate::process::log_until(child.stderr.as_mut().unwrap(), "cannot be found").await;
    assert!(log.contains("calls of this action fail"), "{log}");
    let (mut connection, _) = node.attach(1).await;
    connection.call(1, "do", Bytes::from_static(b"hello")).await;
    assert_eq!(&connection.result().await.payload[..], b"hello");
    connection.call(2, "late", Bytes::new()).await;
    assert!(error_of(&mut connection).await.contains("late: cannot start"));

    std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
    connection.call(3, "late", Bytes::from_static(b"printf installed")).await;
    assert_eq!(&connection.result().await.payload[..], b"installed");
}

#[tokio::test]
async fn sigterm_detaches_and_exits_with_0() {
    let (mut connection, mut child, _node) = with_action("echo").await;
    connection.call(1, "do", Bytes::from_static(b"hello")).await;
    assert_eq!(&connection.result().await.payload[..], b"hello");
    terminate(&child);
    connection.expect_stop().await;
    let status =
        within("waiting for the agent to exit", child.wait()).await.expect("failed to wait for the agent");
    assert_eq!(status.code(), Some(0));
}

#[tokio::test]
async fn permanent_refusal_sets_exit_code_and_logs_reason() {
    for (code, exit) in [(CloseCode::Invalid, 3), (CloseCode::Version, 4), (CloseCode::ProtocolError, 6)] {
        let mut node = Node::start("n1").await;
        let child = binary(&node, &["--action", "do=echo"]);
        let mut connection = node.welcome().await;
        connection.expect_attach(1).await;
        let refused = wire::AttachRefused {
            code: code.into(),
            message: "because".into(),
            ..wire::AttachRefused::default()
        };
        connection.send(1, Frame::AttachRefused(refused)).await;
        while connection.try_next().await.is_some() {}
        drop(connection);
        let output = within("waiting for the agent to exit", child.wait_with_output())
            .await
            .expect("failed to collect the agent's output");
        let lines = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(exit), "{lines}");
        assert!(lines.contains("because"), "{lines}");
    }
}

#[tokio::test]
async fn auth_failure_stops_agent_only_if_key_is_revoked() {
    let mut node = Node::start("n1").await;
    node.refuse(Status::unauthenticated("not now"));
    let child = binary(&node, &["--action", "do=echo"]);
    let (connection, _) = node.attach(1).await;
    let mut revoked = Status::unauthenticated("never again");
    revoked.metadata_mut().insert(KEY_REVOKED, MetadataValue::from_static("true"));
    node.refuse(revoked);
    drop(connection);
    let output = within("waiting for the agent to exit", child.wait_with_output())
        .await
        .expect("failed to collect the agent's output");
    let lines = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(5), "{lines}");
    assert!(lines.contains("ERROR") && lines.contains("not now") && lines.contains("revoked"), "{lines}");
}

#[tokio::test]
async fn unwritable_log_does_not_block_calls_or_shutdown() {
    let full = std::fs::File::options().write(true).open("/dev/full").expect("failed to open /dev/full");
    for (what, stderr) in
        [("full", Stdio::from(full)), ("closed", Stdio::piped()), ("never read", Stdio::piped())]
    {
        let mut node = Node::start("n1").await;
        let mut child = command(&node, &["--action", "do=echo", "--log-level", "trace"]);
        let mut child = child.stderr(stderr).spawn().expect("failed to spawn the agent");
        if what == "closed" {
            drop(child.stderr.take());
        }
        let (mut connection, _) = node.attach(1).await;
        // Produce more log output than fits in a pipe buffer.
        for tag in 1..=200 {
            connection.call(tag, "do", Bytes::from_static(b"hello")).await;
            assert_eq!(&connection.result().await.payload[..], b"hello", "{what}");
        }
        terminate(&child);
        connection.expect_stop().await;
        // The agent must exit even though its stderr is never read.
        assert_eq!(
            within("waiting for the agent to exit", child.wait())
                .await
                .expect("failed to wait for the agent")
                .code(),
            Some(0),
            "{what}"
        );
    }
}

/// Returns the PID and name of each child of `parent`, including zombies.
fn children_of(parent: u32) -> Vec<(u32, String)> {
    let stats = std::fs::read_dir("/proc").expect("failed to read /proc").flatten();
    let child = |text: String| {
        // The format is `PID (NAME) STATE PPID ...`.
        let (id, rest) = text.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let is_child = rest.split(' ').nth(1) == Some(&parent.to_string());
        is_child.then_some((id.parse().ok()?, name.to_owned()))
    };
    stats.filter_map(|entry| child(std::fs::read_to_string(entry.path().join("stat")).ok()?)).collect()
}

#[tokio::test]
async fn agent_reaps_zombies_as_pid_1() {
    let mut unshared = Command::new("unshare");
    unshared.args(["--fork", "--pid", "--kill-child", "--"]).kill_on_drop(true);
    let probe =
        Command::new("unshare").args(["--fork", "--pid", "true"]).stderr(Stdio::null()).status().await;
    if !probe.is_ok_and(|status| status.success()) {
        // Bypass libtest's capture, so that this appears in the log of a successful run.
        let _ =
            std::io::Write::write_all(&mut std::io::stderr(), b"NOT RUN: cannot create a PID namespace\n");
        return;
    }
    let mut node = Node::start("n1").await;
    let agent = command(&node, &["--action", "do=exec:sh -c 'sleep 0.1 &'"]);
    let unshare = unshared
        .arg(agent.as_std().get_program())
        .args(agent.as_std().get_args())
        .spawn()
        .expect("failed to spawn unshare");
    let (mut connection, _) = node.attach(1).await;
    connection.call(1, "do", Bytes::new()).await;
    connection.result().await;
    let (first, _) = children_of(unshare.id().expect("unshare should be running"))[0];
    until("waiting for the orphan to be reaped", || {
        children_of(first).iter().all(|(_, name)| name == "rollcall-agent")
    })
    .await;
}

#[tokio::test]
async fn invalid_arguments_print_error_and_exit_with_2() {
    let run = async |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_rollcall-agent")).args(arguments).output();
        let output = tokio::time::timeout(Duration::from_secs(10), output)
            .await
            .expect("timed out waiting for the agent to exit")
            .expect("failed to run the agent");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, text) =
        run(&["--server", "http://h:1", "--device-id", "d", "--group", "g", "--action", "do=nothing"]).await;
    assert!(code == Some(2) && text.contains("unknown handler \"nothing\""), "{text}");
    let (code, text) =
        run(&["--server", "http://h:1", "--device-id", "d", "--group", "g", "--action", "do=exec:/no/such"])
            .await;
    assert!(code == Some(2) && text.contains("\"/no/such\" cannot be found"), "{text}");
    let (code, text) =
        run(&["--server", "h", "--device-id", "d", "--group", "g", "--action", "do=echo"]).await;
    assert!(code == Some(2) && text.contains("server \"h\" is not of the form"), "{text}");
    for (server, action, quoted) in [
        ("http://me:secret@h:1", "do=echo", "http://***@h:1"),
        ("http://h:1", "do=https://h/?key=secret", "do=https://h/?***"),
        ("http://h:1", "do=exec:curl -H 'secret", "do=exec:curl ***"),
    ] {
        let (code, text) =
            run(&["--server", server, "--device-id", "d", "--group", "g", "--action", action]).await;
        assert!(code == Some(2) && text.contains(quoted) && !text.contains("secret"), "{text}");
    }
    let (code, text) = run(&["--nonsense"]).await;
    assert!(code == Some(2) && text.contains("--nonsense"), "{text}");
}

#[tokio::test]
async fn health_call_succeeds_at_full_capacity() {
    let (mut connection, _child, _node) = with_action("exec:sleep 20").await;
    for tag in 1..=4 {
        connection.call(tag, "do", Bytes::new()).await;
    }
    connection.call(5, "do", Bytes::new()).await;
    assert_eq!(connection.refused().await.reason(), wire::RefusedReason::Busy);
    connection.call(6, "rollcall.health", Bytes::new()).await;
    let result = connection.result().await;
    assert_eq!((result.tag, result.error), (6, None));
}

#[tokio::test]
async fn blocked_handlers_stall_health_call_but_not_heartbeat() {
    let (mut connection, _child, _node) = with_action("block").await;
    connection.call(1, "do", Bytes::from_static(b"1000")).await;
    connection.call(2, "rollcall.health", Bytes::new()).await;
    connection.send(0, Frame::Ping(wire::Ping { number: 7 })).await;
    match connection.next().await {
        (0, attach_request::Frame::Pong(pong)) => assert_eq!(pong.number, 7),
        other => panic!("expected Pong, got {other:?}"),
    }
    let (first, second) = (connection.result().await, connection.result().await);
    assert_eq!(
        (first.tag, second.tag),
        (1, 2),
        "both calls should finish in order once the handler unblocks"
    );
}

#[tokio::test]
async fn call_port_refuses_other_requests_and_reports_an_offline_device() {
    let node = Node::start("n1").await;
    let free = TcpListener::bind("127.0.0.1:0").await.and_then(|listener| listener.local_addr());
    let address = free.expect("failed to find a free port");
    // The mock node never confirms the attach.
    let _child = binary(&node, &["--call-port", &address.port().to_string()]);
    for (request, header, status, message) in [
        ("POST /v1/groups/g/actions/a?timeout=50ms", "", "503", "not attached"),
        ("POST /v1/groups/g/actions/a?timeout=5", "", "400", "timeout: "),
        ("POST /v1/groups/g/actions/a", "origin: https://shop.test\r\n", "403", "web pages"),
        ("GET /v1/groups/g/actions/a", "", "400", "expected POST"),
        ("POST /rollcall.device.v1.DeviceService/Attach", "", "400", "expected POST"),
    ] {
        let connect = async {
            loop {
                match tokio::net::TcpStream::connect(address).await {
                    Ok(socket) => break socket,
                    Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        };
        let mut socket = within("connecting to the call port", connect).await;
        let request = format!("{request} HTTP/1.1\r\nhost: localhost\r\n{header}\r\n");
        socket.write_all(request.as_bytes()).await.expect("failed to send the request");
        let mut response = String::new();
        socket.read_to_string(&mut response).await.expect("failed to read the response");
        for part in [&format!("HTTP/1.1 {status} "), "rollcall-outcome: NOT_EXECUTED", message] {
            assert!(response.contains(part), "{request}{response}");
        }
    }
}
