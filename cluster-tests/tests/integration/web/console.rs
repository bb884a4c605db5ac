//! Tests the web console in a browser, following an operator's typical tasks.
//!
//! With `UPDATE=1`, the test writes the screenshots for `docs/operating/console.md`.

use std::{fs, path::Path};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Browser, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Page, Scratch, not_run, tokens::sha256, tool,
    wait_until,
};
use serde_json::json;
use tokio::process::Command;

const PICTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/console");
const OPERATOR: &str = "the-token-of-an-operator";
/// A payload with characters that are special in shells and in HTML.
const PAYLOAD: &str = r#"{"it's": ["$HOME", "<b>", null]}"#;
/// A device ID that runs a script if the page renders it as HTML.
const HOSTILE: &str = "<img src=x onerror=\"document.title='hacked'\">";

/// Returns rules that allow anyone to read and attach, and give the token [`OPERATOR`] full access.
fn rules() -> String {
    format!(
        r#"
        [[tokens]]
        name = "operator"
        sha256 = "{}"

        [[roles]]
        name = "operators"
        members = ["token:operator"]
        allow = [{{ may = ["invoke", "read", "watch", "administer"], namespaces = ["*"], groups = ["*"], actions = ["*"] }}]

        [[roles]]
        name = "readers"
        members = ["anyone"]
        allow = [{{ may = ["read", "watch", "attach"], groups = ["*"], devices = ["*"] }}]
        "#,
        sha256(OPERATOR)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_can_find_and_call_devices_and_manage_groups() -> anyhow::Result<()> {
    let Some(browser) = Browser::start().await? else {
        not_run("Chromium is not installed");
        return Ok(());
    };
    let scratch = Scratch::new("console")?;
    let access = scratch.path().join("access.toml");
    fs::write(&access, rules())?;
    let cluster = ClusterPlan::of(3).flag("access", &access.display().to_string()).start().await?;
    let device = |id: &str| DeviceBuilder::new(id, "kiosks").label("site", "hz1").capacity(4);
    let kiosk = device("kiosk-1").attach(&cluster.device_urls()).await?;
    let console = Console { page: browser.open(&format!("{}/console/", cluster.nodes[0].api_url())).await? };

    // A read-only user sees no buttons that change state or make calls.
    console.wait_for_text("Healthy: tolerates the loss of 1 of 3 voters").await?;
    console.go("#/devices/kiosk-1").await?;
    console.wait_for_text("Connected to").await?;
    let buttons =
        console.page.eval("document.querySelectorAll('button, a.button, [href*=call]').length").await?;
    ensure!(buttons == 0, "read-only user should see no buttons, found {buttons}");

    // With the operator's token, the same page offers the operator's actions.
    console.go("#/access").await?;
    console.fill("token", OPERATOR).await?;
    console.click("Use this token").await?;
    console.wait_for_text("You are token:operator").await?;
    console.picture("access").await?;

    // The device list updates live, and renders IDs as text.
    console.go("#/devices").await?;
    console.wait_for_text("kiosk-1").await?;
    let newcomer = device("kiosk-2").attach(&cluster.device_urls()).await?;
    console.wait_for_text("kiosk-2").await?;
    newcomer.shutdown().await;
    console.soon("Boolean(document.querySelector('.mark.disconnected'))").await?;
    console.picture("devices").await?;
    let hostile = device(HOSTILE).attach(&cluster.device_urls()).await?;
    console.wait_for_text(HOSTILE).await?;

    // Use the keyboard to search, select the first row and open it.
    console.page.press("/").await?;
    console.page.insert("KIOSK site=hz1").await?;
    console.soon("document.querySelectorAll('a.row').length === 2").await?;
    console.page.press("ArrowDown").await?;
    console.page.press("Enter").await?;
    console.wait_for_text("Recent failures").await?;
    console.click("Call").await?;

    console.fill("action", "echo").await?;
    console.fill("payload", PAYLOAD).await?;
    console.click("Call").await?;
    console.wait_for_text("kiosk-1 replied").await?;
    console.wait_for_text("on the device").await?;
    console.picture("call").await?;
    console.curl_works(&scratch).await?;
    console.fill("action", "fail").await?;
    console.click("Call").await?;
    console.wait_for_text("The device ran the call.").await?;
    console.go("#/devices/kiosk-1").await?;
    console.wait_for_text("DEVICE_ERROR").await?;
    console.picture("device").await?;
    console.go("#/").await?;
    console.wait_for_text("p99").await?;
    console.picture("cluster").await?;

    // A saved policy takes effect immediately.
    console.go("#/groups").await?;
    console.wait_for_text("echo").await?;
    console.go("#/groups/kiosks").await?;
    console.fill("policy", r#"{"max_timeout": "0.2s"}"#).await?;
    console.picture("group").await?;
    console.click("Save").await?;
    console.wait_for_text("Saved the policy of kiosks").await?;
    console.click("Call").await?;
    console.fill("action", "sleep").await?;
    console.fill("payload", "5000").await?;
    console.click("Call").await?;
    console.wait_for_text("DEADLINE").await?;

    console.go("#/devices/kiosk-1").await?;
    console.click("Disable").await?;
    console.click("Disable this device?").await?;
    console.wait_for_text("kiosk-1 is disabled").await?;

    let complaints = console.page.complaints();
    ensure!(complaints.is_empty(), "{complaints:#?}");
    kiosk.shutdown().await;
    hostile.shutdown().await;
    browser.finish().await?;
    scratch.discard()?;
    cluster.finish().await
}

/// The console, open in a browser tab.
struct Console {
    page: Page,
}

impl Console {
    /// Follows a link.
    async fn go(&self, link: &str) -> anyhow::Result<()> {
        self.page.eval(&format!("void (location.hash = {})", json!(link))).await.map(drop)
    }

    /// Waits until the page contains `text`.
    async fn wait_for_text(&self, text: &str) -> anyhow::Result<()> {
        wait_until(&format!("the page contains {text:?}"), HEAL_TIMEOUT, async || {
            let page_text = self.page.eval("document.body.innerText").await?;
            let page_text = page_text.as_str().context("page text should be a string")?;
            ensure!(page_text.contains(text), "page text:\n{page_text}\n{}", self.page.log());
            Ok(())
        })
        .await
    }

    /// Clicks the button or link labelled `text`.
    async fn click(&self, text: &str) -> anyhow::Result<()> {
        let find =
            "[...document.querySelectorAll('main a, main button')].findLast((one) => one.textContent ===";
        self.soon(&format!("((it) => Boolean(it) && (it.click(), true))({find} {}))", json!(text))).await
    }

    /// Types `text` into the field called `name`.
    async fn fill(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let typed = "it.dispatchEvent(new Event('input'))";
        let find = format!("document.querySelector('[name={name}]')");
        self.soon(&format!("((it) => it && ((it.value = {}), {typed}))({find})", json!(text))).await
    }

    /// Waits until `expression` evaluates to true in the page.
    async fn soon(&self, expression: &str) -> anyhow::Result<()> {
        wait_until(expression, HEAL_TIMEOUT, async || {
            let value = self.page.eval(expression).await?;
            ensure!(value == true, "expression evaluated to {value}; {}", self.page.log());
            Ok(())
        })
        .await
    }

    /// Runs the `curl` command that the page shows for its call, in a directory that contains the
    /// token.
    async fn curl_works(&self, scratch: &Scratch) -> anyhow::Result<()> {
        if tool("curl").is_none() {
            not_run("curl is not installed");
            return Ok(());
        }
        fs::write(scratch.path().join("my.token"), OPERATOR)?;
        let command = self.page.eval("document.querySelector('.code pre').textContent").await?;
        let command = command.as_str().context("page should show a curl command")?;
        let ran = Command::new("sh").args(["-c", command]).current_dir(scratch.path()).output().await?;
        ensure!(ran.stdout == PAYLOAD.as_bytes(), "{command}\n{ran:?}");
        Ok(())
    }

    /// Saves a screenshot for the documentation if `UPDATE` is set.
    async fn picture(&self, name: &str) -> anyhow::Result<()> {
        if std::env::var_os("UPDATE").is_some() {
            let picture = self.page.picture(1_000, 640).await?;
            fs::write(Path::new(PICTURES).join(format!("{name}.webp")), picture)?;
        }
        Ok(())
    }
}
