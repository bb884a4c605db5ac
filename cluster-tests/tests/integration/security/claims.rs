//! Tests how a JWT's claims appear in `WhoAmI` and the audit log.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, call,
    cluster::secured_cluster::{SecuredCluster, claims_with, noted, refused, rules},
    tokens::TokenIssuer,
};
use rollcall_proto::api::{SetAccessRulesRequest, WhoAmIRequest};
use serde_json::json;
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn claims_appear_in_who_am_i_and_the_audit_log() -> anyhow::Result<()> {
    let secured = SecuredCluster::with(ClusterPlan::of(1), "keys.json", TokenIssuer::new()?).await?;
    let node = &secured.cluster.nodes[0];
    let fields = "roles_claim = ['realm', 'roles']\ngroups_claim = 'groups'\nname_claim = 'email'";
    let text = rules("shop").replace(r#"roles_claim = "roles""#, fields);
    secured.replace_rules(&text)?;
    node.logged("the access rules have changed").await?;
    let token = |role: &str| {
        secured
            .issuer
            .sign(&claims_with(json!({"sub": "u1", "email": "u@corp.test", "realm": {"roles": role}})))
    };

    let mut api = secured.api(&secured.token("operator", &token("operators"))?)?;
    let caller = api.cluster.who_am_i(WhoAmIRequest {}).await?.into_inner();
    ensure!(caller.display_name == "u@corp.test" && caller.roles == ["operators"], "{caller:?}");
    ensure!(matches!(&caller.notes[..], [one] if one.contains("groups_claim")), "{caller:?}");
    api.cluster.set_access_rules(SetAccessRulesRequest { text, ..Default::default() }).await?;

    noted(node, &["administrative action", "jwt:corp/u1", "u@corp.test"]).await?;

    for (role, what) in [("callers", "invoke reboot of sign"), ("none", "InvokeService/Invoke")] {
        refused(&secured.answer(&token(role), call("sign", "reboot")).await?, Code::PermissionDenied)?;
        noted(node, &["refused", what, "u@corp.test"]).await?;
    }
    secured.cluster.finish().await
}
