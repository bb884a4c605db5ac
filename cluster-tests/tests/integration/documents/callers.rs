//! Builds the Go and Java callers as their documentation describes, and tests their outcomes and
//! retries.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Process, Proxy, ProxyMode, Scratch, TestDevice,
    cluster::secured_cluster::{SHOP, rules},
    not_run,
    tokens::TokenIssuer,
    tool, wait_until,
};

use super::{
    CALLING, addresses_of,
    play::{Meaning, run, set_up_tools},
    to_run,
};

/// The `<!-- run: … -->` markers of the code blocks that these tests run. All blocks of a language
/// run in order in one directory.
pub(crate) const MARKERS: [&str; 4] = ["go", "go by TLS", "java", "java by TLS"];

/// An action and payload that keep a handler running until it is cancelled.
const HANG: [&str; 3] = ["demo", "sleep", "3600000"];

#[tokio::test(flavor = "multi_thread")]
async fn go_example_reports_outcomes_and_retries_safely() -> anyhow::Result<()> {
    check("go", |directory| Example {
        program: directory.join("shop/shop"),
        arguments: Vec::new(),
        scheme: "dns:///",
        idempotent_flag: "-idempotent",
        log: directory.join("caller.log"),
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_example_reports_outcomes_and_retries_safely() -> anyhow::Result<()> {
    check("java", |directory| Example {
        program: tool("java").unwrap_or_default(),
        arguments: vec!["-cp".into(), directory.join("classes").display().to_string(), "Calling".into()],
        scheme: "http://",
        idempotent_flag: "-Didempotent=true",
        log: directory.join("caller.log"),
    })
    .await
}

/// The command line of a compiled example.
struct Example {
    program: PathBuf,
    arguments: Vec<String>,
    scheme: &'static str,
    idempotent_flag: &'static str,
    log: PathBuf,
}

impl Example {
    /// Starts a call, given as group, action and payload.
    fn start(&self, flags: &[&str], node: SocketAddr, call: [&str; 3]) -> anyhow::Result<Process> {
        let target = format!("{}{node}", self.scheme);
        let fixed: Vec<_> = self.arguments.iter().map(String::as_str).collect();
        Process::spawn("caller", &self.program, &[flags, &fixed, &[&target], &call].concat(), &self.log)
    }
}

async fn check(language: &str, example_in: impl FnOnce(&Path) -> Example) -> anyhow::Result<()> {
    let scratch = Scratch::new(language)?;
    let directory = scratch.path();
    if let Some(missing) = set_up_tools(language, directory).await? {
        not_run(format!("the {language} caller requires {missing}"));
        return scratch.discard();
    }

    let cluster = Cluster::start(1).await?;
    let device = DeviceBuilder::new("demo-1", "demo").capacity(8).attach(&cluster.device_urls()).await?;
    for (block, how) in to_run(CALLING, &[language])? {
        run(&block, &how, &addresses_of(&cluster), directory).await?;
    }
    let example = example_in(directory);
    check_outcomes(&example, api_address(&cluster)).await?;
    check_retries(&example, api_address(&cluster), &device).await?;
    drop(device);
    // The harness limits concurrent clusters, so holding one while starting another can deadlock.
    cluster.finish().await?;

    run_tls_blocks(language, directory).await?;
    scratch.discard()
}

/// Starts a node with TLS and the device `demo-2`. Its certificate directory has the credentials that
/// the documents name.
pub(crate) async fn secured_demo() -> anyhow::Result<(Cluster, TestDevice)> {
    let rules = rules("shop").replace("sign", "demo").replace("phone-", "demo-");
    let keys = TokenIssuer::new()?.key_set();
    let cluster = ClusterPlan::of(1).secured().access(&rules, &[("keys.json", &keys)]).start().await?;
    let certificates = cluster.certificates()?;
    certificates.renew(&[], &["shop", "demo-1", "demo-2"], 30).await?;
    fs::write(certificates.file("shop.token"), SHOP)?;
    let builder = DeviceBuilder::new("demo-2", "demo").access(certificates.access(Some("demo-2"))?);
    let device = builder.attach(&cluster.device_urls()).await?;
    Ok((cluster, device))
}

async fn run_tls_blocks(language: &str, directory: &Path) -> anyhow::Result<()> {
    let (cluster, device) = secured_demo().await?;
    for name in ["ca.pem", "shop.token"] {
        fs::copy(cluster.certificates()?.file(name), directory.join(name))?;
    }
    let node = api_address(&cluster).to_string();
    let meaning = Meaning::from([("rollcall.example.com:7400".to_owned(), node)]);
    for (block, how) in to_run(CALLING, &[&format!("{language} by TLS")])? {
        run(&block, &how, &meaning, directory).await?;
    }
    drop(device);
    cluster.finish().await
}

fn api_address(cluster: &Cluster) -> SocketAddr {
    let addresses = cluster.nodes[0].addresses;
    (addresses.host, addresses.api).into()
}

async fn check_outcomes(example: &Example, node: SocketAddr) -> anyhow::Result<()> {
    for (call, exit_code, expected) in [
        (["demo", "echo", "hello"], 0, "demo-1: hello"),
        (["nobody", "echo", ""], 1, "outcome=NOT_EXECUTED reason=NO_DEVICE"),
        (["demo", "fail", "no paper"], 1, "outcome=EXECUTED reason=DEVICE_ERROR"),
    ] {
        expect_without_retry(example.start(&[], node, call)?, exit_code, expected).await?;
    }
    Ok(())
}

/// Breaks the caller's connection while the handler runs. Only an idempotent call may be retried.
async fn check_retries(example: &Example, node: SocketAddr, device: &TestDevice) -> anyhow::Result<()> {
    let interrupted_call = async |flags: &[&str]| {
        let proxy = Proxy::to(node)?;
        let started = device.started();
        let caller = example.start(flags, proxy.address(), HANG)?;
        wait_until("the handler has started", HEAL_TIMEOUT, async || {
            ensure!(
                device.started() > started,
                "handler has not started; caller output:\n{}",
                caller.output()
            );
            Ok(())
        })
        .await?;
        proxy.set(ProxyMode::Reset);
        anyhow::Ok((caller, proxy))
    };

    let (caller, _proxy) = interrupted_call(&[]).await?;
    expect_without_retry(caller, 1, "outcome=UNKNOWN").await?;

    let (caller, _proxy) = interrupted_call(&[example.idempotent_flag]).await?;
    wait_until("the idempotent call is retried", HEAL_TIMEOUT, async || {
        ensure!(
            caller.output().contains("retrying"),
            "call was not retried; caller output:\n{}",
            caller.output()
        );
        Ok(())
    })
    .await
}

async fn expect_without_retry(mut caller: Process, exit_code: i32, expected: &str) -> anyhow::Result<()> {
    let status = caller.wait(HEAL_TIMEOUT).await?;
    let output = caller.output();
    ensure!(status.code() == Some(exit_code), "caller exited with unexpected {status}:\n{output}");
    ensure!(
        output.contains(expected) && !output.contains("retrying"),
        "expected {expected} without a retry:\n{output}"
    );
    Ok(())
}
