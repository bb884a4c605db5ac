//! Makes calls in the console's call form.

use rollcall_cluster_tests::{AgentProcess, ClusterPlan};

use super::Fixture;

#[tokio::test(flavor = "multi_thread")]
async fn streamed_reply_is_shown_as_text_until_it_is_stopped_cut_or_complete() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, [fixture.cluster.nodes[0].device_url()]);
    let actions = [
        "tail=exec:sh -c 'echo \"<b>first</b> line\"; sleep 600'",
        "fail=exec:sh -c 'echo partial output; echo disk full >&2; exit 1'",
        "count=exec:seq 7 9",
    ];
    let _agent = AgentProcess::start(&fixture.scratch, &servers, "box-1", "boxes", &actions).await?;
    tab.go("#/call").await?;
    tab.fill("group", "boxes").await?;
    tab.click_in("label", "Stream the reply").await?;

    tab.fill("action", "tail").await?;
    tab.click_in("button.primary", "Call").await?;
    tab.wait_for_text("<b>first</b> line").await?;
    tab.click("Stop").await?;
    tab.wait_for_text("Stopped").await?;

    // The device has a capacity of 1, so these calls run only if the first handler has stopped.
    for (action, texts) in
        [("fail", &["partial output", "was cut", "disk full"][..]), ("count", &["7 8 9", "Complete"])]
    {
        tab.fill("action", action).await?;
        tab.click_in("button.primary", "Call").await?;
        for text in texts {
            tab.wait_for_text(text).await?;
        }
    }
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_runs_once_although_the_browser_repeats_http_requests() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, [fixture.cluster.nodes[0].device_url()]);
    let runs = tempfile::NamedTempFile::new()?;
    let action = format!("open=exec:sh -c 'echo >> {0}; echo run $(wc -l < {0})'", runs.path().display());
    let _agent = AgentProcess::start(&fixture.scratch, &servers, "door-1", "doors", &[&action]).await?;
    tab.go("#/call").await?;
    tab.intercept("async (_, __, send) => (await (await send()).text(), send())").await?;
    tab.fill("group", "doors").await?;
    tab.fill("action", "open").await?;
    tab.click_in("button.primary", "Call").await?;
    tab.wait_for_text("run 1").await?;
    tab.click_in("label", "Stream the reply").await?;
    tab.click_in("button.primary", "Call").await?;
    tab.wait_for_text("run 2").await?;
    fixture.finish().await
}
