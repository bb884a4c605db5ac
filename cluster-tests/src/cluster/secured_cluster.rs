//! A cluster with TLS, access rules and a token issuer, and assertions for denied requests.

use std::fs;

use anyhow::{Context, ensure};
use rollcall_agent::{Access, AccessFiles, AgentState, CloseCode};
use rollcall_proto::api::InvokeRequest;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::{
    Api, Cluster, ClusterPlan, DeviceBuilder, Node, SPREAD_TIMEOUT, TestDevice,
    tokens::{TokenIssuer, seconds_from_now, sha256},
    wait_until,
};

/// A static token. Its owner may call `echo` in groups `sign*`.
pub const SHOP: &str = "a-token-that-nobody-guesses";

/// An access rule that grants every permission to the harness's certificate.
pub const OPERATOR_ROLE: &str = r#"
    [[roles]]
    name = "operators"
    members = ["certificate:harness"]
    allow = [{ may = ["invoke", "read", "watch", "administer", "attach"], namespaces = ["*"], groups = ["*"], actions = ["*"], devices = ["*"] }]
"#;

/// Returns access rules that contain [`OPERATOR_ROLE`], and a role that allows the certificate
/// `warden` to administer the group `bank`.
pub fn rules_with_warden() -> String {
    format!(
        r#"{OPERATOR_ROLE}
        [[roles]]
        name = "wardens"
        members = ["certificate:warden"]
        allow = [{{ may = ["administer"], namespaces = ["default"], groups = ["bank"] }}]
        "#
    )
}

/// A secured cluster, by default of one node, and a token issuer that it trusts.
pub struct SecuredCluster {
    pub cluster: Cluster,
    pub issuer: TokenIssuer,
}

impl SecuredCluster {
    /// Starts one node with [`rules`], and issues certificates for `phone-1` and `phone-2`.
    pub async fn open() -> anyhow::Result<Self> {
        Self::with(ClusterPlan::of(1), "keys.json", TokenIssuer::new()?).await
    }

    /// Starts `plan` with `issuer`. `keys` is the location of the issuer's key set in the access
    /// rules.
    pub async fn with(plan: ClusterPlan, keys: &str, issuer: TokenIssuer) -> anyhow::Result<Self> {
        let rules = rules("shop").replace("keys.json", keys);
        let plan = plan.secured().access(&rules, &[("keys.json", &issuer.key_set())]);
        let cluster = plan.start().await?;
        cluster.certificates()?.renew(&[], &["phone-1", "phone-2"], 30).await?;
        Ok(Self { cluster, issuer })
    }

    /// Writes `token` to `{name}.token` and returns credentials that use it.
    pub fn token(&self, name: &str, token: &str) -> anyhow::Result<Access> {
        let path = self.cluster.scratch().path().join(format!("{name}.token"));
        fs::write(&path, token)?;
        let ca = Some(self.cluster.certificates()?.file("ca.pem"));
        Ok(Access::load(AccessFiles { ca, identity: None, token: Some(path) })?)
    }

    /// Returns an API client for the first node.
    pub fn api(&self, access: &Access) -> anyhow::Result<Api> {
        Api::at("n1", &self.cluster.nodes[0].api_url(), access)
    }

    /// Makes a call with `token` and returns its status.
    pub async fn answer(&self, token: &str, request: InvokeRequest) -> anyhow::Result<Result<(), Status>> {
        Ok(self.api(&self.token("caller", token)?)?.call(request).await.map(drop))
    }

    /// Returns a builder for a device that presents the certificate of `client`.
    pub fn device_builder(
        &self,
        device_id: &str,
        group: &str,
        client: &str,
    ) -> anyhow::Result<DeviceBuilder> {
        Ok(DeviceBuilder::new(device_id, group).access(self.cluster.certificates()?.access(Some(client))?))
    }

    /// Replaces the access rules file and makes the first node reload it.
    pub fn replace_rules(&self, rules: &str) -> anyhow::Result<()> {
        fs::write(self.cluster.scratch().path().join("access.toml"), rules)?;
        self.cluster.nodes[0].hang_up()
    }

    /// Returns the nodes' device URLs.
    pub fn devices(&self) -> Vec<String> {
        self.cluster.device_urls()
    }
}

/// Returns access rules that register [`SHOP`] under the name `token`. Only the name `shop` has a
/// role.
pub fn rules(token: &str) -> String {
    format!(
        r#"
        [[issuers]]
        name = "corp"
        issuer = "https://issuer.test"
        audience = "rollcall"
        keys = "keys.json"
        roles_claim = "roles"

        [[tokens]]
        name = "{token}"
        sha256 = "{}"

        {OPERATOR_ROLE}

        [[roles]]
        name = "callers"
        members = ["token:shop*", "certificate:shop", "jwt:corp/alice"]
        allow = [
            {{ may = ["invoke"], groups = ["sign*"], actions = ["echo"] }},
            {{ may = ["read", "watch"], groups = ["sign"] }},
        ]

        [[roles]]
        name = "devices"
        members = ["certificate:phone-*", "jwt:corp/phone-*"]
        allow = [{{ may = ["attach"], groups = ["sign"], devices = ["{{name}}"] }}]

        [[roles]]
        name = "wardens"
        members = ["jwt:corp/warden"]
        allow = [{{ may = ["administer"], groups = ["sign"] }}]

        [[roles]]
        name = "wide"
        members = []
        allow = [{{ may = ["attach"], groups = ["wide"], devices = ["{{name}}"] }}]
        "#,
        sha256(SHOP)
    )
}

/// Returns JWT claims for `alice` that are valid for ten minutes.
pub fn claims() -> Value {
    json!({"iss": "https://issuer.test", "aud": "rollcall", "sub": "alice", "exp": seconds_from_now(600)})
}

/// Returns the claims for `alice` with the fields of `change` overridden.
pub fn claims_with(change: Value) -> Value {
    let mut claims = claims();
    for (key, value) in change.as_object().into_iter().flatten() {
        claims[key] = value.clone();
    }
    claims
}

/// Checks that `answer` is an error with `code`, and returns its message.
pub fn refused(answer: &Result<(), Status>, code: Code) -> anyhow::Result<String> {
    let status = answer.as_ref().err().context("request should be refused")?;
    ensure!(status.code() == code, "{status:?}");
    Ok(status.message().to_owned())
}

/// Waits until the device is refused with this code.
pub async fn is_refused(device: &TestDevice, expected: CloseCode) -> anyhow::Result<()> {
    wait_until("the device is refused", SPREAD_TIMEOUT, async || match device.state() {
        AgentState::Refused { code, .. } if code == expected => Ok(()),
        // The node rejected the connection before the device sent its id.
        AgentState::Waiting { why, .. } if expected == CloseCode::Forbidden => {
            ensure!(why.contains("not permitted"), "{why}");
            Ok(())
        }
        AgentState::Stopped(reason) if expected == CloseCode::Unauthenticated => {
            ensure!(reason.to_string().contains("UNAUTHENTICATED"), "{reason}");
            Ok(())
        }
        other => anyhow::bail!("agent state is {other:?}"),
    })
    .await
}

/// Waits for an audit log line that contains all of `words`.
pub async fn noted(node: &Node, words: &[&str]) -> anyhow::Result<()> {
    wait_until("the audit log contains the expected line", SPREAD_TIMEOUT, async || {
        let log = node.output()?;
        let mut lines = log.lines().filter(|line| line.contains(" audit: "));
        ensure!(
            lines.any(|line| words.iter().all(|word| line.contains(word))),
            "no audit line contains {words:?}"
        );
        Ok(())
    })
    .await
}
