//! Prints how to connect a Raspberry Pi, an MQTT board and a phone.

use anyhow::Context;
use qrcode::{EcLevel, QrCode, render::unicode::Dense1x2};

use super::Lan;
use crate::dev::{guide::section, layout::Layout, programs::Programs, terminal::Terminal};

/// Formats the instructions. The QR code comes last, so that it stays on the screen.
pub(in crate::dev) fn text(
    lan: &Lan,
    layout: &Layout,
    programs: &Programs,
    terminal: &Terminal,
) -> anyhow::Result<String> {
    let first = layout.nodes.first().context("there are no nodes")?;
    let address = lan.address;
    let token = &lan.token.secret;
    let servers: Vec<_> =
        layout.nodes.iter().map(|node| format!("http://{address}:{}", node.device)).collect();
    let invoke = |call: &str| format!("{} invoke {call} --addr {}", programs.cli(), first.api_url());
    let pi = format!(
        "(umask 077; echo {token} >rollcall-dev.token) && rollcall-agent --server {} \
         --token-file rollcall-dev.token --device-id pi-1 --group pis --action 'system=exec:uname -a'",
        servers.join(",")
    );
    let board = format!(
        "from umqtt.simple import MQTTClient; \
         c = MQTTClient('board-1', '{address}', {}, user='boards?actions=upper', password='{token}'); \
         c.set_callback(lambda t, p: c.publish(b'reply/' + t.split(b'/')[1], p.upper())); \
         c.connect(); c.subscribe(b'call/#'); exec('while True: c.wait_msg()')",
        first.mqtt
    );
    let link = format!("http://{address}:{}/#{token}", layout.page);
    let code = qr_code(&link, terminal)?;
    let steps = [
        (concat!("On a Raspberry Pi, with the agent from ", env!("CARGO_PKG_REPOSITORY"), "/releases"), pi),
        ("On an MQTT board, at MicroPython's prompt (other firmware uses the same values)", board),
        (
            "On this machine, to call them",
            ["pis system", "boards upper hello", "phones show hello"].map(invoke).join("\n    "),
        ),
        ("On a phone, open this link or scan the code", link),
    ];
    let title = "Connect devices on your network (not encrypted; anyone with the token can attach)";
    Ok(format!("{}\n{code}", section(title, &steps, terminal)))
}

/// Draws the light modules, which suits a dark terminal even without styles.
fn qr_code(link: &str, terminal: &Terminal) -> anyhow::Result<String> {
    let code = QrCode::with_error_correction_level(link, EcLevel::L).context("cannot create the QR code")?;
    let drawn = code.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build();
    Ok(drawn.lines().map(|line| format!("    {}\n", terminal.white_on_black(line))).collect())
}
