//! Suggests commands to try next.

use anyhow::Context;

use super::{
    children::{Children, shown_program},
    demo_devices::GROUP,
    layout::Layout,
    terminal::Terminal,
};

/// `hello` in base64, which is how protobuf JSON encodes bytes.
const HELLO: &str = "aGVsbG8=";

/// Formats the suggested commands, each with a short description.
pub(super) fn text(layout: &Layout, children: &Children, terminal: &Terminal) -> anyhow::Result<String> {
    let rollcall = shown_program(&std::env::current_exe()?);
    let [first, second, ..] = layout.nodes.as_slice() else { anyhow::bail!("fewer than two nodes") };
    let pid = children.pid(&second.name).context("a node has exited")?;
    let (url, http) = (first.api_url(), first.http);
    let servers: Vec<_> = layout.nodes.iter().map(super::layout::NodePorts::device_url).collect();
    let servers = servers.join(",");
    let steps = [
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
        ("Show the metrics", format!("curl -s http://127.0.0.1:{http}/metrics | grep ^rollcall_")),
        (
            "Attach your own device, then call it",
            format!(
                "cargo run --release -p rollcall-agent -- --server {servers} --device-id phone-1 --group sign \
                 --action echo=echo --action upper='exec:tr a-z A-Z'\n    \
                 {rollcall} invoke sign upper hello --addr {url}"
            ),
        ),
        (
            "Kill a node, and watch its device reconnect to another node in this terminal",
            format!("kill -9 {pid}"),
        ),
    ];
    let mut text = format!("\n{} {url}/console/\n", terminal.bold("Open the console:"));
    text += &format!("{} 127.0.0.1:{}\n", terminal.bold("Connect MQTT devices to:"), first.mqtt);
    text += &format!("\n{}\n", terminal.bold("Try these in another terminal"));
    for (what, command) in steps {
        text += &format!("  {}\n    {command}\n", terminal.dim(&format!("# {what}")));
    }
    Ok(text + "\nCtrl-C stops everything.\n\n")
}
