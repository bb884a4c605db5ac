//! Tests of `rollcall-agent` behind tinyproxy.

use std::{
    fs,
    io::{self, ErrorKind, Write},
    net::{SocketAddr, TcpStream},
};

use bytes::Bytes;
use tempfile::TempDir;
use tokio::{
    net::TcpSocket,
    process::{Child, Command},
};

use crate::{
    node::{Node, until},
    process::{agent, configuration_error, log_until},
};

/// The Basic credentials `me:secret`.
const ENCODED: &str = "bWU6c2VjcmV0";

struct Tinyproxy {
    address: SocketAddr,
    directory: TempDir,
    _process: Child,
}

impl Tinyproxy {
    /// Starts tinyproxy with additional `settings`. Returns `None` if it is not installed.
    async fn start(settings: &str) -> Option<Self> {
        let (_reserved, address) = reserve_port();
        let directory = TempDir::new().expect("failed to create a directory");
        let config = directory.path().join("conf");
        let log = directory.path().join("log");
        let text = format!("Listen 127.0.0.1\nPort {}\nLogFile {log:?}\n{settings}\n", address.port());
        fs::write(&config, text).expect("failed to write the configuration");
        let mut tinyproxy = Command::new("tinyproxy");
        // `.ci/run` keeps optional tools off `PATH`.
        tinyproxy.envs(std::env::var_os("TEST_TOOLS_PATH").map(|path| ("PATH", path)));
        let process = match tinyproxy.arg("-dc").arg(config).kill_on_drop(true).spawn() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // Bypass libtest's capture, so that this appears in the log of a successful run.
                let _ = writeln!(io::stderr(), "NOT RUN: tinyproxy is missing");
                return None;
            }
            spawned => spawned.expect("failed to start tinyproxy"),
        };
        until("waiting for tinyproxy to listen", || TcpStream::connect(address).is_ok()).await;
        Some(Self { address, directory, _process: process })
    }

    fn tunnels(&self) -> usize {
        let log = fs::read_to_string(self.directory.path().join("log")).expect("failed to read the log");
        log.matches(": CONNECT 127.1:").count()
    }
}

/// Returns a port that refuses connections, and that other tests cannot get while the socket lives.
/// A server that sets `SO_REUSEADDR` can still listen on it.
fn reserve_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().expect("failed to create a socket");
    socket.set_reuseaddr(true).expect("failed to set SO_REUSEADDR");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("failed to bind a port");
    let address = socket.local_addr().expect("failed to get the local address");
    (socket, address)
}

/// Returns a URL of `node` that the agent does not recognize as loopback. `127.1` is a host name to
/// the agent, and the C library resolves it to 127.0.0.1 without DNS.
fn remote_url(node: &Node) -> String {
    node.url.replace("127.0.0.1", "127.1")
}

fn device(server: &str, proxy: &str) -> Command {
    let mut command = agent();
    command.args(["--server", server, "--device-id", "pi-1", "--group", "pis", "--action", "echo=echo"]);
    command.env("http_proxy", proxy);
    command
}

fn enrolling<'a>(command: &'a mut Command, directory: &TempDir) -> &'a mut Command {
    let token = directory.path().join("token");
    fs::write(&token, "token").expect("failed to write the token");
    command.arg("--key-dir").arg(directory.path()).arg("--enrol-token-file").arg(token)
}

/// Returns the most verbose log of the agent up to `problem`.
async fn failure(command: &mut Command, problem: &str) -> String {
    let mut child = command.args(["--log-level", "trace"]).spawn().expect("failed to spawn the agent");
    log_until(child.stderr.take().expect("standard error should be piped"), problem).await
}

#[tokio::test]
async fn device_enrols_attaches_and_reconnects_through_proxy() {
    let Some(proxy) = Tinyproxy::start("BasicAuth me secret").await else { return };
    let mut node = Node::start("n1").await;
    let mut command = device(&remote_url(&node), &format!("http://me:s%65cret@{}", proxy.address));
    let _child = enrolling(&mut command, &proxy.directory).spawn().unwrap();
    let (mut connection, _) = node.attach(1).await;
    let payload = Bytes::from(vec![7; 300_000]);
    connection.call(1, "echo", payload.clone()).await;
    assert_eq!(connection.result().await.payload, payload);
    assert_eq!(proxy.tunnels(), 2, "enrolment and attach should each open a tunnel");
    drop(connection);
    let _connection = node.attach(2).await;
    assert_eq!(proxy.tunnels(), 3);
}

#[tokio::test]
async fn slow_proxy_gets_more_time_than_a_server() {
    let Some(proxy) = Tinyproxy::start("").await else { return };
    let mut node = Node::start("n1").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let _child = device(&remote_url(&node), &url).spawn().unwrap();
    let (mut agent, _) = listener.accept().await.unwrap();
    tokio::time::sleep(rollcall_agent::limits::DIAL_TIMEOUT.mul_f64(1.1)).await;
    let mut upstream = tokio::net::TcpStream::connect(proxy.address).await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut agent, &mut upstream).await });
    let (_connection, attach) = node.attach(1).await;
    assert_eq!(attach.device_id, "pi-1");
}

#[tokio::test]
async fn refusals_are_explained_without_credentials() {
    let Some(proxy) = Tinyproxy::start("BasicAuth me other\nConnectPort 443").await else { return };
    let node = Node::start("n1").await;
    let (_reserved, closed) = reserve_port();
    let open = proxy.address;
    for (url, problem) in [
        (format!("http://{open}"), "407 Proxy Authentication Required; add credentials"),
        (format!("http://me:secret@{open}"), "check the user name and password"),
        (format!("http://me:other@{open}"), "403 Forbidden; check that the proxy allows CONNECT"),
        (format!("http://me:secret@{closed}"), &format!("proxy {closed} (http_proxy): Connection refused")),
    ] {
        let attaching = failure(&mut device(&remote_url(&node), &url), problem).await;
        let enrolling =
            failure(enrolling(&mut device(&remote_url(&node), &url), &proxy.directory), problem).await;
        for log in [attaching, enrolling] {
            assert!(!log.contains("secret") && !log.contains(ENCODED), "{log}");
        }
    }
}

#[tokio::test]
async fn invalid_proxy_url_exits_with_2() {
    let node = Node::start("n1").await;
    let message =
        configuration_error(&mut device(&remote_url(&node), "socks5://me:secret@127.0.0.1:1")).await;
    assert!(message.contains("http_proxy names a SOCKS proxy") && !message.contains("secret"), "{message}");
}

#[tokio::test]
async fn loopback_and_no_proxy_servers_are_reached_directly() {
    let mut node = Node::start("n1").await;
    let (_reserved, closed) = reserve_port();
    for (server, proxy, no_proxy) in [
        (node.url.clone(), format!("http://{closed}"), ""),
        (node.url.clone(), format!("socks5://{closed}"), ""),
        (remote_url(&node), format!("http://{closed}"), "example.com, 127.1"),
    ] {
        let mut child = device(&server, &proxy).env("no_proxy", no_proxy).spawn().unwrap();
        let (_connection, attach) = node.attach(1).await;
        assert_eq!(attach.device_id, "pi-1");
        child.kill().await.unwrap();
    }
}
