//! Tests tunnels to the `tcp:` actions of `rollcall-agent`, with `rollcall forward`, the Rust
//! client, OpenSSH and curl.

use std::{
    fs,
    io::ErrorKind,
    net::SocketAddr,
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::Path,
    process::Stdio,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    AgentProcess, Cli, Cluster, HEAL_TIMEOUT, Process, RawDevice, RawProfile, SPREAD_TIMEOUT, Scratch,
    StreamingDevice, binaries, call, cluster::secured_cluster::noted, not_run, pattern, tool, wait_until,
};
use rollcall_proto::client::Client;
use rollcall_transport::TunnelSocket;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest},
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    time::{sleep, timeout},
};

use super::{
    stream_access::deny,
    streamed_replies::{CLUSTER, accept_request, start_agent},
};

pub(super) async fn listen() -> anyhow::Result<TcpListener> {
    Ok(TcpListener::bind("127.0.0.1:0").await?)
}

pub(super) async fn accept(listener: &TcpListener) -> anyhow::Result<TcpStream> {
    Ok(timeout(HEAL_TIMEOUT, listener.accept()).await.context("no connection arrived")??.0)
}

/// Echoes one connection until its input ends.
async fn echo(listener: &TcpListener) -> anyhow::Result<()> {
    let (mut source, mut sink) = accept(listener).await?.into_split();
    tokio::io::copy(&mut source, &mut sink).await?;
    Ok(())
}

pub(super) async fn read_to_end(socket: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    timeout(HEAL_TIMEOUT, socket.read_to_end(&mut bytes)).await??;
    Ok(bytes)
}

pub(super) fn api_urls(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.api_url()).collect()
}

/// A server, a device whose action `port` leads to it, and `rollcall forward` for that action.
struct Forwarded {
    server: TcpListener,
    local: SocketAddr,
    _agent: AgentProcess,
    _forward: Process,
}

impl Forwarded {
    /// Starts the device `name` in the group `name`. `forward` gets the addresses in `nodes`.
    async fn start(cluster: &Cluster, name: &str, nodes: &[String]) -> anyhow::Result<Self> {
        let server = listen().await?;
        let agent = start_agent(cluster, name, &[&format!("port=tcp:{}", server.local_addr()?)]).await?;
        let arguments = ["forward", name, "port", "--listen", "0", "--addr", &nodes.join(",")];
        let forward = Cli::new().await?.start(&format!("forward-{name}"), &arguments, cluster.scratch())?;
        let local: SocketAddr = wait_until("`forward` is listening", HEAL_TIMEOUT, async || {
            let output = forward.output();
            let line = output.strip_prefix("Listening on ").and_then(|rest| rest.strip_suffix('\n'));
            Ok(line.with_context(|| forward.log_tail())?.parse()?)
        })
        .await?;
        ensure!(local.ip().is_loopback(), "`forward` listens on {local}");
        Ok(Self { server, local, _agent: agent, _forward: forward })
    }

