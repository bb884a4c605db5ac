//! Runs the tutorial in order, in one shell, against `rollcall dev`.

use std::fs;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cli, ClusterPlan, FORM_TIMEOUT, STOP_TIMEOUT, Scratch, wait_until};
use rustix::process::Signal;

use super::{
    blocks::Block,
    play::{Meaning, run},
    read, to_run,
};

pub(crate) const PAGE: &str = "docs/tutorial.md";
pub(crate) const MARKER: &str = "tutorial";

#[tokio::test(flavor = "multi_thread")]
async fn tutorial_steps_produce_documented_output() -> anyhow::Result<()> {
    let scratch = Scratch::new("tutorial")?;
    // These nodes are never started. They reserve a block of ports for `rollcall dev`.
    let reservation = ClusterPlan::of(3).prepare().await?;
    let base = reservation.nodes[0].addresses.api;
    let mut dev = Cli::new().await?.start("dev", &["dev", "--port", &base.to_string()], &scratch)?;
    let meaning =
        wait_until("the cluster is ready", FORM_TIMEOUT, async || substitutions(&dev.output(), base)).await?;

    let steps = to_run(PAGE, &[MARKER])?;
    let text = steps.iter().map(|(block, _)| block.text.as_str()).collect();
    let directory = scratch.directory("reader")?;
    let ran = run(&Block { text, ..steps[0].0.clone() }, MARKER, &meaning, &directory).await;
    dev.signal(Signal::INT)?;
    dev.wait(STOP_TIMEOUT).await?;
    reservation.finish().await?;
    if !ran? {
        return scratch.discard();
    }

    // The `text` blocks show excerpts of the output, with "…" in place of the omitted parts.
    let output = fs::read_to_string(directory.join("output"))?;
    let excerpts: Vec<_> = read(PAGE)?.into_iter().filter(|block| block.language == "text").collect();
    ensure!(!excerpts.is_empty(), "{PAGE} has no output excerpts");
    let mut rest = output.as_str();
    for excerpt in excerpts {
        for word in excerpt.text.split('…').flat_map(str::split_whitespace) {
            let missing = || format!("{}: {word} is missing in the output:\n{output}", excerpt.place);
            rest = rest.split_once(word).with_context(missing)?.1;
        }
    }
    scratch.discard()
}

/// Maps the tutorial's ports and process ID to those of the running `rollcall dev`.
fn substitutions(output: &str, base: u16) -> anyhow::Result<Meaning> {
    let kill = output.split_inclusive('\n').find(|line| line.contains("kill -9 ") && line.ends_with('\n'));
    let kill =
        kill.with_context(|| format!("no `kill -9` command in the output of `rollcall dev`:\n{output}"))?;
    let mut meaning = Meaning::from([
        ("kill -9 N2_PID".to_owned(), kill.trim().to_owned()),
        // This substitution also applies to the value of `ROLLCALL_ADDR`.
        ("http://127.0.0.1:7400".to_owned(), format!("http://127.0.0.1:{base}")),
    ]);
    for offset in [1, 10, 11, 20, 21] {
        meaning.insert(format!("127.0.0.1:{}", 7400 + offset), format!("127.0.0.1:{}", base + offset));
    }
    Ok(meaning)
}
