//! Tests a web page as a device and as a caller.

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_cluster_tests::{HEAL_TIMEOUT, SPREAD_TIMEOUT, not_run, retry_if_stalled, tool, wait_until};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{Web, curl};

#[tokio::test(flavor = "multi_thread")]
async fn page_is_callable_through_other_nodes_and_reload_fails_pending_call() -> anyhow::Result<()> {
    retry_if_stalled(call_and_reload_a_page).await
}

async fn call_and_reload_a_page() -> anyhow::Result<()> {
    let Some(web) = Web::open().await? else { return Ok(()) };
    let [holder, other] = web.cluster.nodes.as_slice() else {
        anyhow::bail!("cluster should have two nodes")
    };
    let page = web.device("tab-1", &holder.device_url()).await?;
    let title = page.eval("document.title").await?;
    let title_of_page = "pages/title?device_id=tab-1";

    let answer = web.curl.call(&other.api_url(), title_of_page, &[]).await?;
    ensure!(answer.status == 200 && serde_json::from_slice::<Value>(&answer.body)? == title, "{answer:?}");
    ensure!(answer.header("rollcall-device-id") == "tab-1", "{answer:?}");
    match tool("grpcurl") {
        None => not_run("grpcurl is not installed"),
        Some(grpcurl) => {
            let request = json!({"group": "pages", "action": "title", "device_id": "tab-1"}).to_string();
            let address = other.api_url().replace("http://", "");
            let arguments = ["-plaintext", "-d", &request, &address, "rollcall.v1.InvokeService/Invoke"];
            let ran = Command::new(grpcurl).args(arguments).output().await?;
            ensure!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
            let answer: Value = serde_json::from_slice(&ran.stdout)?;
            let payload =
                STANDARD.decode(answer["payload"].as_str().context("reply should contain a payload")?)?;
            ensure!(serde_json::from_slice::<Value>(&payload)? == title, "{answer}");
        }
    }

    let in_flight =
        web.curl.command(&other.api_url(), "pages/never?device_id=tab-1&timeout=60s", &[]).spawn()?;
    wait_until("the handler has started", SPREAD_TIMEOUT, async || {
        ensure!(page.eval("window.started").await? == 1, "handler has not started");
        Ok(())
    })
    .await?;
    page.reload().await?;
    let answer = curl::answer(in_flight.wait_with_output().await?)?;
    // The node cannot determine whether the page executed the call.
    ensure!(answer.status == 424 && answer.header("rollcall-outcome") == "UNKNOWN", "{answer:?}");
    ensure!(serde_json::from_slice::<Value>(&answer.body)?["outcome"] == "UNKNOWN", "{}", answer.text());
    wait_until("the reloaded page is callable", HEAL_TIMEOUT, async || {
        let answer = web.curl.call(&other.api_url(), title_of_page, &[]).await?;
        ensure!(answer.status == 200, "{} {}", answer.status, answer.text());
        Ok(())
    })
    .await?;
    web.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_origin_can_neither_call_nor_attach() -> anyhow::Result<()> {
    let Some(web) = Web::open().await? else { return Ok(()) };
    let node = &web.cluster.nodes[0];
    let device = web.device("tab-2", &node.device_url()).await?;
    let foreign_origin = web.site.origin().replace("127.0.0.1", "localhost");
    let foreign = web.open_device(&foreign_origin, "intruder", &node.device_url()).await?;

    // Browsers let any page send a form-like request without a CORS preflight, so the node must
    // reject it.
    let url = format!("{}/v1/groups/pages/actions/never?device_id=tab-2&timeout=1s", node.api_url());
    let call = format!("fetch('{url}', {{method: 'POST', mode: 'no-cors', body: 'x'}}).then(() => 'sent')");
    ensure!(foreign.eval(&call).await? == "sent", "{}", foreign.log());
    ensure!(foreign.statuses("/v1/groups/") == [403], "{:?}", foreign.statuses("/v1/groups/"));
    ensure!(device.eval("window.started").await? == 0, "call from a disallowed origin reached the device");
    wait_until("the foreign page is refused as a device", SPREAD_TIMEOUT, async || {
        let state = foreign.eval("window.device?.state").await?;
        ensure!(state["code"] == "FORBIDDEN", "device state is {state}");
        Ok(())
    })
    .await?;

    // A page from an allowed origin can make the call and read the reply.
    let url = format!("{}/v1/groups/pages/actions/title?device_id=tab-2", node.api_url());
    let title =
        device.eval(&format!("fetch('{url}', {{method: 'POST'}}).then((answer) => answer.json())")).await?;
    ensure!(title == device.eval("document.title").await?, "{title}");
    web.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn page_sends_no_http_request_that_is_unsafe_to_repeat() -> anyhow::Result<()> {
    const SCRIPT: &str = "(async (api) => {
        const { Client } = await import('/rollcall-gateway/index.js');
        const client = new Client(api, { multiplex: false });
        const options = { device: 'careful-tab' };
        const blob = await client.call('pages', 'blob', 3_000_000, { ...options, metadata: { a: 'b', C: 'd' } });
        const large = await client.call('pages', 'title', new Uint8Array(2_000_000), options);
        const results = await Array.fromAsync(await client.broadcast('pages', 'title'));
        const resumed = await client.rollouts.resume('1').catch((error) => error.code);
        const own = await device.call('pages', 'title', undefined, options).then(() => 'replied', (error) => error.reason);
        const requests = performance.getEntriesByType('resource').filter((entry) => entry.initiatorType === 'fetch');
        const mine = results.find((result) => result.deviceId === options.device);
        return [blob.value.length, large.value, mine.answer.value, resumed, own, requests.length];
    })";
    let Some(web) = Web::open().await? else { return Ok(()) };
    let node = &web.cluster.nodes[0];
    let page = web.device("careful-tab", &node.device_url()).await?;
    let seen = page.eval(&format!("{SCRIPT}('{}')", node.api_url())).await?;
    assert_eq!(seen, json!([3_000_000, "Test device", "Test device", "not_found", "PERMISSION_DENIED", 0]));
    web.finish().await
}
