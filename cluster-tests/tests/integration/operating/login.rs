//! Tests `rollcall login`, `rollcall logout` and token renewal against a real identity provider.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    AgentProcess, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, IdentityProvider, Process, Scratch,
    binaries, wait_until,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

const OPERATOR: &str = "jwt:corp/operator";
/// Lets the harness start the cluster and attach devices.
const PUBLIC_RULES: &str = r#"
    revoked = ["jwt:corp/banned"]

    [[roles]]
    name = "public"
    members = ["anyone"]
    allow = [{ may = ["read", "attach"], groups = ["*"], devices = ["*"] }]
"#;

/// A node that trusts a provider, and a configuration directory with the context `prod` for it.
struct Fixture {
    cluster: Cluster,
    provider: IdentityProvider,
    home: Scratch,
    rollcall: &'static Path,
}

impl Fixture {
    async fn start() -> anyhow::Result<Option<Self>> {
        let Some(provider) = IdentityProvider::start().await? else { return Ok(None) };
        let home = Scratch::new("login")?;
        let rules = home.path().join("access.toml");
        fs::write(&rules, format!("{PUBLIC_RULES}{}", provider.rules()))?;
        let cluster = ClusterPlan::of(1).flag("access", &rules.display().to_string()).start().await?;
        provider.discovered_by(&cluster.nodes[0]).await?;
        let add = format!("context add prod --use --addr {}", cluster.nodes[0].api_url());
        let fixture = Self { cluster, provider, home, rollcall: &binaries().await?.rollcall };
        fixture.run(&add, 0, "prod").await?;
        Ok(Some(fixture))
    }

    fn spawn(&self, line: &str) -> anyhow::Result<Process> {
        let prefix =
            [format!("XDG_CONFIG_HOME={}", self.home.path().display()), self.rollcall.display().to_string()];
        let arguments: Vec<_> = prefix.iter().map(String::as_str).chain(line.split(' ')).collect();
        let log = self.home.path().join(format!("{:x}.log", rand::random::<u64>()));
        Process::spawn(line, Path::new("env"), &arguments, &log)
    }

    async fn run(&self, line: &str, code: i32, text: &str) -> anyhow::Result<()> {
        ends(self.spawn(line)?, code, text).await
    }

    /// Starts `line`, and approves its code as `user`.
    async fn approved(&self, line: &str, user: &str) -> anyhow::Result<Process> {
        let login = self.spawn(line)?;
        self.provider.decide(&word_after(&login, "on any device:").await?, user).await?;
        Ok(login)
    }

    async fn sign_in(&self) -> anyhow::Result<()> {
        ends(self.approved("login", "operator").await?, 0, OPERATOR).await
    }

    /// Returns the file of the only sign-in that has this extension.
    fn file(&self, extension: &str) -> anyhow::Result<PathBuf> {
        let entry =
            fs::read_dir(self.home.path().join("rollcall/logins"))?.next().context("no sign-in")??;
        Ok(entry.path().with_extension(extension))
    }

    /// Makes the CLI consider its token expired, although the node still accepts it.
    fn expire(&self) -> anyhow::Result<()> {
        let mut session: Value = serde_json::from_slice(&fs::read(self.file("json")?)?)?;
        session["received_at"]["secs_since_epoch"] = 1.into();
        Ok(fs::write(self.file("json")?, session.to_string())?)
    }

    /// Waits until the node rejects `token`.
    async fn rejects(&self, token: &[u8]) -> anyhow::Result<()> {
        let copy = self.home.path().join("copy.token");
        fs::write(&copy, token)?;
        let line = format!("whoami --token-file {}", copy.display());
        wait_until("the token is rejected", HEAL_TIMEOUT, async || {
            self.run(&line, 1, "UNAUTHENTICATED").await
        })
        .await
    }

    async fn finish(self) -> anyhow::Result<()> {
        self.cluster.finish().await?;
        self.provider.finish()?;
        self.home.discard()
    }
}

/// Checks that `process` prints `text` and exits with `code`.
async fn ends(mut process: Process, code: i32, text: &str) -> anyhow::Result<()> {
    let status = process.wait(Duration::from_secs(60)).await?;
    let output = process.output();
    ensure!(
        status.code() == Some(code) && output.contains(text),
        "expected {code} and {text:?}, got {status}: {output}"
    );
    Ok(())
}

