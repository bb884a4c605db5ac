//! Tests that a node's responses conform to the OpenAPI description that it serves.

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Scratch, not_run, python_with};
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn responses_conform_to_the_openapi_description() -> anyhow::Result<()> {
    let Some(python) = python_with("import schemathesis").await else {
        not_run("Python with schemathesis is not installed");
        return Ok(());
    };
    // Cap the timeout, because generated calls may request one of several years.
    let cluster = ClusterPlan::of(1).flag("default-timeout", "2s").flag("max-timeout", "2s").start().await?;
    let node = &cluster.nodes[0];
    let _device = DeviceBuilder::new("phone-1", "sign").attach(&[node.device_url()]).await?;
    // Hypothesis writes caches into its working directory.
    let scratch = Scratch::new("openapi")?;
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/python/openapi_check.py");
    let mut check = Command::new(python);
    check.arg(program).arg(node.api_url()).current_dir(scratch.path()).kill_on_drop(true);
    let output = check.output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // The last request drains the node, which then exits.
    node.ended(HEAL_TIMEOUT).await?;
    scratch.discard()?;
    cluster.finish().await
}
