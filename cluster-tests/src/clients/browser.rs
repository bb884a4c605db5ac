//! A headless Chromium, controlled through the DevTools protocol.
//!
//! Messages are NUL-terminated JSON, exchanged over a pair of pipes.

use std::{
    collections::HashMap,
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::{Context, anyhow, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::oneshot,
    time::timeout,
};

use crate::{Scratch, host::tools::tool, limits, wait::wait_until};

/// Chromium flags, which disable GPU detection and background network traffic, and keep the
/// spacing of letters even in screenshots.
const FLAGS: [&str; 9] = [
    "--headless",
    "--font-render-hinting=none",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--remote-debugging-pipe",
];
/// Chromium reads commands from descriptor 3 and writes to 4.
const WITH_PIPES: &str = r#"exec "$0" "$@" 3<&0 4>&1 0</dev/null 1>&2"#;

/// A running browser. It exits when this value is dropped, or when the test process exits and
/// closes the pipe.
#[derive(Debug)]
pub struct Browser {
    child: Child,
    pipe: Arc<Pipe>,
    profile: Scratch,
}

impl Browser {
    /// Starts the binary named by `ROLLCALL_CHROMIUM`, or `chromium` from `PATH`. Returns `None` if
    /// there is neither; the test should then report NOT RUN.
    pub async fn start() -> anyhow::Result<Option<Self>> {
        let named = std::env::var_os("ROLLCALL_CHROMIUM").map(PathBuf::from);
        let Some(program) = named.or_else(|| tool("chromium")) else { return Ok(None) };
        let profile = Scratch::new("browser")?;
        let log = std::fs::File::create(profile.path().join("log"))?;
        let mut command = Command::new("sh");
        command.args(["-c", WITH_PIPES]).arg(&program).args(FLAGS);
        command.arg(format!("--user-data-dir={}", profile.directory("profile")?.display()));
        // Chromium refuses to run as root with the sandbox enabled.
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        let pipe = Arc::new(Pipe::new(child.stdin.take().context("browser stdin should be piped")?));
        tokio::spawn(read(child.stdout.take().context("browser stdout should be piped")?, pipe.clone()));
        Ok(Some(Self { child, pipe, profile }))
    }

    /// Opens `url` in a new tab and enables its DevTools events.
    pub async fn open(&self, url: &str) -> anyhow::Result<Page> {
        let target = self.pipe.ask(None, "Target.createTarget", json!({"url": url})).await?;
        let target = target["targetId"].clone();
        let attached = self
            .pipe
            .ask(None, "Target.attachToTarget", json!({"targetId": target, "flatten": true}))
            .await?;
        let session = attached["sessionId"].as_str().context("response has no session id")?.to_owned();
        let page = Page { session, pipe: self.pipe.clone() };
        for domain in ["Runtime.enable", "Network.enable", "Log.enable", "Audits.enable"] {
            page.ask(domain, json!({})).await?;
        }
        Ok(page)
    }

    /// Closes the browser and removes its profile. Call this when the test has passed.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        // The browser may exit without responding.
        self.pipe.ask(None, "Browser.close", json!({})).await.ok();
        timeout(limits::STOP_TIMEOUT, self.child.wait())
            .await
            .context("timed out waiting for the browser to exit")??;
        // Helper processes exit slightly later and may still write to the profile.
        wait_until("the browser profile is removed", limits::STOP_TIMEOUT, async || self.profile.discard())
            .await
    }
}

/// A page in a tab.
#[derive(Debug)]
pub struct Page {
    session: String,
    pipe: Arc<Pipe>,
}

impl Page {
    /// Evaluates `expression` in the page, awaiting the result if it is a promise.
    pub async fn eval(&self, expression: &str) -> anyhow::Result<Value> {
        let wanted = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let answer = self.ask("Runtime.evaluate", wanted).await?;
        let thrown = &answer["exceptionDetails"];
        ensure!(
            thrown.is_null(),
            "{expression} threw an exception in the page: {}\n{}",
            thrown["exception"],
            self.log()
        );
        Ok(answer["result"]["value"].clone())
    }

    pub async fn reload(&self) -> anyhow::Result<()> {
        self.ask("Page.reload", json!({})).await.map(drop)
    }

    /// Brings this tab to the front, which hides the other tabs.
    pub async fn show(&self) -> anyhow::Result<()> {
        self.ask("Page.bringToFront", json!({})).await.map(drop)
    }

    /// Types `text` into the focused field.
    pub async fn insert(&self, text: &str) -> anyhow::Result<()> {
        self.ask("Input.insertText", json!({"text": text})).await.map(drop)
    }

    /// Presses a key: `/`, `Enter`, `Escape`, or an arrow.
    pub async fn press(&self, key: &str) -> anyhow::Result<()> {
        // `Enter` activates a link only if the key code is set.
        let code = match key {
            "Enter" => 13,
            "Escape" => 27,
            "ArrowUp" => 38,
            "ArrowDown" => 40,
            _ => 0,
        };
        let text = if key == "Enter" { "\r" } else { key };
        let text = if text.len() == 1 { json!(text) } else { Value::Null };
        let mut event = json!({"type": "keyDown", "key": key, "windowsVirtualKeyCode": code});
        if !text.is_null() {
            event["text"] = text;
        }
        self.ask("Input.dispatchKeyEvent", event).await?;
        self.ask("Input.dispatchKeyEvent", json!({"type": "keyUp", "key": key})).await.map(drop)
    }

