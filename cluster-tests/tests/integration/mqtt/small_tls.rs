//! Tests clients with small TLS buffers, or without a cipher suite that the node supports.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener},
    path::Path,
};

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, HEAL_TIMEOUT, MqttConnect, MqttDevice, Process, SPREAD_TIMEOUT,
    cluster::secured_cluster::{SecuredCluster, claims_with},
    counted, metric, not_run, python_with, require,
    tokens::TokenIssuer,
    wait_until,
};
use rollcall_testkit::link::{Link, LinkProfile};
use serde_json::json;
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{doctor_shows, example, plan, stock_clients::PROGRAMS};

const PINGS: usize = 200;

/// The parameters of `programs/modem.py`.
struct Modem<'a> {
    python: &'a Path,
    cluster: &'a Cluster,
    ciphers: &'a str,
    buffers: &'a str,
}

impl Modem<'_> {
    /// Sends `connect` and [`PINGS`] pings in one write, and returns the program's output.
    async fn run(&self, port: u16, connect: MqttConnect<'_>) -> anyhow::Result<String> {
        let packets = connect.bytes().iter().map(|byte| format!("{byte:02x}")).collect::<String>()
            + &"c000".repeat(PINGS);
        let ca = self.cluster.certificates()?.file("ca.pem").display().to_string();
        let arguments = [
            &format!("{PROGRAMS}/modem.py"),
            &port.to_string(),
            &ca,
            self.ciphers,
            self.buffers,
            &packets,
            &(4 + 2 * PINGS).to_string(),
        ];
        let log = self.cluster.scratch().path().join(format!("modem-{port}-{}.log", connect.client_id));
        let mut modem = Process::spawn("modem", self.python, &arguments, &log)?;
        modem.wait(HEAL_TIMEOUT).await?;
        Ok(modem.output().trim().to_owned())
    }
}