/// Waits until `process` has printed `text`, and returns the next word.
async fn word_after(process: &Process, text: &str) -> anyhow::Result<String> {
    wait_until(&format!("the command prints {text:?}"), HEAL_TIMEOUT, async || {
        let output = process.output();
        let word =
            output.split_once(text).and_then(|(_, rest)| rest.trim_start().split_once(char::is_whitespace));
        Ok(word.with_context(|| output.clone())?.0.to_owned())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn login_saves_private_tokens_and_logout_revokes_them() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    let address = fixture.cluster.nodes[0].api_url();
    fixture.run(&format!("login --addr {address}"), 2, "rollcall context add NAME").await?;
    fixture.sign_in().await?;
    let files = [fixture.file("token")?, fixture.file("json")?];
    for file in &files {
        assert_eq!(fs::metadata(file)?.permissions().mode() & 0o777, 0o600);
    }

    // A failed sign-in leaves the previous one intact.
    ends(fixture.approved("login", "").await?, 1, "access_denied").await?;
    ends(fixture.approved("login", "banned").await?, 1, "the node rejected its ID token").await?;
    fixture.run("whoami", 0, OPERATOR).await?;

    fixture.run("logout", 0, "signed out of prod").await?;
    assert_eq!(fixture.provider.count("revoked").await?, 1);
    assert!(!files.iter().any(|file| file.exists()));
    fixture.run("whoami", 0, "anyone").await?;
    fixture.run("logout", 0, "not signed in").await?;

    fixture.sign_in().await?;
    fixture.run("context remove prod", 0, "deleted the sign-in").await?;
    assert!(!files.iter().any(|file| file.exists()));

    let own = fixture.home.path().join("own.token");
    fs::write(&own, "rollcall_own")?;
    fixture
        .run(&format!("context add own --use --addr {address} --token-file {}", own.display()), 0, "own")
        .await?;
    fixture.run("login", 2, "already uses the token").await?;
    fixture.run("logout", 0, "not signed in").await?;
    assert_eq!(fs::read_to_string(own)?, "rollcall_own");
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_commands_share_one_refresh_at_a_slow_provider() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    let provider = &fixture.provider;
    fixture.sign_in().await?;
    fixture.expire()?;
    provider.set(json!({"mode": "slow"})).await?;
    let commands = [fixture.spawn("whoami")?, fixture.spawn("whoami")?];
    for command in &commands {
        word_after(command, "waiting for the identity provider").await?;
    }
    provider.set(json!({"mode": "up"})).await?;
    for command in commands {
        ends(command, 0, OPERATOR).await?;
    }
    // The rotated refresh token was saved.
    fixture.expire()?;
    fixture.run("whoami", 0, OPERATOR).await?;
    assert_eq!([provider.count("refreshed").await?, provider.count("refused").await?], [2, 0]);
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_is_saved_although_its_command_was_killed() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    let provider = &fixture.provider;
    fixture.sign_in().await?;
    fixture.expire()?;
    provider.set(json!({"mode": "slow"})).await?;
    let mut command = fixture.spawn("whoami")?;
    provider.wait_for("disturbed", 1).await?;
    command.kill();
    provider.set(json!({"mode": "up"})).await?;
    provider.wait_for("refreshed", 1).await?;
    fixture.run("whoami", 0, OPERATOR).await?;
    assert_eq!([provider.count("refreshed").await?, provider.count("refused").await?], [1, 0]);
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_names_its_scopes_if_the_provider_needs_them() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    fixture.provider.set(json!({"needs_scope": true})).await?;
    fixture.sign_in().await?;
    fs::remove_file(fixture.file("token")?)?;
    fixture.run("whoami", 0, OPERATOR).await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_survives_an_outage_but_not_its_end_at_the_provider() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    let provider = &fixture.provider;
    let login = fixture.spawn("login")?;
    let url = word_after(&login, "on any device:").await?;
    provider.set(json!({"mode": "failing"})).await?;
    provider.wait_for("disturbed", 1).await?;
    provider.set(json!({"mode": "up"})).await?;
    provider.decide(&url, "operator").await?;
    ends(login, 0, OPERATOR).await?;

    provider.set(json!({"mode": "down"})).await?;
    let disturbed = provider.count("disturbed").await?;
    fixture.run("whoami", 0, OPERATOR).await?;
    assert_eq!(provider.count("disturbed").await?, disturbed, "a fresh token should need no request");
    fixture.run("login", 1, "is unavailable").await?;
    fixture.expire()?;
    fixture.run("whoami", 0, "cannot renew your sign-in: the identity provider at").await?;
    provider.set(json!({"mode": "up"})).await?;
    fixture.run("whoami", 0, OPERATOR).await?;
    assert_eq!(provider.count("refreshed").await?, 1);

    provider.end_sessions().await?;
    fixture.expire()?;
    for _ in 0..2 {
        fixture.run("whoami", 0, "run `rollcall login`").await?;
    }
    assert_eq!(provider.count("refused").await?, 1, "a refused token should not be sent again");

    fixture.sign_in().await?;
    provider.set(json!({"mode": "down"})).await?;
    fixture.run("logout", 1, "deleted, but not revoked").await?;
    assert!(!fixture.file("json")?.exists());
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_refresh_error_but_a_temporary_one_ends_the_sign_in() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    for (code, has_ended) in [("temporarily_unavailable", false), ("interaction_required", true)] {
        fixture.provider.set(json!({"refresh_error": code})).await?;
        fixture.sign_in().await?;
        fixture.expire()?;
        fixture.run("whoami", 0, code).await?;
        let session: Value = serde_json::from_slice(&fs::read(fixture.file("json")?)?)?;
        assert_eq!(session["refresh_token"].is_null(), has_ended, "{code}");
    }
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_replaced_after_its_key_was_withdrawn() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    fixture.sign_in().await?;
    let old = fs::read(fixture.file("token")?)?;
    fixture.provider.replace_key().await?;
    fixture.expire()?;
    // A node limits how often it fetches keys, and has just fetched them at its start.
    wait_until("the new key is accepted", HEAL_TIMEOUT, async || fixture.run("whoami", 0, OPERATOR).await)
        .await?;
    fixture.rejects(&old).await?;

    fs::write(fixture.file("token")?, old)?;
    fixture.run("whoami", 1, "run the command again").await?;
    fixture.run("whoami", 0, OPERATOR).await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tunnel_and_event_stream_outlive_their_token_and_an_outage() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start().await? else { return Ok(()) };
    let Fixture { cluster, provider, .. } = &fixture;
    let server = TcpListener::bind("127.0.0.1:0").await?;
    let action = format!("port=tcp:{}", server.local_addr()?);
    let agent = AgentProcess::start_with(
        cluster.scratch(),
        &cluster.device_urls(),
        "box",
        "box",
        &[&action],
        &["--capacity", "4"],
    )
    .await?;
    // Tokens are renewed after 2 s, and rejected after 20 s.
    provider.set(json!({"lifetime_s": 4, "clock_lag_s": 14})).await?;
    fixture.sign_in().await?;
    let forward = fixture.spawn("forward box port --connect-wait 20s")?;
    let local = word_after(&forward, "Listening on").await?;
    let connect = async || {
        let client = TcpStream::connect(&local).await?;
        anyhow::Ok((
            client,
            timeout(HEAL_TIMEOUT, server.accept()).await.with_context(|| forward.output())??.0,
        ))
    };
    let early = connect().await?;
    let first = fs::read(fixture.file("token")?)?;
    let events = fixture.spawn("events")?;

    provider.set(json!({"mode": "down"})).await?;
    word_after(&forward, "cannot renew").await?;
    provider.set(json!({"mode": "up"})).await?;
    word_after(&events, "resubscribed").await?;
    fixture.rejects(&first).await?;

    for (mut client, mut server) in [early, connect().await?] {
        client.write_u8(1).await?;
        server.write_u8(2).await?;
        let read = async { tokio::try_join!(server.read_u8(), client.read_u8()) };
        assert_eq!(timeout(HEAL_TIMEOUT, read).await?.with_context(|| forward.output())?, (1, 2));
    }
    let device = DeviceBuilder::new("latecomer", "kiosks").attach(&cluster.device_urls()).await?;
    word_after(&events, "latecomer").await?;
    assert_eq!(provider.count("refused").await?, 0);
    drop((forward, events, agent, device));
    fixture.finish().await
}
