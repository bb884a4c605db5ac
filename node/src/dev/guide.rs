//! Suggests commands to try next.

use anyhow::Context;

use super::{
    children::Children,
    demo_devices::GROUP,
    lan::{self, Lan},
    layout::Layout,
    programs::{Programs, quoted},
    terminal::Terminal,
};

/// `hello` in base64, which is how protobuf JSON encodes bytes.
const HELLO: &str = "aGVsbG8=";

/// Formats the suggested commands, each with a short description.
pub(super) fn text(
    layout: &Layout,
    children: &Children,
    programs: &Programs,
    lan: Option<&Lan>,
    terminal: &Terminal,
) -> anyhow::Result<String> {
    let rollcall = programs.cli();
    let token = lan.map(|lan| format!(" --token-file {}", quoted(&lan.token.file))).unwrap_or_default();
    let [first, second, ..] = layout.nodes.as_slice() else { anyhow::bail!("fewer than two nodes") };
    let pid = children.pid(&second.name).context("a node has exited")?;
    let (url, http) = (first.api_url(), first.http);
    let servers: Vec<_> = layout.nodes.iter().map(super::layout::NodePorts::device_url).collect();
    let servers = servers.join(",");
    let steps = [
        (
            "Prepare that terminal for the commands in the console and the manual",
            format!("{} ROLLCALL_ADDR={url}", programs.export()),
        ),
        (
            "Call a device through n1 (omit --device to call any device in the group)",
            format!("{rollcall} invoke {GROUP} echo hello --device demo-2 --addr {url}"),
        ),
        (
            "Call it over HTTP (also works from web pages on http://localhost)",
            format!("curl '{url}/v1/groups/{GROUP}/actions/echo?device_id=demo-2' -d hello"),
        ),
        (
            "Call it with grpcurl",
            format!(
                "grpcurl -plaintext -d '{{\"group\":\"{GROUP}\",\"action\":\"echo\",\"device_id\":\"demo-2\",\
                 \"payload\":\"{HELLO}\"}}' 127.0.0.1:{} rollcall.v1.InvokeService/Invoke",
                first.api
            ),
        ),
        ("Call every device in the group", format!("{rollcall} broadcast {GROUP} echo hello --addr {url}")),
        ("List the devices", format!("{rollcall} devices list --addr {url}")),
        ("Show the metrics", format!("curl -s http://127.0.0.1:{http}/metrics | grep '^rollcall_'")),
        (
            "Attach your own device, then call it",
            format!(
                "{} --server {servers}{token} --device-id laptop-1 --group laptops \
                 --action upper='exec:tr a-z A-Z' &\n    \
                 {rollcall} invoke laptops upper hello --connect-wait 20s --addr {url}",
                programs.agent()
            ),
        ),
        (
            "Kill a node, and watch its device reconnect to another node in this terminal",
            format!("kill -9 {pid}"),
        ),
    ];
    let mut text = format!("\n{} {url}/console/\n", terminal.bold("Open the console:"));
    text +=
        &format!("{} {}:{}\n", terminal.bold("Connect MQTT devices to:"), layout.device_host(), first.mqtt);
    text += &section("Try these in another terminal", &steps, terminal);
    text += &match lan {
        Some(lan) => lan::guide::text(lan, layout, programs, terminal)?,
        None => "\nTo connect a phone, a Raspberry Pi or a board, start again with --lan.\n".to_owned(),
    };
    Ok(text + "\nCtrl-C stops everything.\n\n")
}

/// Formats commands and their descriptions under a title.
pub(super) fn section(title: &str, steps: &[(&str, String)], terminal: &Terminal) -> String {
    let mut text = format!("\n{}\n", terminal.bold(title));
    for (what, command) in steps {
        text += &format!("  {}\n    {command}\n", terminal.dim(&format!("# {what}")));
    }
    text
}
