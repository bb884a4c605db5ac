//! Tests namespace quotas: the permission to change them, and their enforcement.

use std::{fs, process::Output};

use rollcall_server::config::table;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::{TestNode, apply, ask, assert_refused, succeeded};

/// A node with two administrators: `root` for the whole cluster, and `tenant` for the namespace
/// `shop`.
struct Tenants {
    node: TestNode,
    directory: TempDir,
}

impl Tenants {
    async fn start() -> Self {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut rules = String::new();
        for (name, namespace) in [("root", "*"), ("tenant", "shop")] {
            fs::write(directory.path().join(name), name).expect("failed to write the token file");
            let digest: String = Sha256::digest(name).iter().map(|byte| format!("{byte:02x}")).collect();
            rules += &format!(
                "[[tokens]]\nname = '{name}'\nsha256 = '{digest}'\n[[roles]]\nname = '{name}'\nmembers = ['token:{name}']\n\
                 allow = [{{ may = ['read', 'administer'], namespaces = ['{namespace}'], groups = ['*'] }}]\n"
            );
        }
        let path = directory.path().join("access.toml");
        fs::write(&path, rules).expect("failed to write the access rules");
        let node = TestNode::ready(&[(&table::ACCESS, path.to_str().expect("path should be UTF-8"))]).await;
        Self { node, directory }
    }

    fn token(&self, who: &str) -> String {
        self.directory.path().join(who).display().to_string()
    }

    async fn policy(&self, who: &str, flags: &[&str]) -> Output {
        let line = ["groups", "policy", "*", "--namespace", "shop", "--token-file", &self.token(who)];
        ask(&self.node, &[&line, flags].concat()).await
    }

    async fn apply(&self, who: &str, fields: &str) -> Output {
        let flags = ["--namespace", "shop", "--token-file", &self.token(who)];
        apply(&self.node, &format!("[[policies]]\n{fields}"), &flags).await
    }

    async fn stored(&self) -> Value {
        serde_json::from_str(&succeeded(&self.policy("tenant", &["--output", "json"]).await)).expect("JSON")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_cluster_administrators_can_change_quotas() {
    let cluster = Tenants::start().await;
    assert_refused(&cluster.apply("tenant", "quotas.webhooks = 9").await, "PERMISSION_DENIED");
    succeeded(&cluster.apply("root", "quotas.sample_bytes = '2MiB'").await);
    let shown = succeeded(&cluster.policy("root", &["--quota", "webhooks=3"]).await);
    assert!(shown.contains("sample_bytes=2MiB") && shown.contains("webhooks=3"), "{shown}");
    let quotas = json!({ "sample_bytes": 2 << 20, "webhooks": 3 });

    for fields in ["quotas = { sample_bytes = '4MiB', webhooks = 3 }", "quotas.webhooks = 3", "quotas = {}"] {
        assert_refused(&cluster.apply("tenant", fields).await, "administrator of the whole cluster");
    }
    assert_refused(&cluster.policy("tenant", &["--quota", "webhooks=none"]).await, "PERMISSION_DENIED");
    for fields in
        ["max_timeout = '5s'", "max_timeout = '9s'\nquotas = { sample_bytes = '2MiB', webhooks = 3 }"]
    {
        succeeded(&cluster.apply("tenant", fields).await);
        assert_eq!(cluster.stored().await["quotas"], quotas);
    }
    succeeded(&cluster.policy("tenant", &["--none"]).await);
    let stored = cluster.stored().await;
    assert_eq!((&stored["quotas"], &stored["max_timeout_seconds"]), (&quotas, &Value::Null));

    succeeded(&cluster.policy("root", &["--quota", "webhooks=none", "--quota", "sample_bytes=none"]).await);
    assert_eq!(cluster.stored().await["etag"], "");
    let in_group = cluster.apply("root", "group = 'sign'\nquotas.webhooks = 1").await;
    assert_refused(&in_group, "policies[0].quotas: are only allowed in the policy of a whole namespace");
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_count_is_limited_per_namespace() {
    let node = TestNode::ready(&[]).await;
    let groups = |count: u32| -> String {
        (0..count).map(|number| format!("[[policies]]\ngroup = 'g{number}'\nmax_timeout = '1s'\n")).collect()
    };
    let with_quota = |count: u32| format!("{}[[policies]]\nquotas.policies = {}\n", groups(count), count + 1);
    assert_refused(&apply(&node, &groups(9_376), &["--dry-run"]).await, "its limit is 9375");

    succeeded(&ask(&node, &["groups", "policy", "*", "--quota", "policies=0"]).await);
    assert_refused(&apply(&node, &groups(1), &[]).await, "`quotas.policies`");
    succeeded(&apply(&node, &with_quota(2), &[]).await);
    let one_more = ["groups", "policy", "sign", "--max-timeout", "1s"];
    assert_refused(&ask(&node, &one_more).await, "namespace `default` has 3 policies");
    succeeded(&ask(&node, &[&one_more[..], &["--namespace", "shop"]].concat()).await);
    let swap = "[[policies]]\ngroup = 'g0'\n[[policies]]\ngroup = 'sign'\nmax_timeout = '1s'\n";
    succeeded(&apply(&node, swap, &[]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn sample_quota_applies_only_to_its_namespace() {
    let node = TestNode::ready(&[]).await;
    let file = "policies = [{ group = 'sign', rules = [{ name = 'look', sample = {} }] }, \
                { group = 'sign', namespace = 'shop', rules = [{ name = 'look', sample = {} }] }, \
                { namespace = 'shop', quotas.sample_bytes = 0 }]";
    succeeded(&apply(&node, file, &[]).await);
    for (namespace, samples) in [("default", 1), ("shop", 0)] {
        assert_refused(&ask(&node, &["invoke", "sign", "echo", "--namespace", namespace]).await, "NO_DEVICE");
        let kept = succeeded(&ask(&node, &["calls", "tail", "*", "--namespace", namespace]).await);
        assert_eq!(kept.lines().count(), samples, "{kept}");
    }
}