    /// Sets the viewport's width and height in CSS pixels, and the device pixels per CSS pixel.
    pub async fn resize(&self, (width, height): (u32, u32), scale: f64) -> anyhow::Result<()> {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": scale, "mobile": false});
        self.ask("Emulation.setScrollbarsHidden", json!({"hidden": true})).await?;
        self.ask("Emulation.setDeviceMetricsOverride", size).await.map(drop)
    }

    /// Takes a WebP screenshot of the viewport.
    pub async fn picture(&self) -> anyhow::Result<Vec<u8>> {
        let taken = self.ask("Page.captureScreenshot", json!({"format": "webp", "quality": 85})).await?;
        Ok(STANDARD.decode(taken["data"].as_str().context("response has no screenshot data")?)?)
    }

    /// Returns the page's exceptions, logged errors and Content Security Policy violations. Failed
    /// network requests are excluded.
    pub fn complaints(&self) -> Vec<String> {
        let events = self.pipe.events.lock();
        let mine = events.iter().filter(|event| event["sessionId"] == self.session.as_str());
        let complaints = mine.filter(|event| {
            let params = &event["params"];
            match event["method"].as_str() {
                Some("Runtime.exceptionThrown") => true,
                Some("Runtime.consoleAPICalled") => params["type"] == "error",
                Some("Audits.issueAdded") => params["issue"]["code"] == "ContentSecurityPolicyIssue",
                Some("Log.entryAdded") => {
                    params["entry"]["level"] == "error" && params["entry"]["source"] != "network"
                }
                _ => false,
            }
        });
        complaints.map(|event| event["params"].to_string()).collect()
    }

    /// Returns the status codes of responses from URLs containing `part`, including responses that
    /// the page's scripts may not read.
    pub fn statuses(&self, part: &str) -> Vec<u64> {
        let events = self.pipe.events.lock();
        let mine = events.iter().filter(|event| event["sessionId"] == self.session.as_str());
        let responses = mine.filter(|event| event["method"] == "Network.responseReceived");
        let responses = responses.map(|event| &event["params"]["response"]);
        let of_part = responses.filter(|one| one["url"].as_str().is_some_and(|url| url.contains(part)));
        of_part.filter_map(|one| one["status"].as_u64()).collect()
    }

    /// Returns the page's console output and exceptions.
    pub fn log(&self) -> String {
        let events = self.pipe.events.lock();
        let mine = events.iter().filter(|event| event["sessionId"] == self.session.as_str());
        let lines = mine.filter_map(|event| match event["method"].as_str()? {
            "Runtime.consoleAPICalled" => Some(event["params"]["args"].to_string()),
            "Runtime.exceptionThrown" => Some(event["params"]["exceptionDetails"].to_string()),
            _ => None,
        });
        format!("browser console: {}", lines.collect::<Vec<_>>().join("\n"))
    }

    async fn ask(&self, method: &str, params: Value) -> anyhow::Result<Value> {
        self.pipe.ask(Some(&self.session), method, params).await
    }
}

/// The DevTools connection, with its pending commands and received events.
#[derive(Debug)]
struct Pipe {
    commands: tokio::sync::Mutex<ChildStdin>,
    waiting: Mutex<HashMap<u64, oneshot::Sender<Value>>>,
    events: Mutex<Vec<Value>>,
    last_id: AtomicU64,
}

impl Pipe {
    fn new(commands: ChildStdin) -> Self {
        Self {
            commands: tokio::sync::Mutex::new(commands),
            waiting: Mutex::default(),
            events: Mutex::default(),
            last_id: AtomicU64::new(0),
        }
    }

    /// Sends a command, and waits for its result.
    async fn ask(&self, session: Option<&str>, method: &str, params: Value) -> anyhow::Result<Value> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let mut command = json!({"id": id, "method": method, "params": params});
        if let Some(session) = session {
            command["sessionId"] = session.into();
        }
        let (answer, answered) = oneshot::channel();
        self.waiting.lock().insert(id, answer);
        self.commands.lock().await.write_all(format!("{command}\0").as_bytes()).await?;
        let answered = timeout(limits::PAGE_TIMEOUT, answered).await;
        let mut answer =
            answered.with_context(|| format!("{method} timed out"))?.context("the browser has exited")?;
        match answer.get("error") {
            Some(error) => Err(anyhow!("{method}: {error}")),
            None => Ok(answer["result"].take()),
        }
    }
}

/// Dispatches responses to pending commands and stores events, until the browser exits.
async fn read(output: ChildStdout, pipe: Arc<Pipe>) {
    let (mut output, mut message) = (BufReader::new(output), Vec::new());
    while output.read_until(0, &mut message).await.is_ok_and(|read| read > 0) {
        message.pop();
        if let Ok(message) = serde_json::from_slice::<Value>(&message) {
            let asked = message["id"].as_u64().and_then(|id| pipe.waiting.lock().remove(&id));
            match asked {
                // The receiver is gone if the command timed out.
                Some(asked) => drop(asked.send(message)),
                None => pipe.events.lock().push(message),
            }
        }
        message.clear();
    }
    pipe.waiting.lock().clear();
}
