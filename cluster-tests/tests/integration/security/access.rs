//! Tests that access rules deny everything they do not allow, with the same error whether or not
//! the target exists.

use anyhow::{Context, ensure};
use prost_types::FieldMask;
use rollcall_agent::CloseCode;
use rollcall_cluster_tests::{
    Api, ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT, call,
    cluster::secured_cluster::{SHOP, SecuredCluster, claims, claims_with, is_refused, noted, refused},
    metric, refusal,
    tokens::{TokenIssuer, sha256},
    wait_until,
};
use rollcall_proto::api::{
    BroadcastRequest, CreateDeviceRequest, DisconnectDeviceRequest, EndStreamRequest, GetDeviceRequest,
    GetDeviceStatusRequest, InvokeRequest, ListDevicesRequest, ListStreamsRequest, UpdateDeviceRequest,
    WhoAmIRequest,
};
use serde_json::json;
use tonic::{Code, Status};

#[tokio::test(flavor = "multi_thread")]
async fn denial_does_not_reveal_whether_the_target_exists() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let mut messages = Vec::new();
    for (what, group, action) in [
        ("another group", "bank", "echo"),
        ("a group that does not exist", "nowhere", "echo"),
        ("another action", "sign", "blob"),
        ("an action that does not exist", "sign", "dance"),
    ] {
        let answer = secured.answer(SHOP, call(group, action)).await?;
        messages.push(refused(&answer, Code::PermissionDenied).context(what)?);
    }
    messages.dedup();
    ensure!(messages.len() == 1, "error messages differ: {messages:?}");
    let others = DeviceBuilder::new("phone-2", "bank")
        .access(secured.cluster.certificates()?.access(Some("harness"))?);
    let others = others.attach(&secured.devices()).await?;
    let named = |device: &str| InvokeRequest { device_id: device.into(), ..call("sign", "echo") };
    let theirs = secured.answer(SHOP, named("phone-2")).await?;
    let nobodys = secured.answer(SHOP, named("phone-3")).await?;
    let normalized_error = |answer: &Result<(), Status>| {
        answer.as_ref().err().map(|status| (status.code(), status.message().replace("phone-3", "phone-2")))
    };
    ensure!(
        normalized_error(&theirs).is_some() && normalized_error(&theirs) == normalized_error(&nobodys),
        "forbidden and unknown devices should fail identically: {theirs:?} vs. {nobodys:?}"
    );
    let api = secured.api(&secured.token("shop", SHOP)?)?;
    let mut registry = api.registry.clone();
    let listed = ListDevicesRequest { group: "sign".into(), ..Default::default() };
    ensure!(
        registry.list_devices(listed).await?.into_inner().devices.len() == 1,
        "caller should be able to list its own group"
    );
    let all = registry.list_devices(ListDevicesRequest::default()).await.map(drop);
    refused(&all, Code::PermissionDenied).context("listing all devices should be denied")?;
    let create = CreateDeviceRequest { device_id: "mine".into(), ..Default::default() };
    let created = registry.create_device(create).await.map(drop);
    refused(&created, Code::PermissionDenied).context("creating a device should be denied")?;
    let caller = api.cluster.clone().who_am_i(WhoAmIRequest {}).await?.into_inner();
    ensure!(
        (&*caller.name, caller.open) == ("token:shop", false) && caller.roles == ["callers"],
        "{caller:?}"
    );
    let may = |method: &str| caller.methods.iter().any(|known| known.ends_with(method));
    ensure!(may("/Invoke") && may("/GetDeviceStatus") && !may("/CreateDevice"), "{caller:?}");
    let unknown =
        secured.api(&secured.token("unknown", "unknown")?)?.cluster.who_am_i(WhoAmIRequest {}).await;
    refused(&unknown.map(drop), Code::Unauthenticated).context("unknown token should be rejected")?;
    let hidden = GetDeviceRequest { device_id: "phone-9".into(), ..Default::default() };
    refused(&registry.get_device(hidden).await.map(drop), Code::NotFound)?;
    let get = GetDeviceRequest { device_id: "phone-1".into(), ..Default::default() };
    ensure!(
        registry.get_device(get).await.is_ok(),
        "caller should be able to read a device in its own group"
    );
    let status = |device: &str| GetDeviceStatusRequest { device_id: device.into(), ..Default::default() };
    let fails =
        InvokeRequest { payload: "a secret".into(), request_id: "r-1".into(), ..call("sign", "fail") };
    ensure!(
        secured.cluster.nodes[0].api()?.call(fails).await.is_err(),
        "call to the `fail` action should fail"
    );
    let seen = registry.get_device_status(status("phone-1")).await?.into_inner();
    ensure!(seen.session.is_some() && seen.failed_calls.len() == 1, "{seen:?}");
    ensure!(
        !format!("{seen:?}").contains("a secret"),
        "status leaks the error of an action that the caller may not invoke: {seen:?}"
    );
    refused(&registry.get_device_status(status("phone-2")).await.map(drop), Code::NotFound)?;
    let removed =
        api.cluster.clone().remove_node(rollcall_proto::api::RemoveNodeRequest { name: "n1".into() }).await;
    refused(&removed.map(drop), Code::PermissionDenied).context("removing a node should be denied")?;
    // Operators may list and create devices, and the audit log records the creation.
    secured.cluster.nodes[0].api()?.registry.clone().list_devices(ListDevicesRequest::default()).await?;
    let create = CreateDeviceRequest { device_id: "theirs".into(), ..Default::default() };
    secured.cluster.nodes[0].api()?.registry.clone().create_device(create).await?;
    let node = &secured.cluster.nodes[0];
    let act = ["administrative action", "certificate:harness", "127.0.0.1", "device default/theirs", "Ok"];
    noted(node, &act).await?;
    noted(node, &["refused", "token:shop", "127.0.0.1", "invoke echo of bank"]).await?;
    others.shutdown().await;
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_admin_can_change_only_that_groups_devices() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let own = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let others = DeviceBuilder::new("phone-2", "bank")
        .access(secured.cluster.certificates()?.access(Some("harness"))?);
    let others = others.attach(&secured.devices()).await?;
    let token = secured.issuer.sign(&claims_with(json!({"sub": "warden"})));
    let api = secured.api(&secured.token("warden", &token)?)?;
    let registry = &api.registry;
    let create = async |device_id: &str, groups: &[&str]| {
        let groups = groups.iter().map(ToString::to_string).collect();
        let wanted = CreateDeviceRequest { device_id: device_id.into(), groups, ..Default::default() };
        registry.clone().create_device(wanted).await.map(drop)
    };
    let update = async |device_id: &str, path: &str, groups: &[&str]| {
        let wanted = UpdateDeviceRequest {
            device_id: device_id.into(),
            groups: groups.iter().map(ToString::to_string).collect(),
            enabled: true,
            update_mask: Some(FieldMask { paths: vec![path.to_owned()] }),
            ..Default::default()
        };
        registry.clone().update_device(wanted).await.map(drop)
    };
    let disconnect = async |device_id: &str| {
        let wanted = DisconnectDeviceRequest { device_id: device_id.into(), ..Default::default() };
        registry.clone().disconnect_device(wanted).await.map(drop)
    };
    let list_streams = async |device_id: &str| {
        let wanted = ListStreamsRequest { device_id: device_id.into(), ..Default::default() };
        api.streams().list_streams(wanted).await.map(drop)
    };
    let end_stream = EndStreamRequest { device_id: "phone-2".into(), id: "1".into(), ..Default::default() };
    list_streams("phone-1").await?;
    create("phone-3", &["sign"]).await?;
    update("phone-1", "enabled", &[]).await?;
    update("phone-3", "groups", &["sign"]).await?;
    disconnect("phone-1").await?;
    let denied = [
        ("creating a device with no assigned groups", create("phone-4", &[]).await),
        ("creating a device in another group", create("phone-4", &["sign", "bank"]).await),
        ("moving a device out of the group", update("phone-3", "groups", &["bank"]).await),
        ("clearing a device's assigned groups", update("phone-3", "groups", &[]).await),
        ("moving another group's device into the group", update("phone-2", "groups", &["sign"]).await),
        ("updating another group's device", update("phone-2", "enabled", &[]).await),
        ("disconnecting another group's device", disconnect("phone-2").await),
        ("listing another group's streams", list_streams("phone-2").await),
        ("ending another group's stream", api.streams().end_stream(end_stream).await.map(drop)),
        ("updating an unknown device", update("phone-9", "enabled", &[]).await),
        ("disconnecting an unknown device", disconnect("phone-9").await),
    ];
    let denials = denied.iter().map(|(what, answer)| refused(answer, Code::PermissionDenied).context(*what));
    let mut messages = denials.collect::<anyhow::Result<Vec<_>>>()?;
    messages.dedup();
    ensure!(messages.len() == 1, "error messages differ: {messages:?}");
    others.shutdown().await;
    own.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_identity_must_match_its_credentials() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let own = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    for (what, device_id, group) in
        [("another device's ID", "phone-2", "sign"), ("a forbidden group", "phone-1", "bank")]
    {
        let impostor = secured.device_builder(device_id, group, "phone-1")?.start(&secured.devices());
        is_refused(&impostor, CloseCode::Forbidden).await.context(what)?;
        impostor.shutdown().await;
    }
    let nobody = DeviceBuilder::new("phone-2", "sign").access(secured.cluster.certificates()?.access(None)?);
    let nobody = nobody.start(&secured.devices());
    is_refused(&nobody, CloseCode::Unauthenticated)
        .await
        .context("device without credentials should be rejected")?;
    let caller =
        DeviceBuilder::new("alice", "sign").access(secured.token("alice", &secured.issuer.sign(&claims()))?);
    let caller = caller.start(&secured.devices());
    is_refused(&caller, CloseCode::Forbidden)
        .await
        .context("caller credentials should not allow attaching")?;
    // None of these attempts has affected the real device.
    let before = own.attached(SPREAD_TIMEOUT).await?;
    secured
        .answer(SHOP, call("sign", "echo"))
        .await?
        .context("legitimate device should still be callable")?;
    ensure!(own.attached(SPREAD_TIMEOUT).await? == before, "legitimate device lost its session");
    own.shutdown().await;
    secured.cluster.finish().await
}

