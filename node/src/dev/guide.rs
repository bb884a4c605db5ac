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
    let pid = children.pid(&second.name).context("a node has ended")?;
    let (url, http) = (first.api_url(), first.http);
    let servers: Vec<_> = layout.nodes.iter().map(super::layout::NodePorts::device_url).collect();
    let servers = servers.join(",");
    let steps = [
        (
            "Call a device through n1, on whichever node it is (without --device: any device of the group)",
            format!("{rollcall} invoke {GROUP} echo hello --device demo-2 --addr {url}"),
        ),
        (
            "The same by HTTP, from any language, and from pages at http://localhost",
            format!("curl '{url}/v1/groups/{GROUP}/actions/echo?device_id=demo-2' -d hello"),
        ),
        (
            "The same with grpcurl",
            format!(
                "grpcurl -plaintext -d '{{\"group\":\"{GROUP}\",\"action\":\"echo\",\"device_id\":\"demo-2\",\
                 \"payload\":\"{HELLO}\"}}' 127.0.0.1:{} rollcall.v1.InvokeService/Invoke",
                first.api
            ),
        ),
        ("Call every device of the group", format!("{rollcall} broadcast {GROUP} echo hello --addr {url}")),
        ("List the devices", format!("{rollcall} devices list --addr {url}")),
        ("Show the metrics", format!("curl -s http://127.0.0.1:{http}/metrics | grep ^rollcall_")),
        (
            "Attach a device of your own, then call it",
            format!(
                "cargo run --release -p rollcall-agent -- --server {servers} --device-id phone-1 --group sign \
                 --action echo=echo --action upper='exec:tr a-z A-Z'\n    \
                 {rollcall} invoke sign upper hello --addr {url}"
            ),
        ),
        (
            "Kill a node: its device moves to another node and can be called again (watch this terminal)",
            format!("kill -9 {pid}"),
        ),
    ];
    let mut text = format!("\n{} {url}/console/\n", terminal.bold("See it in a browser:"));
    text += &format!("\n{}\n", terminal.bold("To try, in another terminal"));
    for (what, command) in steps {
        text += &format!("  {}\n    {command}\n", terminal.dim(&format!("# {what}")));
    }
    Ok(text + "\nCtrl-C stops everything.\n\n")
}