/// Returns the output of a modem that is accepted.
fn accepted() -> String {
    format!("20020000{}", "d000".repeat(PINGS))
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_within_the_setting_and_max_packet() -> anyhow::Result<()> {
    let Some(python) = python_with("import ssl").await else {
        not_run("requires Python with TLS");
        return Ok(());
    };
    let secured =
        SecuredCluster::with(plan(1).flag("mqtt-tls-record", "256B"), "keys.json", TokenIssuer::new()?)
            .await?;
    let jwt = secured.issuer.sign(&claims_with(json!({"sub": "phone-3"})));
    let cluster = secured.cluster;
    let link = Link::new(LinkProfile::MOBILE);
    let port = link.route(cluster.nodes[0].mqtt_socket().await?)?.port();
    let modem = Modem { python: &python, cluster: &cluster, ciphers: "AESGCM", buffers: "256,64" };
    let connect = MqttConnect { password: Some(&jwt), ..MqttConnect::new("phone-3", "sign?max_packet=64") };
    assert_eq!(modem.run(port, connect).await?, accepted());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_handshakes_are_reported_for_every_port_but_health_checks_are_not() -> anyhow::Result<()> {
    let cluster = plan(1).secured().start().await?;
    let node = &cluster.nodes[0];
    drop(TcpStream::connect(node.mqtt_socket().await?).await?);
    drop(TcpStream::connect(node.device_socket()).await?);
    counted(node, r#"rollcall_tls_handshakes_total{listener="devices",result="failed"}"#, SPREAD_TIMEOUT)
        .await?;
    let ports = &node.addresses;
    // Nodes abandon their own dials.
    TcpStream::connect((ports.host, ports.peer)).await?.write_all(&[0x16, 3, 1]).await?;
    counted(node, r#"rollcall_tls_handshakes_total{listener="peers",result="failed"}"#, SPREAD_TIMEOUT)
        .await?;
    for (port, listener) in
        [(ports.api, "services"), (ports.device, "devices"), (ports.peer, "peers"), (ports.http, "pages")]
    {
        let mut client = TcpStream::connect((ports.host, port)).await?;
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await?;
        node.logged(&format!("from={}", client.local_addr()?)).await?;
        let doctor =
            doctor_shows(node, &[&format!("{listener} listener: the client does not use TLS"), "127.0.0.1"])
                .await?;
        ensure!(
            !doctor.contains("listener: the client closed") && !doctor.contains("mqtt listener"),
            "{doctor}"
        );
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn modem_without_a_common_cipher_suite_connects_through_haproxy() -> anyhow::Result<()> {
    let Some(haproxy) = require("haproxy") else { return Ok(()) };
    let Some(python) = python_with("import ssl").await else {
        not_run("requires Python with TLS");
        return Ok(());
    };
    let plan = plan(1).flag("mqtt-tls-proxies", "127.0.0.9/32");
    let secured = SecuredCluster::with(plan, "keys.json", TokenIssuer::new()?).await?;
    let jwt = secured.issuer.sign(&claims_with(json!({"sub": "phone-3"})));
    let cluster = secured.cluster;
    let node = &cluster.nodes[0];
    let address = node.mqtt_socket().await?;
    let modem = Modem {
        python: &python,
        cluster: &cluster,
        ciphers: "ECDHE-ECDSA-AES128-SHA256",
        buffers: "16384,16384",
    };
    let connect = MqttConnect { password: Some(&jwt), ..MqttConnect::new("phone-3", "sign") };
    modem.run(address.port(), connect).await?;
    doctor_shows(node, &["mqtt listener: no cipher suite in common"]).await?;

    let [pem, config, log] =
        ["pem", "cfg", "log"].map(|end| cluster.scratch().path().join(format!("haproxy.{end}")));
    let identity = cluster.certificates()?.identity("n1");
    fs::write(&pem, [fs::read(identity.certificate)?, fs::read(identity.key)?].concat())?;
    let front = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let text = example("### Behind a TLS proxy")?
        .replace(":8884", &front.to_string())
        .replace("/etc/haproxy/mqtt.pem", &pem.to_string_lossy())
        .replace("10.0.0.1:8883", &format!("{address} source 127.0.0.9"));
    fs::write(&config, text)?;
    let _proxy =
        Process::spawn("haproxy", &haproxy, &["-db", "-n", "100", "-f", &config.to_string_lossy()], &log)?;
    wait_until("HAProxy listens", HEAL_TIMEOUT, async || Ok(TcpStream::connect(front).await?)).await?;

    assert_eq!(modem.run(front.port(), connect).await?, accepted());
    assert_eq!(modem.run(front.port(), MqttConnect::new("phone-4", "sign")).await?, "20020004");
    node.logged(r#"device="phone-4" from=127.0.0.1:"#).await?;
    assert_eq!(MqttDevice::connect(address, &connect.bytes()).await?.1, 5, "others still need TLS");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_health_checks_of_haproxy_are_not_failed_handshakes() -> anyhow::Result<()> {
    let Some(haproxy) = require("haproxy") else { return Ok(()) };
    let cluster = plan(1).secured().start().await?;
    let node = &cluster.nodes[0];
    let [socket, config, log] =
        ["sock", "cfg", "log"].map(|end| cluster.scratch().path().join(format!("haproxy.{end}")));
    let text = format!(
        "listen mqtt\n bind {}\n timeout connect 1m\n timeout check 1m\n server-template n 40 {} ssl verify none check inter 1m\n\
         global\n max-spread-checks 500ms\n",
        socket.display(),
        node.mqtt_socket().await?,
    );
    fs::write(&config, text)?;
    let proxy =
        Process::spawn("haproxy", &haproxy, &["-db", "-n", "100", "-f", &config.to_string_lossy()], &log)?;
    wait_until("every check has completed its handshake", HEAL_TIMEOUT, async || {
        let done = metric(node, r#"rollcall_tls_handshakes_total{listener="mqtt",result="done"}"#).await?;
        ensure!(done >= 40.0, "{done} have: {}", proxy.output());
        Ok(())
    })
    .await?;
    cluster.finish().await
}
