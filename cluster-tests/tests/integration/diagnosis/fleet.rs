//! A cluster with one device in every state.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    AgentProcess, Api, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, PendingCall, Proxy, ProxyMode,
    SPREAD_TIMEOUT, Scratch, TestDevice, call, sleep_for, tokens::sha256, wait_until,
};
use rollcall_proto::api::{DeviceHealth, GetDeviceStatusRequest, InvokeRequest};
use rollcall_router::limits::{DEVICE_QUEUE, SUSPECT_TIMEOUTS};
use rollcall_transport::{Access, AccessFiles};

/// Each device is alone in a group of the same name.
pub(super) const STATES: [(&str, DeviceHealth); 8] = [
    ("busy", DeviceHealth::Busy),
    ("detached", DeviceHealth::Detached),
    ("disabled", DeviceHealth::Disabled),
    ("ejected", DeviceHealth::Ejected),
    ("full", DeviceHealth::Busy),
    ("offline", DeviceHealth::Offline),
    ("ready", DeviceHealth::Ready),
    ("silent", DeviceHealth::Silent),
];

/// Longer than any test, so that the states do not change.
const FOREVER: Duration = Duration::from_secs(280);

/// Anonymous callers may do everything except call the action `secret`. `token:operator` may call all
/// groups of the cluster, and is therefore told if a device is disabled.
fn rules() -> String {
    format!(
        r#"
        revoked = ["token:former"]
        tokens = [
            {{ name = "shop", sha256 = "{}" }},
            {{ name = "former", sha256 = "{}" }},
            {{ name = "operator", sha256 = "{}" }},
        ]

        [[roles]]
        name = "everyone"
        members = ["anyone"]
        allow = [
            {{ may = ["read", "administer", "attach"], namespaces = ["*"], groups = ["*"], devices = ["*"] }},
            {{ may = ["invoke"], groups = ["*"], actions = ["echo", "sleep", "hang", "missing"] }},
        ]

        [[roles]]
        name = "shops"
        members = ["token:shop"]
        allow = [{{ may = ["invoke"], groups = ["ready"], actions = ["*"] }}]

        [[roles]]
        name = "operators"
        members = ["token:operator"]
        allow = [{{ may = ["read", "invoke"], namespaces = ["*"], groups = ["*"], actions = ["*"] }}]
        "#,
        sha256("shop"),
        sha256("former"),
        sha256("operator"),
    )
}

/// Two nodes. The second holds all sessions.
pub(super) struct Fleet {
    pub(super) cluster: Cluster,
    _devices: Vec<TestDevice>,
    _hung: AgentProcess,
    _proxies: [Proxy; 2],
    _calls: Vec<PendingCall>,
    scratch: Scratch,
}

impl Fleet {
    pub(super) async fn start() -> anyhow::Result<Self> {
        let scratch = Scratch::new("fleet")?;
        let access = scratch.path().join("access.toml");
        fs::write(&access, rules())?;
        let plan = ClusterPlan::of(2).flag("access", &access.display().to_string());
        let cluster = plan.flag("heartbeat-interval", "2m").start().await?;
        let holder = &cluster.nodes[1];
        let api = holder.api()?;
        let proxies = [Proxy::to(holder.device_socket())?, Proxy::to(holder.device_socket())?];
        let hung = AgentProcess::start_with(
            &scratch,
            &[holder.device_url()],
            "ejected",
            "ejected",
            &["echo=echo", "hang=block"],
            &["--capacity", "8"],
        )
        .await?;
        let mut devices = Vec::new();
        for (name, _) in STATES.into_iter().filter(|(name, _)| *name != "ejected") {
            let url = match name {
                "detached" => proxies[0].url(),
                "silent" => proxies[1].url(),
                _ => holder.device_url(),
            };
            let device =
                DeviceBuilder::new(name, name).label("tier", "gold").capacity(1).attach(&[url]).await?;
            if name == "offline" { device.shutdown().await } else { devices.push(device) }
        }
        wait_for(&api, "ejected", DeviceHealth::Ready).await?;
        let long = |request| InvokeRequest { timeout: FOREVER.try_into().ok(), ..request };
        let forever = u32::try_from(FOREVER.as_millis())?;
        let mut calls = vec![holder.start_call(long(sleep_for("busy", forever)))?];
        for _ in 0..=DEVICE_QUEUE {
            calls.push(holder.start_call(long(sleep_for("full", forever)))?);
        }
        proxies[0].set(ProxyMode::Reset);
        proxies[1].set(ProxyMode::Stall);
        calls.push(holder.start_call(long(call("silent", "echo")))?);
        let timeout = Duration::from_secs(1).try_into().ok();
        let hang = InvokeRequest { payload: forever.to_string().into(), timeout, ..call("ejected", "hang") };
        for _ in 0..SUSPECT_TIMEOUTS {
            calls.push(holder.start_call(hang.clone())?);
        }
        let disabled = holder.cli(&["devices", "disable", "disabled"]).await?;
        ensure!(disabled.code == Some(0), "{disabled:?}");
        for (name, health) in STATES {
            wait_for(&api, name, health).await?;
        }
        wait_for_queue(&api, "full", DEVICE_QUEUE).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        Ok(Self { cluster, _devices: devices, _hung: hung, _proxies: proxies, _calls: calls, scratch })
    }

    /// Returns a client of the first node that authenticates as `token:operator`.
    pub(super) fn operator(&self) -> anyhow::Result<Api> {
        let token = self.scratch.path().join("operator.token");
        fs::write(&token, "operator")?;
        let access = Access::load(AccessFiles { ca: None, identity: None, token: Some(token) })?;
        Api::at("n1", &self.cluster.nodes[0].api_url(), &access)
    }
}

pub(super) fn status_request(device: &str) -> GetDeviceStatusRequest {
    GetDeviceStatusRequest { device_id: device.into(), ..Default::default() }
}

pub(super) async fn wait_for(api: &Api, device: &str, health: DeviceHealth) -> anyhow::Result<()> {
    wait_until(&format!("{device} is {health:?}"), HEAL_TIMEOUT, async || {
        let status = api.registry.clone().get_device_status(status_request(device)).await?.into_inner();
        ensure!(status.device.as_ref().is_some_and(|it| it.health() == health), "{status:?}");
        Ok(())
    })
    .await
}

/// Waits until exactly `calls` calls are queued for `device`.
pub(super) async fn wait_for_queue(api: &Api, device: &str, calls: usize) -> anyhow::Result<()> {
    wait_until(&format!("{calls} calls wait for {device}"), HEAL_TIMEOUT, async || {
        let status = api.registry.clone().get_device_status(status_request(device)).await?.into_inner();
        let session = status.session.context("no session")?;
        ensure!(session.waiting as usize == calls, "{session:?}");
        Ok(())
    })
    .await
}
