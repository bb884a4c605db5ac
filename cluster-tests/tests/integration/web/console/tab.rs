//! Operates the console in a browser tab, by the text that a user sees.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{HEAL_TIMEOUT, Page, wait_until};
use serde_json::{Value, json};

use super::token;

/// The part of the page that accepts input: the open dialog, or else the page without navigation.
const ACTIVE: &str = "(document.querySelector('dialog[open]') ?? document.querySelector('main'))";

pub(super) struct Tab {
    pub(super) page: Page,
}

impl Tab {
    /// Opens a link such as `#/devices`, and waits until it is rendered.
    pub(super) async fn go(&self, link: &str) -> anyhow::Result<()> {
        self.wait_for("Boolean(document.querySelector('main'))").await?;
        self.page.eval(&format!("void (location.hash = {})", json!(link))).await?;
        self.rendered().await
    }

    /// Waits for two frames. A change of the URL is handled in the first and rendered by the second.
    async fn rendered(&self) -> anyhow::Result<()> {
        let frames =
            "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done())))";
        self.page.eval(frames).await.map(drop)
    }

    /// Reloads the page, and waits until the new one is rendered.
    pub(super) async fn reload(&self) -> anyhow::Result<()> {
        self.page.eval("window.isOld = true").await?;
        self.page.reload().await?;
        self.wait_for("!window.isOld && Boolean(document.querySelector('main'))").await
    }

