//! Runs the examples in `docs/calling/streams.md`, where one block starts the device for the others.

use std::fs;

use anyhow::{bail, ensure};
use rollcall_cluster_tests::Cluster;

use super::{addresses_of, blocks::Block, play::run, to_run};

pub(crate) const MARKER: &str = "streams";
const PAGE: &str = "docs/calling/streams.md";

#[tokio::test(flavor = "multi_thread")]
async fn documented_callers_read_a_stream() -> anyhow::Result<()> {
    let [(device, _), (callers, _), (upload, _), (list, _)] = &to_run(PAGE, &[MARKER])?[..] else {
        bail!("{PAGE} should have blocks for the device, the callers, the upload and the list");
    };
    let text = format!(
        "{} 2>agent.log &\nrollcall invoke boxes count --connect-wait 20s >/dev/null\n{{\n{}}} >replies\n{}cmp image image.bin\n{}",
        device.text.trim_end(),
        callers.text,
        upload.text,
        list.text
    );
    let cluster = Cluster::start(1).await?;
    let directory = cluster.scratch().directory("reader")?;
    if !run(&Block { text, ..callers.clone() }, MARKER, &addresses_of(&cluster), &directory).await? {
        return cluster.finish().await;
    }
    let replies = fs::read_to_string(directory.join("replies"))?;
    ensure!(replies == "1\n2\n3\n".repeat(2), "the callers printed {replies:?}");
    cluster.finish().await
}
