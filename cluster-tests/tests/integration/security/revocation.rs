//! Tests that revoking a permission, credential or CA ends the affected streams and leaves the
//! others open.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use rollcall_agent::CloseCode;
use rollcall_cluster_tests::{
    Certificates, ForgedCertificate, HEAL_TIMEOUT, SPREAD_TIMEOUT, TestDevice, call,
    cluster::secured_cluster::{SHOP, SecuredCluster, is_refused, refused, rules},
    metric, retry_if_stalled, wait_until,
};
use rollcall_proto::{
    api::{
        InvokeStreamRequest, WatchDevicesRequest, invoke_stream_request::Kind,
        invoke_stream_response::Result as StreamResult,
    },
    client::Client,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

async fn loses_its_session(device: &TestDevice) -> anyhow::Result<()> {
    wait_until("the device has lost its session", HEAL_TIMEOUT, async || {
        ensure!(!device.state().is_attached(), "agent state is {:?}", device.state());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_permissions_take_effect_on_reload() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let own = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    secured.answer(SHOP, call("sign", "echo")).await?.context("call should succeed before the revocation")?;
    // An invalid rules file is ignored.
    secured.replace_rules("[[roles]]\nname = 7")?;
    wait_until("the failed reload is counted", HEAL_TIMEOUT, async || {
        let failed =
            metric(&secured.cluster.nodes[0], r#"rollcall_access_reloads_total{result="failed"}"#).await?;
        ensure!(failed == 1.0, "expected exactly one failed reload");
        Ok(())
    })
    .await?;
    secured
        .answer(SHOP, call("sign", "echo"))
        .await?
        .context("invalid rules file should leave the previous rules in effect")?;
    let failing = async || metric(&secured.cluster.nodes[0], "rollcall_access_reload_failing").await;
    ensure!(failing().await? == 1.0, "the reload should be reported as failing");
    // Remove the token's role and the phones' permission to attach.
    secured.replace_rules(&rules("kiosk").replace("certificate:phone-*", "certificate:tablet-*"))?;
    wait_until("the reload no longer fails", HEAL_TIMEOUT, async || {
        ensure!(failing().await? == 0.0, "the reload is still failing");
        Ok(())
    })
    .await?;
    wait_until("the token's permission is revoked", HEAL_TIMEOUT, async || {
        let answer = secured.answer(SHOP, call("sign", "echo")).await?;
        refused(&answer, Code::PermissionDenied).map(drop)
    })
    .await?;
    loses_its_session(&own).await?;
    own.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_changes_end_only_connections_that_lose_a_permission() -> anyhow::Result<()> {
    /// Longer than the node takes to review its streams after a reload.
    const REVIEW: Duration = Duration::from_secs(7);
    let secured = SecuredCluster::open().await?;
    let node = &secured.cluster.nodes[0];
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let session = device.attached(SPREAD_TIMEOUT).await?;
    let mut api = secured.api(&secured.token("shop", SHOP)?)?;
    let request = WatchDevicesRequest { group: "sign".into(), ..WatchDevicesRequest::default() };
    let mut watch = api.registry.watch_devices(request).await?.into_inner();
    let mut watch_end = async || loop {
        if let Err(status) = watch.message().await {
            return status;
        }
    };

    // The caller and the device each gain a group, and the device gains other IDs. Then they lose these
    // permissions, which they do not use.
    let wider = rules("shop").replace(r#"groups = ["sign"]"#, r#"groups = ["sign", "lamps"]"#);
    for rules in [wider.replace("{name}", "phone-*"), rules("shop")] {
        secured.replace_rules(&rules)?;
        node.hang_up()?;
        let ended = timeout(REVIEW, watch_end()).await;
        ensure!(ended.is_err(), "the caller's stream ended: {ended:?}");
        ensure!(device.attached(SPREAD_TIMEOUT).await? == session, "the device lost its session");
    }

    // The caller loses the group that it watches.
    secured.replace_rules(
        &rules("shop").replace(r#""watch"], groups = ["sign"]"#, r#""watch"], groups = ["lamps"]"#),
    )?;
    node.hang_up()?;
    let status = timeout(HEAL_TIMEOUT, watch_end()).await?;
    ensure!(status.message().contains("lost a permission"), "{status}");
    ensure!(device.attached(SPREAD_TIMEOUT).await? == session, "the device lost its session");
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_one_credential_keeps_the_others() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let stolen = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let other = secured.device_builder("phone-2", "sign", "phone-2")?.attach(&secured.devices()).await?;
    let before = other.attached(SPREAD_TIMEOUT).await?;
    secured.answer(SHOP, call("sign", "echo")).await?.context("call should succeed before the revocation")?;
    secured.replace_rules(&format!(r#"revoked = ["certificate:phone-1", "token:s*"]{}"#, rules("shop")))?;
    loses_its_session(&stolen).await?;
    is_refused(&stolen, CloseCode::Unauthenticated).await?;
    refused(&secured.answer(SHOP, call("sign", "echo")).await?, Code::Unauthenticated)?;
    ensure!(other.attached(SPREAD_TIMEOUT).await? == before, "unrevoked device lost its session");
    other.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_ca_ends_its_open_connections() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    // Reuse one connection, to check that removing the CA also affects established connections.
    let caller = secured.cluster.nodes[0].api()?;
    caller.call(call("sign", "echo")).await?;
    let trusted = secured.cluster.certificates()?.file("client-ca.pem");
    let ours = fs::read(&trusted)?;
    let others = Certificates::make(&secured.cluster.scratch().path().join("others"), &[], &["x"]).await?;
    fs::copy(others.file("client-ca.pem"), &trusted)?;
    secured.cluster.nodes[0].hang_up()?;
    wait_until("the caller is rejected as unauthenticated", HEAL_TIMEOUT, async || {
        let answer = caller.call(call("sign", "echo")).await.map(drop);
        refused(&answer, Code::Unauthenticated).map(drop)
    })
    .await?;
    loses_its_session(&device).await?;
    fs::write(&trusted, ours)?;
    secured.cluster.nodes[0].hang_up()?;
    device.attached(HEAL_TIMEOUT).await.context("device should reattach once its CA is trusted again")?;
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_when_their_certificate_expires_unless_renewed() -> anyhow::Result<()> {
    retry_if_stalled(outlive_a_certificate).await
}

async fn outlive_a_certificate() -> anyhow::Result<()> {
    /// The maximum time for which a stream or session may outlive its credential.
    const MAX_OVERRUN: Duration = Duration::from_secs(20);
    let secured = SecuredCluster::open().await?;
    let certificates = secured.cluster.certificates()?;
    let (begun, lasts) = (Instant::now(), Duration::from_secs(8));
    for (file, name) in
        [("phone-1", "phone-1"), ("phone-2", "phone-2"), ("watcher", "harness"), ("service", "harness")]
    {
        certificates.forge(file, &ForgedCertificate { lasts, ..ForgedCertificate::client(name) })?;
    }
    let forgotten = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let renewed = secured.device_builder("phone-2", "sign", "phone-2")?.attach(&secured.devices()).await?;
    let caller = secured.api(&certificates.access(Some("watcher"))?)?;
    caller.call(call("sign", "echo")).await.context("call should succeed while the certificate is valid")?;
    let watch = WatchDevicesRequest { group: "sign".into(), ..Default::default() };
    let mut watch = caller.registry.clone().watch_devices(watch).await?.into_inner();
    let renewing = Client::builder([secured.cluster.nodes[0].api_url()])
        .access(certificates.access(Some("service"))?)
        .build()?;
    renewing.invoke(call("sign", "echo")).await?;
    // The device and the client load these certificates when they are asked to reconnect.
    certificates.forge("phone-2", &ForgedCertificate::client("phone-2"))?;
    certificates.forge("service", &ForgedCertificate::client("harness"))?;
    let before = renewed.stats();
    let end = async {
        loop {
            match watch.message().await {
                Ok(Some(_)) => {}
                ended => return ended.map(drop),
            }
        }
    };
    let ended =
        timeout(lasts + MAX_OVERRUN, end).await.context("watch should end before the certificate expires")?;
    ensure!(ended.as_ref().is_err_and(|status| status.message().contains("expires soon")), "{ended:?}");
    sleep_until(begun + lasts + Duration::from_secs(1)).await;
    ensure!(caller.call(call("sign", "echo")).await.is_err(), "an expired certificate was accepted");
    loses_its_session(&forgotten).await?;
    renewed.attached(SPREAD_TIMEOUT).await?;
    ensure!(
        renewed.stats().lost == before.lost,
        "device with a renewed certificate lost its connection: {:?}",
        renewed.stats()
    );
    renewing
        .invoke(call("sign", "echo"))
        .await
        .context("call between renewed certificates should succeed")?;
    forgotten.shutdown().await;
    renewed.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_rules_apply_to_next_call_on_open_stream() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let mut api = secured.api(&secured.token("stream", SHOP)?)?;
    let (send, requests) = mpsc::channel(1);
    let mut answers = api.invoke.invoke_stream(ReceiverStream::new(requests)).await?.into_inner();
    let call_it = |tag| {
        let kind = Some(Kind::Call(call("sign", "echo").into()));
        send.send(InvokeStreamRequest { tag, kind })
    };
    call_it(1).await?;
    let first = answers.message().await?.and_then(|answer| answer.result);
    ensure!(matches!(first, Some(StreamResult::Response(_))), "{first:?}");
    secured.replace_rules(&rules("kiosk"))?;
    wait_until("the new rules are in effect", HEAL_TIMEOUT, async || {
        let answer = secured.answer(SHOP, call("sign", "echo")).await?;
        refused(&answer, Code::PermissionDenied).map(drop)
    })
    .await?;
    // The stream ends within seconds. Until then, its calls are denied.
    call_it(2).await.ok();
    match answers.message().await {
        Ok(Some(answer)) => {
            let denied =
                matches!(&answer.result, Some(StreamResult::Failure(it)) if it.message.contains("permitted"));
            ensure!(denied, "{answer:?}");
        }
        Ok(None) => anyhow::bail!("stream ended without an error status"),
        Err(status) => ensure!(status.code() == Code::Unauthenticated, "{status:?}"),
    }
    device.shutdown().await;
    secured.cluster.finish().await
}
