//! Runs the guide to updating software in one shell. Its directives check the installed versions.

use rollcall_cluster_tests::{Cluster, WebSite};

use super::{addresses_of, blocks::Block, play::run, to_run};

pub(crate) const PAGE: &str = "docs/operating/software-updates.md";
pub(crate) const MARKER: &str = "software updates";

#[tokio::test(flavor = "multi_thread")]
async fn documented_update_is_rolled_out_paused_and_reverted() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let directory = cluster.scratch().directory("reader")?;
    let site = WebSite::serve(&[("files", &directory.join("files"))]).await?;
    let mut meaning = addresses_of(&cluster);
    meaning.insert("http://127.0.0.1:8000".into(), site.origin().into());
    let steps = to_run(PAGE, &[MARKER])?;
    let text = steps.iter().map(|(block, _)| block.text.as_str()).collect();
    run(&Block { text, ..steps[0].0.clone() }, MARKER, &meaning, &directory).await?;
    cluster.finish().await
}