    /// Lets the next request for `method` reach the node, and discards its response.
    pub(super) async fn lose_response(&self, method: &str) -> anyhow::Result<()> {
        let script = format!(
            "void ((direct) => window.fetch = async (url, request) => {{
                const response = await direct(url, request);
                if (!url.endsWith('/{method}')) return response;
                window.fetch = direct;
                throw new TypeError('Failed to fetch');
            }})(fetch.bind(window))"
        );
        self.page.eval(&script).await.map(drop)
    }

    /// Like [`Self::lose_response`], for a method that is sent on a WebSocket.
    pub(super) async fn lose_socket_response(&self, method: &str) -> anyhow::Result<()> {
        let script = format!(
            "void ((direct) => WebSocket.prototype.send = function (message) {{
                direct.call(this, message);
                if (!String(message).includes('/{method}')) return;
                WebSocket.prototype.send = direct;
                this.onmessage = () => this.close();
            }})(WebSocket.prototype.send)"
        );
        self.page.eval(&script).await.map(drop)
    }

    /// Replaces `fetch` with `wrapper`, an async function of the API method, the request's body and
    /// a function that sends the request. It applies until [`Self::restore_network`].
    pub(super) async fn intercept(&self, wrapper: &str) -> anyhow::Result<()> {
        let script = format!(
            "window.direct ??= fetch.bind(window);
            void (window.fetch = (url, request) =>
                ({wrapper})(url.split('/').at(-1), request.body, () => direct(url, request)))"
        );
        self.page.eval(&script).await.map(drop)
    }

    pub(super) async fn restore_network(&self) -> anyhow::Result<()> {
        self.page.eval("void (window.fetch = direct)").await.map(drop)
    }

    /// Sends each request for `method` twice and returns the second response, as a browser does if a
    /// reused connection breaks before the response.
    pub(super) async fn resend(&self, method: &str) -> anyhow::Result<()> {
        self.intercept(&format!("async (method, _, send) => (method === '{method}' && await send(), send())"))
            .await
    }

    /// Lets the next request for `method` reach the node. Its response is lost, and later requests fail.
    pub(super) async fn disconnect_during(&self, method: &str) -> anyhow::Result<()> {
        self.page.eval("window.isCut = false").await?;
        self.intercept(&format!(
            "async (method, _, send) => {{
                const response = isCut || await send();
                if (isCut ||= method === '{method}') throw new TypeError('Failed to fetch');
                return response;
            }}"
        ))
        .await
    }

    /// Chooses a file with this content in the open dialog.
    pub(super) async fn choose_file(&self, content: &str) -> anyhow::Result<()> {
        let script = format!(
            "{{ const chosen = new DataTransfer(); chosen.items.add(new File([{}], 'fleet.csv'));
            void (document.querySelector('[name=file]').files = chosen.files) }}",
            json!(content)
        );
        self.page.eval(&script).await.map(drop)
    }

    /// Signs in with the token `name` on the Access page.
    pub(super) async fn switch_to(&self, name: &str) -> anyhow::Result<()> {
        self.go("#/access").await?;
        self.fill("token", &token(name)).await?;
        self.press_button("Use this token").await?;
        self.wait_for_text(&format!("You are token:{name}")).await
    }

    /// Returns the visible text, with each run of whitespace replaced by one space.
    pub(super) async fn text(&self) -> anyhow::Result<String> {
        let text = self.page.eval("document.body.innerText").await?;
        let text = text.as_str().context("page text should be a string")?;
        Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    pub(super) async fn wait_for_text(&self, wanted: &str) -> anyhow::Result<()> {
        wait_until(&format!("the page contains {wanted:?}"), HEAL_TIMEOUT, async || {
            let text = self.text().await?;
            ensure!(text.contains(wanted), "page text: {text}\n{}", self.page.log());
            Ok(())
        })
        .await
    }

    /// Waits until `expression` evaluates to true in the page.
    pub(super) async fn wait_for(&self, expression: &str) -> anyhow::Result<()> {
        wait_until(expression, HEAL_TIMEOUT, async || {
            let value = self.page.eval(expression).await?;
            ensure!(value == true, "got {value}; page text: {}\n{}", self.text().await?, self.page.log());
            Ok(())
        })
        .await
    }

    /// Waits until the links that open the rows of the page's tables have exactly these texts.
    pub(super) async fn wait_for_rows(&self, names: &[&str]) -> anyhow::Result<()> {
        let rows = "[...document.querySelectorAll('td a.row')].map((row) => row.textContent).join()";
        self.wait_for(&format!("{rows} === {}", json!(names.join(",")))).await
    }

    /// Clicks the first enabled button or link whose text starts with `text`.
    pub(super) async fn click(&self, text: &str) -> anyhow::Result<()> {
        self.click_in("a, button", text).await
    }

    /// Clicks the first enabled element that matches `selector` and whose text starts with `text`.
    pub(super) async fn click_in(&self, selector: &str, text: &str) -> anyhow::Result<()> {
        self.wait_for(&click_script(selector, text)).await?;
        self.rendered().await
    }

    /// Clicks a button that may reload the page.
    pub(super) async fn press_button(&self, text: &str) -> anyhow::Result<()> {
        self.wait_for(&click_script("button", text)).await
    }

    /// Replaces the text of the field called `name`, as by pasting.
    pub(super) async fn fill(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let field = format!("{ACTIVE}?.querySelector('[name={name}]')");
        self.wait_for(&format!(
            "((field) => Boolean(field) && (field.focus(), field.select(), true))({field})"
        ))
        .await?;
        self.page.insert(text).await?;
        self.rendered().await
    }

    /// Returns the text of the first element that matches `selector`.
    pub(super) async fn text_of(&self, selector: &str) -> anyhow::Result<String> {
        let element = format!("document.querySelector({})", json!(selector));
        self.wait_for(&format!("Boolean({element})")).await?;
        let text = self.page.eval(&format!("{element}.value ?? {element}.textContent")).await?;
        Ok(text.as_str().context("element text should be a string")?.to_owned())
    }

    /// Calls a method such as `RegistryService/GetDevice` as the operator, bypassing the console.
    pub(super) async fn api(&self, method: &str, request: Value) -> anyhow::Result<Value> {
        let post = post_script("operator", &format!("rollcall.v1.{method}"), &request.to_string());
        let response = self.page.eval(&format!("{post}.then((response) => response.json())")).await?;
        ensure!(response["code"].is_null(), "{method} failed: {response}");
        Ok(response)
    }

    /// Starts a call such as `kiosks/actions/echo` with the token `caller`, and ignores its result.
    pub(super) async fn start_call(&self, caller: &str, call: &str, payload: &str) -> anyhow::Result<()> {
        let post = post_script(caller, &format!("v1/groups/{call}"), payload);
        self.page.eval(&format!("void {post}.then((response) => response.text())")).await.map(drop)
    }

    /// Like [`Self::start_call`], but repeats the call, at most once per `interval_ms`, until the
    /// page is closed.
    pub(super) async fn keep_calling(
        &self,
        caller: &str,
        call: &str,
        payload: &str,
        interval_ms: u32,
    ) -> anyhow::Result<()> {
        let post = post_script(caller, &format!("v1/groups/{call}"), payload);
        let one_by_one = format!(
            "void (async () => {{ for (;;) await Promise.all([
                {post}.then((response) => response.text(), () => {{}}),
                new Promise((done) => setTimeout(done, {interval_ms})),
            ]) }})()"
        );
        self.page.eval(&one_by_one).await.map(drop)
    }
}

fn click_script(selector: &str, text: &str) -> String {
    format!(
        "((target) => Boolean(target) && (target.click(), true))([...{ACTIVE}?.querySelectorAll({}) ?? []]
            .find((one) => !one.disabled && one.checkVisibility() && one.textContent.startsWith({})))",
        json!(selector),
        json!(text)
    )
}

fn post_script(caller: &str, path: &str, body: &str) -> String {
    let headers =
        json!({"authorization": format!("Bearer {}", token(caller)), "content-type": "application/json"});
    format!(
        "fetch({}, {})",
        json!(format!("/{path}")),
        json!({"method": "POST", "headers": headers, "body": body})
    )
}
