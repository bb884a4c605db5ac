//! Pastes what `rollcall dev --lan` prints, and follows the guide with Chromium as the phone.
//!
//! `rollcall` runs in a network namespace, without the agent beside it and from a path that needs
//! quoting. The test process is another machine on that network.

use std::{fs, net::SocketAddr, path::PathBuf};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    ClusterSlot, FORM_TIMEOUT, Host, MqttConnect, MqttDevice, Network, Page, Process, STOP_TIMEOUT, Scratch,
    binaries, not_run, path_with, require, wait_until,
};
use rustix::process::Signal;
use tokio::{net::TcpStream, process::Command};

use super::to_run;
use crate::sole_browser::SoleBrowser;

pub(crate) const PAGE: &str = "docs/devices/local-network.md";
pub(crate) const MARKER: &str = "with a phone";

/// Runs shell commands on the machines of a network.
struct Shells {
    ip: PathBuf,
    scratch: Scratch,
    /// Sets the directory and the variables for each command.
    preamble: String,
}

impl Shells {
    fn start(&self, host: &Host, script: &str) -> anyhow::Result<Process> {
        let script = format!("{}\n{script}", self.preamble);
        let log = self.scratch.path().join(format!("{}.log", rand::random::<u32>()));
        Process::spawn("shell", &self.ip, &["netns", "exec", &host.namespace, "bash", "-ec", &script], &log)
    }

    async fn run(&self, host: &Host, script: &str) -> anyhow::Result<String> {
        let mut shell = self.start(host, script)?;
        ensure!(shell.wait(FORM_TIMEOUT).await?.success(), "{script}\nfailed:\n{}", shell.output());
        Ok(shell.output())
    }