    /// Opens a tunnel, and returns the client's and the server's socket once a byte has passed.
    async fn connect(&self) -> anyhow::Result<(TcpStream, TcpStream)> {
        let mut client = TcpStream::connect(self.local).await?;
        let mut server = accept(&self.server).await?;
        server.write_u8(1).await?;
        timeout(HEAL_TIMEOUT, client.read_u8()).await??;
        Ok((client, server))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_direction_closes_separately_and_the_tunnel_is_audited() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let forwarded = Forwarded::start(&cluster, "halves", &api_urls(&cluster)[..1]).await?;
    let (client, server) = forwarded.connect().await?;
    let (other_client, other_server) = forwarded.connect().await?;
    for (mut first, mut second) in [(client, server), (other_server, other_client)] {
        first.write_all(b"question").await?;
        first.shutdown().await?;
        assert_eq!(read_to_end(&mut second).await?, b"question");
        second.write_all(b"reply").await?;
        drop(second);
        assert_eq!(read_to_end(&mut first).await?, b"reply");
    }
    let entry = ["tunnel opened", "who=\"anyone\"", "from=127.0.0.1", "action=\"port\"", "device=\"halves\""];
    noted(&cluster.nodes[0], &entry).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_tunnel_resets_both_connections() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let forwarded = Forwarded::start(&cluster, "reset", &api_urls(&cluster)).await?;
    let end = async |mut socket: TcpStream| read_to_end(&mut socket).await.map_err(|error| error.kind());
    let reset = Err(ErrorKind::ConnectionReset);

    let (client, server) = forwarded.connect().await?;
    server.set_zero_linger()?;
    drop(server);
    assert_eq!(end(client).await, reset, "the server's reset should reach the client");

    let (client, server) = forwarded.connect().await?;
    client.set_zero_linger()?;
    drop(client);
    assert_eq!(end(server).await, reset, "the client's reset should reach the server");

    let (client, server) = forwarded.connect().await?;
    deny(&cluster.nodes[0], "reset").await?;
    assert_eq!([end(client).await, end(server).await], [reset.clone(), reset]);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_before_a_reset_are_delivered() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let forwarded = Forwarded::start(&cluster, "last-bytes", &api_urls(&cluster)).await?;
    // The reset races with the bytes inside the tunnel.
    for _ in 0..5 {
        let (client, server) = forwarded.connect().await?;
        let (other_client, other_server) = forwarded.connect().await?;
        for (mut sender, mut receiver) in [(client, server), (other_server, other_client)] {
            sender.set_nodelay(true)?;
            sender.set_zero_linger()?;
            sender.write_all(b"goodbye").await?;
            drop(sender);
            let mut bytes = Vec::new();
            let end = timeout(HEAL_TIMEOUT, receiver.read_to_end(&mut bytes)).await?;
            assert_eq!(bytes, b"goodbye");
            assert_eq!(end.map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
        }
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_before_a_reset_wait_for_a_slow_receiver() -> anyhow::Result<()> {
    // More than an unread socket accepts, and less than the tunnel buffers.
    const BYTES: usize = 300_000;
    let cluster = CLUSTER.acquire().await?;
    let forwarded = Forwarded::start(&cluster, "slow-receiver", &api_urls(&cluster)).await?;
    let (client, server) = forwarded.connect().await?;
    let (other_client, other_server) = forwarded.connect().await?;
    for (sender, mut receiver) in [(client, server), (other_server, other_client)] {
        let mut sender = TunnelSocket::new(sender, HEAL_TIMEOUT)?;
        sender.split().1.write_all(&pattern(BYTES)).await?;
        drop(sender);
        sleep(Duration::from_secs(1)).await;
        let mut bytes = Vec::new();
        let end = timeout(HEAL_TIMEOUT, receiver.read_to_end(&mut bytes)).await?;
        assert_eq!(
            (bytes.len(), end.map_err(|error| error.kind())),
            (BYTES, Err(ErrorKind::ConnectionReset))
        );
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn last_bytes_reach_a_client_that_writes_before_it_reads() -> anyhow::Result<()> {
    // More than an unread socket accepts, and less than the tunnel buffers.
    const BYTES: usize = 1_000_000;
    let cluster = CLUSTER.acquire().await?;
    let forwarded = Forwarded::start(&cluster, "late-reader", &api_urls(&cluster)).await?;
    for is_reset in [false, true] {
        let (mut client, server) = forwarded.connect().await?;
        let mut server = TunnelSocket::new(server, HEAL_TIMEOUT)?;
        let mut sink = server.split().1;
        sink.write_all(&pattern(BYTES)).await?;
        TunnelSocket::flush(&sink).await;
        if !is_reset {
            TunnelSocket::finish(sink).await?;
        }
        drop(server);
        timeout(HEAL_TIMEOUT, client.write_all(&vec![0; 30 * BYTES])).await??;
        let mut bytes = vec![0; BYTES];
        timeout(HEAL_TIMEOUT, client.read_exact(&mut bytes)).await??;
        ensure!(bytes == pattern(BYTES), "the bytes differ");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_stdio_tunnel_fails_when_it_is_hung_up_or_its_server_is_gone() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let server = listen().await?;
    let _agent = start_agent(&cluster, "idle", &[&format!("port=tcp:{}", server.local_addr()?)]).await?;
    let half_closed = async || {
        let mut command = Command::from(Cli::new().await?.command());
        command.args(["forward", "idle", "port", "--stdio", "--addr", &cluster.nodes[0].api_url()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let mut socket = accept(&server).await?;
        socket.shutdown().await?;
        let mut stdout = child.stdout.take().context("stdout is not piped")?;
        assert_eq!(timeout(HEAL_TIMEOUT, stdout.read(&mut [0])).await??, 0);
        anyhow::Ok((child.stdin.take(), child, socket))
    };

    // A closed socket eventually responds to a keepalive probe with such a reset.
    let (_stdin, child, socket) = half_closed().await?;
    socket.set_zero_linger()?;
    drop(socket);
    let output =
        timeout(2 * HEAL_TIMEOUT, child.wait_with_output()).await.context("`forward` still runs")??;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1) && message.contains("the server has closed"), "{output:?}");

    // With a handler here, the child does not inherit an ignored SIGHUP from `nohup`.
    let _hangup = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())?;
    let (_stdin, child, _socket) = half_closed().await?;
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    kill_process(pid.context("`forward` has no process ID")?, Signal::HUP)?;
    let output = timeout(HEAL_TIMEOUT, child.wait_with_output()).await??;
    ensure!(output.status.code() == Some(130) && output.stderr.is_empty(), "{output:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn forward_to_an_ordinary_action_runs_nothing() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let mut device = StreamingDevice::attach("ordinary", "ordinary", &[node.device_url()]).await?;
    let output = node.cli(&["forward", "ordinary", "feed", "--stdio"]).await?;
    ensure!(output.code == Some(1) && output.stderr.contains("ACTION_UNKNOWN"), "{output:?}");

    // The first handler that starts must be the one of this call.
    let pending = node.start_call(call("ordinary", "feed"))?;
    device.next_feed().await?.send("first");
    assert_eq!(pending.await??.payload, "first");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn forward_to_an_agent_without_streams_runs_nothing() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    // This device never replies, so a call that reached it would time out.
    let _device =
        RawDevice::attached(&cluster.nodes[0].device_url(), &RawProfile::new("older", "older")).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes[..2] {
        let output = node.cli(&["forward", "older", "echo", "--stdio", "--timeout", "10s"]).await?;
        ensure!(output.stderr.contains("(NOT_EXECUTED): the device does not support streams"), "{output:?}");
    }
    cluster.finish().await
}

/// Waits until the device has reset its connection to the server, without reading from it.
async fn is_reset(server: &TcpStream) -> anyhow::Result<()> {
    timeout(HEAL_TIMEOUT, server.ready(Interest::ERROR)).await.context("the tunnel is still open")??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_resets_during_a_stalled_upload_ends_its_tunnel() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let forwarded = Forwarded::start(&cluster, "stalled-upload", &api_urls(&cluster)).await?;
    let (mut client, server) = forwarded.connect().await?;
    let block = pattern(1 << 20);
    while timeout(Duration::from_secs(1), client.write_all(&block)).await.is_ok_and(|it| it.is_ok()) {}
    client.set_zero_linger()?;
    drop(client);
    is_reset(&server).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stdio_tunnel_passes_on_the_end_and_closes_when_its_output_is_unread() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let server = listen().await?;
    let _agent = start_agent(&cluster, "stdio", &[&format!("port=tcp:{}", server.local_addr()?)]).await?;
    let forward = async || -> anyhow::Result<Command> {
        let mut command = Command::from(Cli::new().await?.command());
        command.args(["forward", "stdio", "port", "--stdio", "--addr", &cluster.nodes[0].api_url()]);
        command.kill_on_drop(true);
        Ok(command)
    };

    // As with `| head`, while stdin stays open.
    let mut child = forward().await?.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (socket, _stdin) = (accept(&server).await?, child.stdin.take());
    drop(child.stdout.take());
    is_reset(&socket).await?;
    assert_eq!(timeout(HEAL_TIMEOUT, child.wait()).await??.code(), Some(0));

    // As with inetd, stdin and stdout are one socket.
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    let mut child =
        forward().await?.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).spawn()?;
    ours.set_nonblocking(true)?;
    let (mut ours, mut socket) = (tokio::net::UnixStream::from_std(ours)?, accept(&server).await?);
    socket.shutdown().await?;
    assert_eq!(timeout(HEAL_TIMEOUT, ours.read(&mut [0])).await??, 0);
    ours.write_all(b"still open").await?;
    ours.shutdown().await?;
    assert_eq!(read_to_end(&mut socket).await?, b"still open");
    assert_eq!(timeout(HEAL_TIMEOUT, child.wait()).await??.code(), Some(0));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn echo_is_intact_when_the_holder_is_killed() -> anyhow::Result<()> {
    // Well above the windows of both directions, so that both are in progress at the kill.
    const BYTES: usize = 20_000_000;
    let cluster = Cluster::start(3).await?;
    let server = listen().await?;
    let _agent = start_agent(&cluster, "box", &[&format!("port=tcp:{}", server.local_addr()?)]).await?;
    let client = Client::builder(api_urls(&cluster)).build()?;
    let (mut reader, mut writer) = client.tunnel(call("box", "port")).await?;
    let holder = cluster.node(&reader.head().node)?;
    let write = async {
        writer.write(pattern(BYTES)).await?;
        Ok(writer.finish().await?)
    };
    let read = async {
        let mut echoed = Vec::new();
        while let Some(piece) = timeout(2 * HEAL_TIMEOUT, reader.next_piece()).await?? {
            echoed.extend_from_slice(&piece);
            if echoed.len() > BYTES / 10 && holder.is_running() {
                holder.kill9()?;
            }
        }
        Ok(echoed)
    };
    let (echoed, (), ()) = tokio::try_join!(read, write, echo(&server))?;
    ensure!(echoed == pattern(BYTES), "the {} echoed bytes differ", echoed.len());
    cluster.finish().await
}

/// A slow transfer of random bytes.
#[derive(Default)]
struct Transfer {
    received: AtomicUsize,
    is_ending: AtomicBool,
}

impl Transfer {
    /// Writes to `sink` until `is_ending` is set, and checks that `source` yields the same bytes.
    async fn run(
        &self,
        mut sink: impl AsyncWrite + Unpin,
        mut source: impl AsyncRead + Unpin,
    ) -> anyhow::Result<()> {
        let write = async move {
            let mut sent = Vec::new();
            while !self.is_ending.load(SeqCst) {
                let piece: [u8; 1024] = rand::random();
                sink.write_all(&piece).await?;
                sent.extend(piece);
                sleep(Duration::from_millis(10)).await;
            }
            drop(sink);
            anyhow::Ok(sent)
        };
        let read = async {
            let mut received = Vec::new();
            while timeout(2 * HEAL_TIMEOUT, source.read_buf(&mut received)).await?? > 0 {
                self.received.store(received.len(), SeqCst);
            }
            Ok(received)
        };
        let (sent, received) = tokio::try_join!(Box::pin(write), read)?;
        ensure!(sent == received, "sent {} bytes, and received {} that differ", sent.len(), received.len());
        Ok(())
    }

    async fn makes_progress(&self) -> anyhow::Result<()> {
        let before = self.received.load(SeqCst);
        wait_until("more bytes have arrived", HEAL_TIMEOUT, async || {
            ensure!(self.received.load(SeqCst) > before, "{before} bytes");
            Ok(())
        })
        .await
    }
}

/// Configures an OpenSSH server in `directory`, and returns the command that serves one connection
/// on its standard input and output. The file `key` is both the host key and the user's key.
///
/// As root, `sshd` needs an account and a directory that only its installation creates. It then runs
/// in a mount namespace that has these, and the account `tester`. Returns `None` if that is not
/// permitted.
async fn sshd_command(sshd: &Path, directory: &Path) -> anyhow::Result<Option<Command>> {
    const SET_UP: &str =
        "mount --bind passwd /etc/passwd && mount -t tmpfs tmpfs /run && mkdir -m 755 /run/sshd";
    let mut keygen = Command::new(tool("ssh-keygen").context("ssh-keygen is missing")?);
    keygen.args(["-q", "-t", "ed25519", "-N", "", "-f", "key"]).current_dir(directory);
    ensure!(keygen.status().await?.success(), "{keygen:?} failed");
    let key = directory.join("key");
    let config = format!("HostKey {0}\nAuthorizedKeysFile {0}.pub\nStrictModes no\n", key.display());
    fs::write(directory.join("config"), config)?;
    let mut command = Command::new(sshd);
    if geteuid().is_root() {
        fs::write(
            directory.join("passwd"),
            "sshd:*:60001:60001::/:/bin/false\ntester:*:60002:60002::/:/bin/sh\n",
        )?;
        for path in [directory, &key.with_extension("pub")] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
        }
        let probe = Command::new("unshare").args(["-m", "sh", "-c", SET_UP]).current_dir(directory).output();
        if !probe.await.is_ok_and(|probe| probe.status.success()) {
            return Ok(None);
        }
        command = Command::new("unshare");
        command.args(["-m", "sh", "-c", &format!(r#"{SET_UP} && exec "$0" "$@""#)]).arg(sshd);
    }
    command.args(["-i", "-e", "-f", "config"]).current_dir(directory).kill_on_drop(true);
    command.stderr(fs::File::create(directory.join("sshd.log"))?);
    Ok(Some(command))
}

/// Starts `ssh`, which reaches the action `ssh` of the device `gate` through `rollcall forward`, and
/// connects its standard input and output to `target`.
async fn start_ssh(cluster: &Cluster, directory: &Path, target: SocketAddr) -> anyhow::Result<Child> {
    let proxy = format!(
        "ProxyCommand='{}' forward gate ssh --device %n --stdio --addr {}",
        binaries().await?.rollcall.display(),
        api_urls(cluster).join(",")
    );
    let mut ssh = Command::new(tool("ssh").context("ssh is missing")?);
    ssh.env_clear().env("XDG_CONFIG_HOME", "/nonexistent").current_dir(directory);
    ssh.args(["-F", "none", "-i", "key", "-W", &target.to_string(), "-o", &proxy]);
    ssh.args(["-oBatchMode=yes", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=known_hosts"]);
    if geteuid().is_root() {
        ssh.args(["-l", "tester"]);
    }
    ssh.arg("gate").stdin(Stdio::piped()).stdout(Stdio::piped());
    Ok(ssh.stderr(fs::File::create(directory.join("ssh.log"))?).kill_on_drop(true).spawn()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn openssh_and_curl_transfer_data_during_a_rolling_restart() -> anyhow::Result<()> {
    let (Some(sshd), Some(_), Some(curl)) = (tool("sshd"), tool("ssh"), tool("curl")) else {
        not_run("requires OpenSSH's server and client, and curl");
        return Ok(());
    };
    let files = Scratch::new("openssh")?;
    let Some(mut sshd) = sshd_command(&sshd, files.path()).await? else {
        not_run("running sshd as root requires permission to create a mount namespace");
        return files.discard();
    };
    let cluster = Cluster::start(3).await?;

    let (ssh_port, echo_port) = (listen().await?, listen().await?);
    let _gate = start_agent(&cluster, "gate", &[&format!("ssh=tcp:{}", ssh_port.local_addr()?)]).await?;
    let mut ssh = start_ssh(&cluster, files.path(), echo_port.local_addr()?).await?;
    let connection = accept(&ssh_port).await?.into_std()?;
    let output = OwnedFd::from(connection.try_clone()?);
    let _server = sshd.stdin(OwnedFd::from(connection)).stdout(output).spawn()?;
    drop(sshd);

    let web = Forwarded::start(&cluster, "web", &api_urls(&cluster)).await?;
    let mut curl = Command::new(curl);
    curl.args(["-sSN", &format!("http://{}/", web.local)]);
    let mut curl = curl.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut response = accept_request(&web.server).await?;
    response.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n").await?;

    let (by_ssh, by_curl) = (Transfer::default(), Transfer::default());
    let restart = async {
        tokio::try_join!(by_ssh.makes_progress(), by_curl.makes_progress())?;
        for node in &cluster.nodes {
            ensure!(node.stop().await?.success(), "{} did not stop cleanly", node.name);
            node.start()?;
            cluster.settled(HEAL_TIMEOUT).await?;
            tokio::try_join!(by_ssh.makes_progress(), by_curl.makes_progress())?;
        }
        by_ssh.is_ending.store(true, SeqCst);
        by_curl.is_ending.store(true, SeqCst);
        anyhow::Ok(())
    };
    let pipes = "the process has no pipe";
    tokio::try_join!(
        by_ssh.run(ssh.stdin.take().context(pipes)?, ssh.stdout.take().context(pipes)?),
        by_curl.run(response, curl.stdout.take().context(pipes)?),
        echo(&echo_port),
        Box::pin(restart),
    )
    .with_context(|| format!("the logs of OpenSSH are in {}", files.path().display()))?;
    for (name, mut process) in [("ssh", ssh), ("curl", curl)] {
        let status = timeout(HEAL_TIMEOUT, process.wait()).await??;
        ensure!(status.success(), "{name} failed with {status}");
    }
    cluster.finish().await?;
    files.discard()
}
