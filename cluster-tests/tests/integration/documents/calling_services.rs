//! Runs the guide to calling services against `rollcall dev`. The guide's own steps include an outage and a
//! restart of the kiosk.

use std::fs;

use anyhow::ensure;
use rollcall_cluster_tests::{Cli, ClusterPlan, FORM_TIMEOUT, STOP_TIMEOUT, Scratch, wait_until};
use rustix::process::Signal;

use super::{
    blocks::Block,
    play::{Meaning, run},
    to_run,
};

pub(crate) const PAGE: &str = "docs/devices/calling-services.md";
pub(crate) const MARKER: &str = "sale";

#[tokio::test(flavor = "multi_thread")]
async fn sale_survives_an_outage_and_a_reboot_and_is_booked_once() -> anyhow::Result<()> {
    let scratch = Scratch::new("sale")?;
    // These nodes are never started. They reserve a block of ports for `rollcall dev`.
    let reservation = ClusterPlan::of(3).prepare().await?;
    let base = reservation.nodes[0].addresses.api;
    let mut dev = Cli::new().await?.start("dev", &["dev", "--port", &base.to_string()], &scratch)?;
    wait_until("the cluster is ready", FORM_TIMEOUT, async || {
        ensure!(dev.output().contains("Ctrl-C stops everything"), "output so far:\n{}", dev.output());
        Ok(())
    })
    .await?;
    // The service and the kiosk use different nodes, so the kiosk's identity crosses a link.
    let ports = [1, 11, 9].map(|offset| ((7400 + offset).to_string(), base + offset));
    let meaning: Meaning = ports
        .into_iter()
        .flat_map(|(documented, real)| {
            ["127.0.0.1:", "--call-port "]
                .map(|prefix| (format!("{prefix}{documented}"), format!("{prefix}{real}")))
        })
        .collect();

    let steps = to_run(PAGE, &[MARKER])?;
    let text = steps.iter().map(|(block, _)| block.text.as_str()).collect();
    let directory = scratch.directory("reader")?;
    let ran = run(&Block { text, ..steps[0].0.clone() }, MARKER, &meaning, &directory).await;
    dev.signal(Signal::INT)?;
    dev.wait(STOP_TIMEOUT).await?;
    reservation.finish().await?;
    if ran? {
        let output = fs::read_to_string(directory.join("output"))?;
        ensure!(output.contains("NO_DEVICE") && output.contains("stays in the outbox"), "{output}");
        let rows: Vec<_> = output.lines().filter(|line| line.starts_with("('")).collect();
        ensure!(rows == ["('device:default/kiosk-1', 'receipt-1001', 450)"], "{output}");
        ensure!(fs::read_dir(directory.join("outbox"))?.count() == 0, "the outbox should be empty");
    }
    scratch.discard()
}
