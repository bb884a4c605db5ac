//! Tests which MQTT clients are admitted, and how the others are refused.

use std::{fs, net::SocketAddr};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    HEAL_TIMEOUT, MqttConnect, MqttDevice, Process, SPREAD_TIMEOUT, Scratch, Subscriber,
    cluster::secured_cluster::{SecuredCluster, claims_with, rules},
    counted, not_run, refusal,
    tokens::TokenIssuer,
    tool,
};
use serde_json::json;

use super::{CLUSTER, plan, request, status_shows};

#[tokio::test(flavor = "multi_thread")]
async fn refusal_has_a_connack_code_and_a_log_line() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let address = node.mqtt_socket().await?;
    let connect = |client_id: &str, user_name: &str| MqttConnect::new(client_id, user_name).bytes();
    let mut future_version = connect("board", "boards");
    future_version[8] = 6;
    for (bytes, code, cause) in [
        (future_version, 1, "use MQTT 3.1.1 or 5"),
        (connect("", "boards"), 2, "the client ID is empty"),
        (connect(&"x".repeat(129), "boards"), 2, "device_id: must not be longer"),
        (connect("board", ""), 4, "must name the device's group"),
        (connect("board", "boards?capacity=many"), 4, "`capacity` must be a number"),
        (connect("board", &"g".repeat(129)), 4, "profile.groups: must not be longer"),
    ] {
        let (device, found) = MqttDevice::connect(address, &bytes).await?;
        assert_eq!(found, code, "{cause}");
        device.closed().await?;
        node.logged(cause).await?;
    }
    counted(node, r#"rollcall_mqtt_refused_total{why="user name"}"#, SPREAD_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_header_provides_the_address_and_silent_connections_are_closed() -> anyhow::Result<()> {
    let plan = plan(1).flag("mqtt-trusted-proxies", "127.0.0.1/32").flag("handshake-timeout", "2s");
    let cluster = plan.start().await?;
    let node = &cluster.nodes[0];
    let address = node.mqtt_socket().await?;
    let header =
        [&b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c"[..], &[203, 0, 113, 7, 10, 0, 0, 1, 0, 99, 0, 1]].concat();
    let connect = MqttConnect::new("proxied", "boards").bytes();
    let (mut device, code) = MqttDevice::connect(address, &[&header[..], &connect].concat()).await?;
    assert_eq!(code, 0);
    status_shows(node, "proxied", "203.0.113.7:99").await?;

    ensure!(MqttDevice::connect(address, &connect).await.is_err(), "the header should be required");
    let incomplete = [&header[..], &connect[..5]].concat();
    ensure!(MqttDevice::connect(address, &incomplete).await.is_err(), "CONNECT was incomplete");
    counted(node, r#"rollcall_connections_cut_total{listener="mqtt",why="no greeting"}"#, SPREAD_TIMEOUT)
        .await?;
    device.ping().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_that_stops_reading_still_loses_its_permissions() -> anyhow::Result<()> {
    let rules = |verbs: &str| {
        format!(
            r#"[[roles]]
            name = "everyone"
            members = ["anyone"]
            allow = [{{ may = [{verbs}], namespaces = ["*"], groups = ["*"], actions = ["*"], devices = ["*"] }}]"#
        )
    };
    let scratch = Scratch::new("mqtt-rules")?;
    let file = scratch.path().join("access.toml");
    fs::write(&file, rules(r#""read", "administer", "invoke", "attach""#))?;
    let cluster = plan(1).flag("access", &file.to_string_lossy()).start().await?;
    let node = &cluster.nodes[0];
    let device =
        MqttDevice::attach(node.mqtt_socket().await?, MqttConnect::new("stalled", "stalled")).await?;
    let result = node.start_call(request("stalled", "echo", vec![0; 15_000_000]))?;
    device.readable().await?;

    fs::write(&file, rules(r#""read", "administer", "invoke""#))?;
    node.hang_up()?;
    counted(node, r#"rollcall_mqtt_disconnects_total{why="not authorized"}"#, HEAL_TIMEOUT).await?;
    assert_eq!(refusal(result.await?)?.reason, "DEVICE_LOST");
    cluster.finish().await?;
    scratch.discard()
}

/// Runs Mosquitto's command-line clients against a listener with TLS.
struct Mosquitto {
    secured: SecuredCluster,
    address: SocketAddr,
}

impl Mosquitto {
    fn start(&self, program: &str, arguments: &[&str]) -> anyhow::Result<Process> {
        let ca = self.file("ca.pem")?;
        let port = self.address.port().to_string();
        let common = ["-h", "127.0.0.1", "-p", &port, "--cafile", &ca, "--tls-alpn", "mqtt"];
        let log = self.secured.cluster.scratch().path().join(format!("{program}.log"));
        Process::spawn(
            program,
            &tool(program).with_context(|| format!("{program} is missing"))?,
            &[&common, arguments].concat(),
            &log,
        )
    }

    /// Publishes an event. Returns the exit code, which is the CONNACK code of a refusal.
    async fn publish(&self, arguments: &[&str]) -> anyhow::Result<Option<i32>> {
        let mut process =
            self.start("mosquitto_pub", &[&["-t", "door", "-n", "-q", "1"], arguments].concat())?;
        Ok(process.wait(HEAL_TIMEOUT).await?.code())
    }

    fn file(&self, name: &str) -> anyhow::Result<String> {
        Ok(self.secured.cluster.certificates()?.file(name).display().to_string())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_credentials_and_access_rules_apply() -> anyhow::Result<()> {
    if tool("mosquitto_pub").is_none() {
        not_run("requires mosquitto-clients");
        return Ok(());
    }
    let secured = SecuredCluster::with(plan(1), "keys.json", TokenIssuer::new()?).await?;
    let node = secured.cluster.node("n1")?;
    let jwt = secured.issuer.sign(&claims_with(json!({"sub": "phone-3"})));
    let clients = Mosquitto { address: node.mqtt_socket().await?, secured };
    let (cert, key) = (clients.file("phone-1.pem")?, clients.file("phone-1-key.pem")?);
    let mut events = Subscriber::to_topic(&node, "sign", "door").await?;

    for (arguments, code) in [
        (&["-i", "phone-3", "-u", "sign"][..], 4),
        (&["-i", "phone-3", "-u", "sign", "-P", "a-wrong-token"], 4),
        (&["-i", "phone-3", "-u", "sign", "-P", "a-wrong-token", "-V", "5"], 0x86),
        (&["-i", "phone-3", "-u", "bank", "-P", &jwt], 5),
        (&["-i", "phone-2", "-u", "sign", "--cert", &cert, "--key", &key, "-V", "5"], 0x87),
        (&["-i", "phone-1", "-u", "sign", "--cert", &cert, "--key", &key], 0),
        (&["-i", "phone-3", "-u", "sign", "-P", &jwt, "-V", "5"], 0),
    ] {
        assert_eq!(clients.publish(arguments).await?, Some(code), "{arguments:?}");
    }
    let senders: Vec<_> = events.take(2).await?.into_iter().map(|event| event.device_id).collect();
    assert_eq!(senders, ["phone-1", "phone-3"]);

    let (_, code) =
        MqttDevice::connect(clients.address, &MqttConnect::new("phone-3", "sign").bytes()).await?;
    assert_eq!(code, 5);
    let log = node.logged("this listener requires TLS").await?;
    ensure!(!log.contains("a-wrong-token") && !log.contains(&jwt), "the log contains a password");

    let arguments = ["-i", "phone-3", "-u", "sign", "-P", &jwt, "-V", "5", "-t", "call/#"];
    let _connected = clients.start("mosquitto_sub", &arguments)?;
    status_shows(&node, "phone-3", "mqtt5").await?;
    clients.secured.replace_rules(&rules("shop").replace(r#", "jwt:corp/phone-*""#, ""))?;
    counted(&node, r#"rollcall_mqtt_disconnects_total{why="not authorized"}"#, HEAL_TIMEOUT).await?;
    status_shows(&node, "phone-3", "the device's permissions changed").await?;
    clients.secured.cluster.finish().await
}
