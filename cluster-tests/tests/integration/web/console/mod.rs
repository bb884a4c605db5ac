//! Tests the web console in a browser.

mod accessibility;
mod call_form;
mod changes;
mod commands;
mod counts;
mod diagnoses;
mod enrolment;
mod files;
mod fleet;
mod pictures;
mod policies;
mod providers;
mod sign_in;
mod tab;

use std::{fs, path::PathBuf};

use anyhow::ensure;
use rollcall_cluster_tests::{Cluster, ClusterPlan, Scratch, not_run, tokens::sha256};

use self::tab::Tab;
use crate::sole_browser::SoleBrowser;

const DESKTOP: (u32, u32) = (1_480, 1_120);
const LAPTOP: (u32, u32) = (1_280, 800);
const PHONE: (u32, u32) = (360, 740);

/// The names in `[[tokens]]`. See [`token`] for their secrets.
const TOKENS: [&str; 6] = ["operator", "tenant", "checkout", "dashboard", "export", "gate"];

/// `operator` has full access, and `tenant` has one group of `acme`.
const ROLES: &str = r#"
    [[roles]]
    name = "operators"
    members = ["token:operator"]
    allow = [{ may = ["invoke", "read", "watch", "administer"], namespaces = ["*"], groups = ["*"], actions = ["*"] }]

    [[roles]]
    name = "services"
    members = ["token:checkout", "token:dashboard", "token:export"]
    allow = [{ may = ["invoke"], groups = ["*"], actions = ["*"] }]

    [[roles]]
    name = "tenants"
    members = ["token:tenant"]
    allow = [{ may = ["read"], namespaces = ["acme"], groups = ["lockers"] }]
"#;
/// Anyone may read and attach.
const PUBLIC_ROLE: &str = r#"
    [[roles]]
    name = "readers"
    members = ["anyone"]
    allow = [{ may = ["read", "watch", "attach"], groups = ["*"], devices = ["*"] }]
"#;

/// Returns the secret of the token `name`.
fn token(name: &str) -> String {
    format!("rollcall_secret-of-{name}")
}

/// Returns access rules that consist of `settings`, [`TOKENS`], [`ROLES`] and `more_roles`.
fn rules(settings: &str, more_roles: &str) -> String {
    let tokens =
        TOKENS.map(|name| format!("[[tokens]]\nname = '{name}'\nsha256 = '{}'\n", sha256(&token(name))));
    format!("{settings}\n{}{ROLES}{more_roles}", tokens.concat())
}

/// A cluster with access rules, and a browser tab with its console.
struct Fixture {
    cluster: Cluster,
    tab: Tab,
    scratch: Scratch,
    /// The nodes reload this file when it changes.
    access_file: PathBuf,
    browser: SoleBrowser,
}

impl Fixture {
    /// Returns `None` if no browser is installed.
    async fn start(plan: ClusterPlan) -> anyhow::Result<Option<Self>> {
        let Some(browser) = SoleBrowser::start().await? else {
            not_run("Chromium is not installed");
            return Ok(None);
        };
        let scratch = Scratch::new("console")?;
        let access_file = scratch.path().join("access.toml");
        fs::write(&access_file, rules("", PUBLIC_ROLE))?;
        let cluster = plan.flag("access", &access_file.display().to_string()).start().await?;
        let tab = Tab { page: browser.open(&format!("{}/console/", cluster.nodes[0].api_url())).await? };
        tab.page.resize(DESKTOP, 1.0).await?;
        Ok(Some(Self { cluster, tab, scratch, access_file, browser }))
    }

    /// Like [`Self::start`], and signs in as the operator.
    async fn signed_in(plan: ClusterPlan) -> anyhow::Result<Option<Self>> {
        let Some(fixture) = Self::start(plan).await? else { return Ok(None) };
        fixture.tab.switch_to("operator").await?;
        Ok(Some(fixture))
    }

    /// Grants `member` one more permission, and waits until all nodes have loaded it.
    async fn add_role(&self, member: &str, permission: &str) -> anyhow::Result<()> {
        let role = format!("[[roles]]\nname = 'added'\nmembers = ['{member}']\nallow = [{permission}]");
        fs::write(&self.access_file, rules("", &format!("{PUBLIC_ROLE}{role}")))?;
        for node in &self.cluster.nodes {
            node.hang_up()?;
            node.logged("the access rules have changed").await?;
        }
        Ok(())
    }

    /// Fails if the page threw an exception or violated the Content Security Policy.
    async fn finish(self) -> anyhow::Result<()> {
        let complaints = self.tab.page.complaints();
        ensure!(complaints.is_empty(), "{complaints:#?}");
        self.browser.finish().await?;
        self.cluster.finish().await?;
        self.scratch.discard()
    }
}