/// Repeats a request until it is rate limited.
async fn too_many(ask: impl AsyncFn() -> Result<(), Status>) -> anyhow::Result<()> {
    for _ in 0..1_000 {
        let Err(status) = ask().await else { continue };
        let refused = refusal::<()>(Err(status))?;
        ensure!(refused.brief() == (Code::ResourceExhausted, "RATE_LIMITED", "NOT_EXECUTED"), "{refused:?}");
        ensure!(refused.retry_info, "rate limit error should include retry info: {refused:?}");
        return Ok(());
    }
    anyhow::bail!("none of 1000 requests was rate limited")
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_rate_limit_affects_only_the_offender() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(1).flag("caller-rate", "20");
    let secured = SecuredCluster::with(plan, "keys.json", TokenIssuer::new()?).await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let limited_caller = secured.api(&secured.token("shop", SHOP)?)?;
    let all = || BroadcastRequest { group: "sign".into(), action: "echo".into(), ..Default::default() };
    too_many(async || limited_caller.call(call("sign", "echo")).await.map(drop))
        .await
        .context("calls should be rate limited")?;
    too_many(async || limited_caller.invoke.clone().broadcast(all()).await.map(drop))
        .await
        .context("broadcasts should be rate limited")?;
    let device_of_group = || GetDeviceRequest { device_id: "phone-1".into(), ..Default::default() };
    too_many(async || limited_caller.registry.clone().get_device(device_of_group()).await.map(drop))
        .await
        .context("reads should be rate limited")?;
    secured
        .answer(&secured.issuer.sign(&claims()), call("sign", "echo"))
        .await?
        .context("other callers should not be rate limited")?;
    let limited =
        metric(&secured.cluster.nodes[0], r#"rollcall_calls_rate_limited_total{limit="caller_rate"}"#)
            .await?;
    ensure!(limited > 0.0, "rate-limited calls should be counted");
    wait_until("the rate-limited caller is admitted again", SPREAD_TIMEOUT, async || {
        Ok(limited_caller.call(call("sign", "echo")).await.map(drop)?)
    })
    .await?;
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn previous_group_administrator_cannot_reclaim_device() -> anyhow::Result<()> {
    let rules = format!(
        r#"
        [[tokens]]
        name = "old"
        sha256 = "{}"

        [[roles]]
        name = "operators"
        members = ["certificate:harness"]
        allow = [{{ may = ["read", "administer"], namespaces = ["*"], groups = ["*"] }}]

        [[roles]]
        name = "old"
        members = ["token:old"]
        allow = [{{ may = ["administer"], groups = ["old"] }}]
        "#,
        sha256("the-token-of-old"),
    );
    let cluster = ClusterPlan::of(1).secured().access(&rules, &[]).start().await?;
    let mut operator = cluster.nodes[0].api()?.registry.clone();
    let anonymous = cluster.certificates()?.access(None)?;
    let mut previous = Api::at("old", &cluster.nodes[0].api_url(), &anonymous)?.registry.clone();
    let assign = |group: &str| UpdateDeviceRequest {
        device_id: "board".into(),
        groups: vec![group.into()],
        update_mask: Some(FieldMask { paths: vec!["groups".into()] }),
        ..Default::default()
    };
    let take_back = || -> anyhow::Result<_> {
        let mut request = tonic::Request::new(assign("old"));
        request.metadata_mut().insert("authorization", "Bearer the-token-of-old".parse()?);
        Ok(request)
    };
    operator.create_device(CreateDeviceRequest { device_id: "board".into(), ..Default::default() }).await?;
    for round in 0..30 {
        operator.update_device(assign("old")).await?;
        previous
            .update_device(take_back()?)
            .await
            .context("update should succeed while the device is in the administrator's group")?;
        let (handed_over, _either) =
            tokio::join!(operator.update_device(assign("new")), previous.update_device(take_back()?));
        handed_over?;
        let get = GetDeviceRequest { device_id: "board".into(), ..Default::default() };
        let groups = operator.get_device(get).await?.into_inner().device.unwrap_or_default().groups;
        ensure!(groups == ["new"], "round {round}: device ended up in groups {groups:?}");
    }
    cluster.finish().await
}