    async fn fails(&self, host: &Host, script: &str, message: &str) -> anyhow::Result<()> {
        let output = self.run(host, &format!("! {script}")).await?;
        ensure!(output.contains(message), "{script} did not report {message:?}:\n{output}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_lines_connect_devices_and_nothing_connects_without_the_token() -> anyhow::Result<()> {
    let (Some(ip), Some(curl)) = (require("ip"), require("curl")) else { return Ok(()) };
    let Some(mut network) = Network::open()? else {
        not_run("`rollcall dev --lan` needs root, ip and iptables for its network");
        return Ok(());
    };
    let browser = SoleBrowser::start().await?;
    let _slot = ClusterSlot::acquire().await?;
    let laptop = network.add_host()?;
    let pi = network.add_host()?;
    let scratch = Scratch::new("lan")?;
    let built = binaries().await?;
    let download = scratch.directory("my downloads")?.join("rollcall");
    fs::hard_link(&built.rollcall, &download).or_else(|_| fs::copy(&built.rollcall, &download).map(drop))?;
    let path = path_with(&scratch.directory("tools")?, &[ip.clone(), curl])?;
    let preamble =
        format!("cd '{}'; export PATH='{}' no_proxy='*'", scratch.path().display(), path.display());
    let mut shells = Shells { ip, scratch, preamble };

    let command = "'my downloads/rollcall' dev --data-dir 'my data' --lan";
    shells.fails(&laptop, &format!("{command} 0.0.0.0"), "not a network address of this machine").await?;
    shells.run(&pi, "ip link set eth0 down; ip link set eth0 name docker0; ip link set docker0 up").await?;
    shells.fails(&pi, command, "found no private network").await?;

    // Turn eth0 into a VPN's interface, and move its address to an interface that is listed later.
    let with_vpn = format!(
        "ip link set eth0 down; ip link set eth0 name ipsec0; ip address flush ipsec0
         ip link add wlan0 index 999999 up type bridge; ip link set ipsec0 master wlan0 up
         ip address add 10.4.0.1/24 dev ipsec0; ip address add {}/24 dev wlan0
         until ip link show wlan0 | grep 'state UP'; do sleep 0.1; done",
        laptop.address
    );
    shells.run(&laptop, &with_vpn).await?;
    let mut dev = shells.start(&laptop, &format!("exec {command}"))?;
    let printed = prints(&dev, "Ctrl-C stops").await?;
    ensure!(printed.contains(&format!("using {};", laptop.address)), "{printed}");
    let step = |title: &str| step(&printed, title);
    for title in ["Call a device", "Call it over HTTP", "Call every", "List the", "Show the"] {
        shells.run(&laptop, &format!("cd /\n{}", step(title)?)).await?;
    }
    let reply = shells.run(&laptop, &format!("{}\nkill $!; wait $!", step("Attach your own")?)).await?;
    ensure!(reply.contains("HELLO"), "{reply}");
    shells.preamble += &format!("\n{}", step("Prepare that")?);

    let _agent = shells.start(&pi, &step("On a Raspberry Pi")?.replace("&& ", "&& exec "))?;
    let seen = shells
        .run(&laptop, "rollcall invoke pis system --connect-wait 30s; rollcall devices get pi-1")
        .await?;
    ensure!(seen.contains("Linux") && seen.contains(&pi.address.to_string()), "{seen}");

    let line = step("On an MQTT board")?;
    let parts: Vec<_> = line.split('\'').collect();
    let [_, id, _, host, port, user, _, password, ..] = parts[..] else {
        anyhow::bail!("unexpected: {line}")
    };
    let mqtt: SocketAddr = format!("{host}:{}", port.trim_matches(|c: char| !c.is_numeric())).parse()?;
    let board = MqttConnect { password: Some(password), ..MqttConnect::new(id, user) };
    tokio::spawn(MqttDevice::attach(mqtt, board).await?.echo_forever());
    shells.run(&laptop, "rollcall invoke boards upper hello --connect-wait 30s").await?;

    let link = step("On a phone")?;
    scan(&printed, &link, &shells.scratch).await?;
    use_phone(browser, &link, &step("On this machine")?, &shells, &laptop).await?;
    check_strangers(mqtt, &shells, [&laptop, &pi], &dev).await?;

    dev.signal(Signal::INT)?;
    ensure!(dev.wait(STOP_TIMEOUT).await?.success(), "{}", dev.output());
    shells.scratch.discard()
}

/// Returns the lines that are printed under the comment that starts with `title`.
fn step(printed: &str, title: &str) -> anyhow::Result<String> {
    let (_, rest) =
        printed.split_once(&format!("# {title}")).with_context(|| format!("no {title:?} in {printed}"))?;
    Ok(rest.lines().skip(1).map_while(|line| line.strip_prefix("    ")).collect::<Vec<_>>().join("\n"))
}

async fn prints(process: &Process, text: &str) -> anyhow::Result<String> {
    wait_until(&format!("{text:?} is printed"), FORM_TIMEOUT, async || {
        let output = process.output();
        ensure!(output.contains(text), "{output}");
        Ok(output)
    })
    .await
}

/// Draws the QR code as a dark terminal does, and checks that ZBar decodes it to `link`.
async fn scan(printed: &str, link: &str, scratch: &Scratch) -> anyhow::Result<()> {
    const SCALE: usize = 4;
    let Some(zbar) = require("zbarimg") else { return Ok(()) };
    let mut rows: Vec<Vec<u8>> = Vec::new();
    for line in printed.lines().filter(|line| line.contains(['█', '▀'])) {
        for lit in ["█▀", "█▄"] {
            let row: Vec<u8> =
                line.chars().flat_map(|cell| [if lit.contains(cell) { 255 } else { 0 }; SCALE]).collect();
            rows.extend(vec![row; SCALE]);
        }
    }
    let header = format!("P5 {} {} 255\n", rows.first().context("no QR code")?.len(), rows.len());
    let picture = scratch.path().join("code.pgm");
    fs::write(&picture, [header.into_bytes(), rows.concat()].concat())?;
    let decoded = Command::new(zbar).args(["--raw", "--nodbus"]).arg(picture).output().await?;
    ensure!(decoded.stdout.trim_ascii() == link.as_bytes(), "{decoded:?}");
    Ok(())
}

async fn use_phone(
    browser: Option<SoleBrowser>,
    link: &str,
    calls: &str,
    shells: &Shells,
    laptop: &Host,
) -> anyhow::Result<()> {
    let Some(browser) = browser else {
        not_run("the phone's page needs Chromium");
        return Ok(());
    };
    let page = browser.open(link.split('#').next().unwrap_or_default()).await?;
    shows(&page, "has no token").await?;
    ensure!(page.eval("isSecureContext").await? == false, "the page should not be a secure context");
    page.eval("location.hash = 'outdated'").await?;
    shows(&page, "is not valid").await?;
    page.eval(&format!("location = '{link}'")).await?;
    shows(&page, "Connected to n").await?;
    shells.run(laptop, "rollcall invoke phones show '<b>é</b>' --connect-wait 30s").await?;
    shows(&page, "<b>é</b>").await?;
    shells.run(laptop, calls).await?;

    let guide = shells.start(laptop, &to_run(PAGE, &[MARKER])?[0].0.text)?;
    wait_until("the question can be answered", FORM_TIMEOUT, async || {
        page.eval("document.querySelector('button[value=yes]').click()").await
    })
    .await?;
    ensure!(prints(&guide, "yes").await?.contains("Chrome"), "{}", guide.output());
    ensure!(page.eval("document.body.style.backgroundColor").await? == "orange");

    let subscriber = shells.start(laptop, "exec rollcall events phones")?;
    wait_until("the event arrives", FORM_TIMEOUT, async || {
        page.eval("document.getElementById('ring').click()").await?;
        ensure!(subscriber.output().contains("ding dong"), "{}", subscriber.output());
        Ok(())
    })
    .await?;
    ensure!(page.complaints().is_empty(), "{:?}", page.complaints());
    browser.finish().await
}

async fn shows(page: &Page, text: &str) -> anyhow::Result<()> {
    wait_until(&format!("the page shows {text:?}"), FORM_TIMEOUT, async || {
        let shown = page.eval("document.body.innerText").await?.to_string();
        ensure!(shown.contains(text), "{shown}\n{}", page.log());
        Ok(())
    })
    .await
}

/// Checks that a machine without the token can neither attach nor call, whatever the rules allow.
async fn check_strangers(
    mqtt: SocketAddr,
    shells: &Shells,
    [laptop, stranger]: [&Host; 2],
    dev: &Process,
) -> anyhow::Result<()> {
    for port in [7400, 7410, 7420].into_iter().flat_map(|api: u16| [api, api + 2, api + 3]) {
        ensure!(TcpStream::connect((laptop.address, port)).await.is_err(), "port {port} is exposed");
    }
    let server = format!("http://{}:7401", laptop.address);
    for command in ["invoke demo echo hi", "enrol token intruder --group demo"] {
        shells.fails(stranger, &format!("rollcall {command} --addr {server}"), "device port").await?;
    }
    let agent = format!("exec rollcall-agent --server {server} --device-id x --group x --action echo=echo");
    prints(&shells.start(stranger, &agent)?, "FORBIDDEN").await?;
    let anonymous = MqttConnect::new("intruder", "boards").bytes();
    ensure!(MqttDevice::connect(mqtt, &anonymous).await?.1 != 0, "MQTT needs no password");

    let open =
        "sed s/token:devices/anyone/ 'my data/lan-access.toml' >open.toml; rollcall access set open.toml
                until rollcall can-i attach boards; do sleep 0.1; done";
    shells.run(laptop, open).await?;
    ensure!(MqttDevice::connect(mqtt, &anonymous).await.is_err(), "open rules reach the network");
    prints(dev, "refusing connections from the local network").await.map(drop)
}
