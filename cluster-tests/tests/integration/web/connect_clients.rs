//! Tests that stock Connect and gRPC clients work unchanged in Node.js, in a browser and in Python.

use std::{fs, path::Path, process::Stdio};

use anyhow::ensure;
use rollcall_cluster_tests::{
    DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, Scratch, WebSite, not_run, npm_packages, python_with,
    require_node_js, wait_until,
};
use rollcall_proto::FILE_DESCRIPTOR_SET;
use serde_json::{Value, json};
use tokio::process::Command;
use tonic_types::pb;

use super::{CLUSTER, PAGES};
use crate::sole_browser::SoleBrowser;

/// The JavaScript client code. [`expected`] returns its expected results.
const PLAY: &str = include_str!("pages/connect.js");
/// The descriptors of the API and its errors, for clients without generated code.
const DESCRIPTORS: &str = "api.binpb";

#[tokio::test(flavor = "multi_thread")]
async fn stock_connect_clients_handle_calls_errors_and_streams() -> anyhow::Result<()> {
    let Some(packages) = npm_packages("@connectrpc") else {
        not_run("the @connectrpc npm packages are not installed");
        return Ok(());
    };
    let Some(node) = require_node_js() else { return Ok(()) };
    let browser = SoleBrowser::start().await?;
    let (cluster, scratch) = (CLUSTER.acquire().await?, Scratch::new("connect")?);
    let descriptors = [FILE_DESCRIPTOR_SET, pb::FILE_DESCRIPTOR_SET].concat();
    fs::write(scratch.path().join(DESCRIPTORS), descriptors)?;
    let device =
        DeviceBuilder::new("for-connect", "connect").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let url = cluster.nodes[1].api_url();

    for version in ["1.1", "2"] {
        let seen = in_node_js(&node, &packages, scratch.path(), &url, version).await?;
        ensure!(seen == expected(), "unexpected results over HTTP/{version}: {seen}");
    }
    match browser {
        None => not_run("Chromium is not installed"),
        Some(browser) => {
            let directories =
                [("pages", PAGES.as_ref()), ("npm", packages.as_ref()), ("protos", scratch.path())];
            let site = WebSite::serve(&directories).await?;
            let page = browser.open(&format!("{}/pages/connect.html", site.origin())).await?;
            wait_until("the page has loaded its modules", HEAL_TIMEOUT, async || {
                ensure!(page.eval("typeof window.play").await? == "function", "{}", page.log());
                Ok(())
            })
            .await?;
            let seen = page.eval(&format!("window.play('{url}', '/protos/{DESCRIPTORS}')")).await?;
            ensure!(seen == expected(), "unexpected results in the browser: {seen}; {}", page.log());
            browser.finish().await?;
        }
    }
    device.shutdown().await;
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn python_connect_client_works_with_default_compression() -> anyhow::Result<()> {
    let Some(python) = python_with("import connectrpc, google.protobuf").await else {
        not_run("Python with connectrpc and protobuf is not installed");
        return Ok(());
    };
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/python/connect_caller.py");
    let expected = json!({
        "reply": "hello",
        "error": ["unknown", "EXECUTED"],
        "unknown_method": ["unimplemented", "NOT_EXECUTED"],
        "stream": ["start", "result", "summary"],
    });
    with_device("connect-python", async |url, descriptors| {
        let seen = json_output(Command::new(python).args([program, url]).arg(descriptors)).await?;
        ensure!(seen == json!([expected, expected]), "unexpected results for protobuf and JSON: {seen}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_js_works_with_and_without_gzip() -> anyhow::Result<()> {
    let Some(packages) = npm_packages("@grpc") else {
        not_run("the @grpc/grpc-js npm package is not installed");
        return Ok(());
    };
    let Some(node) = require_node_js() else { return Ok(()) };
    let expected = json!({
        "reply": "hello",
        "error": {"code": "UNKNOWN", "reason": "DEVICE_ERROR", "outcome": "EXECUTED"},
        "stream": ["hello", "start", "result", "summary"],
    });
    with_device("grpc-js", async |url, descriptors| {
        for compression in ["0", "2"] {
            let mut node = Command::new(&node);
            node.args(["--input-type=module", "--eval", include_str!("grpc_js.mjs")]).current_dir(&packages);
            node.arg(url.trim_start_matches("http://")).arg(descriptors).arg(compression);
            let seen = json_output(&mut node).await?;
            ensure!(seen == expected, "unexpected results with compression algorithm {compression}: {seen}");
        }
        Ok(())
    })
    .await
}

/// Runs `test` with a node's URL and a descriptor file, while another node holds a device of `group`.
async fn with_device(
    group: &str,
    test: impl AsyncFnOnce(&str, &Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let scratch = Scratch::new("clients")?;
    let descriptors = scratch.path().join(DESCRIPTORS);
    fs::write(&descriptors, [FILE_DESCRIPTOR_SET, pb::FILE_DESCRIPTOR_SET].concat())?;
    let device = DeviceBuilder::new(group, group).attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    test(&cluster.nodes[1].api_url(), &descriptors).await?;
    device.shutdown().await;
    scratch.discard()?;
    cluster.finish().await
}

async fn json_output(command: &mut Command) -> anyhow::Result<Value> {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn expected() -> Value {
    json!({
        "answer": "hello",
        "error": {"code": "Unknown", "message": "hello", "reason": "DEVICE_ERROR", "outcome": "EXECUTED"},
        "stream": ["start", "hello", "summary"],
    })
}

/// Runs the client in Node.js and returns its results.
async fn in_node_js(
    node: &Path,
    packages: &Path,
    descriptors: &Path,
    url: &str,
    version: &str,
) -> anyhow::Result<Value> {
    let descriptors = descriptors.join(DESCRIPTORS);
    let program = format!(
        "{PLAY}
         import {{ readFileSync }} from 'node:fs';
         import {{ createConnectTransport }} from '@connectrpc/connect-node';
         const transport = createConnectTransport({{ baseUrl: '{url}', httpVersion: '{version}' }});
         console.log(JSON.stringify(await play(transport, readFileSync('{}'))));",
        descriptors.display()
    );
    // An `--eval` script resolves packages from its working directory.
    let mut node = Command::new(node);
    json_output(node.args(["--input-type=module", "--eval", &program]).current_dir(packages)).await
}
