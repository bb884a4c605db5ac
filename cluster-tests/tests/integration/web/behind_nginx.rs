//! Tests a real node behind nginx, using the documented configuration.

use std::{
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, TcpListener},
    process::Stdio,
    slice,
};

use anyhow::{Context, ensure};
use rollcall_agent::{Access, AccessFiles, Agent, handlers::Echo};
use rollcall_cluster_tests::{
    Api, Certificates, DeviceBuilder, HEAL_TIMEOUT, Process, SPREAD_TIMEOUT, Scratch, require,
    require_node_js, retry_if_stalled, wait_until,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use super::{CLUSTER, PACKAGE, curl::Curl};

const INSTALL: &str = include_str!("../../../../docs/operating/install.md");
/// Above nginx's default limit for request bodies.
const LENGTH: usize = 3_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn documented_nginx_config_proxies_callers_and_devices() -> anyhow::Result<()> {
    retry_if_stalled(call_through_nginx).await
}

async fn call_through_nginx() -> anyhow::Result<()> {
    let (Some(nginx), Some(node_js), Some(curl)) = (require("nginx"), require_node_js(), Curl::require())
    else {
        return Ok(());
    };
    let (cluster, scratch) = (CLUSTER.acquire().await?, Scratch::new("nginx")?);
    let certificates = Certificates::make(&scratch.directory("certificates")?, &["n1"], &[]).await?;
    let ca = certificates.file("ca.pem");
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    let plain_port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    let address = cluster.nodes[0].addresses;
    let server = documented()?
        .replace("listen 443", &format!("listen 127.0.0.1:{port}"))
        .replace("/etc/ssl/rollcall.pem", &certificates.file("n1.pem").display().to_string())
        .replace("/etc/ssl/rollcall-key.pem", &certificates.file("n1-key.pem").display().to_string())
        .replace("127.0.0.1:7400", &format!("127.0.0.1:{}", address.api))
        .replace("127.0.0.1:7401", &format!("127.0.0.1:{}", address.device));
    let directories =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    let alone = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
    let plain = format!(
        "server {{ listen 127.0.0.1:{plain_port}; location / {{ proxy_pass http://127.0.0.1:{}; }} }}",
        address.api
    );
    let text = format!("{alone} http {{ access_log off; {} {server} {plain} }}", directories.concat());
    fs::write(scratch.path().join("nginx.conf"), text)?;
    let prefix = format!("{}/", scratch.path().display());
    let log = scratch.path().join("nginx.log");
    let _nginx = Process::spawn("nginx", &nginx, &["-p", &prefix, "-c", "nginx.conf", "-e", "stderr"], &log)?;

    let outside = format!("https://localhost:{port}");
    let access = Access::load(AccessFiles { ca: Some(ca.clone()), ..AccessFiles::default() })?;
    let device = DeviceBuilder::new("grpc-behind", "behind")
        .access(access.clone())
        .attach(slice::from_ref(&outside))
        .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Api::at("nginx", &outside, &access)?.echo("behind", "grpc-behind").await?;
    let trusted = ["--cacert", &ca.display().to_string()];
    let length = LENGTH.to_string();
    let long = [&trusted[..], &["--data", &length]].concat();
    let answer = curl.call(&outside, "behind/blob?device_id=grpc-behind", &long).await?;
    ensure!(answer.status == 200 && answer.body.len() == LENGTH, "{} {}", answer.status, answer.body.len());

    let program = format!(
        "import {{ Device }} from '{PACKAGE}/node.js';
         const actions = {{
           name: () => 'web',
           names: (_, call) => Object.keys(call.metadata).sort().join(),
         }};
         new Device('wss://localhost:{port}', {{ id: 'web-behind', group: 'behind', actions }});"
    );
    let (variable, log) = (format!("NODE_EXTRA_CA_CERTS={}", ca.display()), scratch.path().join("node.log"));
    let arguments: [&OsStr; 5] = [
        variable.as_ref(),
        node_js.as_ref(),
        "--input-type=module".as_ref(),
        "-e".as_ref(),
        program.as_ref(),
    ];
    let web = Process::spawn("node", "env".as_ref(), &arguments, &log)?;
    wait_until("the WebSocket device replies", HEAL_TIMEOUT, async || {
        let answer = curl.call(&outside, "behind/name?device_id=web-behind", &trusted).await?;
        ensure!(answer.status == 200, "{}; {}", answer.text(), web.log_tail());
        Ok(())
    })
    .await?;

    let headers =
        ["-H", "rollcall-meta-a_b: 1", "-H", "rollcall-meta-c.d: 1", "-H", "rollcall-meta-%c3%b6: 1"];
    let names =
        curl.call(&outside, "behind/names?device_id=web-behind", &[&trusted[..], &headers].concat()).await?;
    ensure!(names.text() == r#""a_b,c.d,ö""#, "handler received unexpected metadata: {}", names.text());
    let echo = Agent::builder([cluster.nodes[0].device_url()]).device("echo-behind").group("behind");
    let echo = echo.action("echo", Echo).start();
    let note = format!("rollcall-meta-note: {}", "x".repeat(8_000));
    let path = "behind/echo?device_id=echo-behind&connect_wait=20s";
    let long = curl.call(&outside, path, &[&trusted[..], &["-H", &note]].concat()).await?;
    ensure!(
        long.header("rollcall-meta-note").len() == 8_000,
        "long metadata was not echoed (status {})",
        long.status
    );
    echo.shutdown().await;
    works_with_default_settings(&curl, &format!("http://127.0.0.1:{plain_port}")).await?;

    device.shutdown().await;
    scratch.discard()?;
    cluster.finish().await
}

/// Checks metadata and streams behind an nginx server that is configured with only `proxy_pass`.
async fn works_with_default_settings(curl: &Curl, url: &str) -> anyhow::Result<()> {
    let list = ["-H", "rollcall-metadata: a_b=1,c.d=1,userId=1,%C3%B6=1"];
    let names = curl.call(url, "behind/names?device_id=web-behind", &list).await?;
    ensure!(
        names.text() == r#""a_b,c.d,userId,ö""#,
        "handler received unexpected metadata: {}",
        names.text()
    );

    let mut watch = Command::new(&curl.0);
    watch.args([
        "--silent",
        "--no-buffer",
        "-H",
        "content-type: application/json",
        "-d",
        r#"{"group":"nobody"}"#,
    ]);
    watch.arg(format!("{url}/rollcall.v1.RegistryService/WatchDevices"));
    let mut watch = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(watch.stdout.take().context("stdout should be piped")?).lines();
    let first =
        timeout(HEAL_TIMEOUT, lines.next_line()).await.context("nginx should not buffer the stream")??;
    ensure!(
        first.as_ref().is_some_and(|line| line.contains("cursor")),
        "stream should begin with a cursor, got {first:?}"
    );
    Ok(())
}

/// Returns the nginx `server` block from `docs/operating/install.md`.
fn documented() -> anyhow::Result<&'static str> {
    let block = INSTALL.split_once("```nginx\n").and_then(|(_, rest)| rest.split_once("```"));
    Ok(block.context("install.md should contain an nginx configuration block")?.0)
}
