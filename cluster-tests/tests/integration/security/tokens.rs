//! Tests tokens: validation, the lifetime of the streams that they open, and the logging of
//! rejections.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use futures::future::join_all;
use rollcall_agent::CloseCode;
use rollcall_cluster_tests::{
    AgentProcess, Cli, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Proxy, ProxyMode, RawDevice, RawProfile,
    SPREAD_TIMEOUT, Scratch, call,
    cluster::secured_cluster::{
        SHOP, SecuredCluster, claims, claims_with, is_refused, noted, refused, rules,
    },
    counted, refusal, sleep_for,
    tokens::{Algorithm, KeyServer, TokenIssuer, by_hmac, seconds_from_now, unsigned},
    wait_until,
};
use rollcall_proto::{api::WatchDevicesRequest, client::Client, device::attach_response::Frame as Down};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    time::Instant,
};
use tonic::{Code, Status, transport::Endpoint};

/// Returns `token` with the signature of `other`.
fn with_signature_of(token: &str, other: &str) -> anyhow::Result<String> {
    let (signed, _) = token.rsplit_once('.').context("token should have a signature")?;
    let (_, signature) = other.rsplit_once('.').context("token should have a signature")?;
    Ok(format!("{signed}.{signature}"))
}

/// Test tokens, each with a description.
type Tokens = Vec<(&'static str, String)>;

fn tokens_by(issuer: &TokenIssuer, algorithm: Algorithm) -> anyhow::Result<(Tokens, Tokens)> {
    let token = |change: Value| issuer.sign_by(algorithm, &claims_with(change));
    let own = token(json!({}))?;
    let good = vec![
        ("a valid token", own.clone()),
        ("`exp` in the past, within the clock skew", token(json!({"exp": seconds_from_now(-10)}))?),
        ("`nbf` in the future, within the clock skew", token(json!({"nbf": seconds_from_now(10)}))?),
    ];
    let bad = vec![
        ("another token's signature", with_signature_of(&own, &token(json!({"sub": "bob"}))?)?),
        ("an expired token", token(json!({"exp": seconds_from_now(-60)}))?),
        ("a token that is not valid yet", token(json!({"nbf": seconds_from_now(300)}))?),
        ("another audience", token(json!({"aud": "elsewhere"}))?),
        ("another issuer", token(json!({"iss": "https://elsewhere.test"}))?),
    ];
    Ok((good, bad))
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_token_is_refused_like_a_missing_one() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let (echo, issuer) = (call("sign", "echo"), &secured.issuer);
    let stranger = TokenIssuer::new()?;
    let without = |claim: &str| {
        let mut claims = claims();
        claims.as_object_mut().map(|claims| claims.remove(claim));
        issuer.sign(&claims)
    };
    let keyed = |alg: &str, key| unsigned(&json!({"alg": alg, "kid": issuer.key_name(key)}), &claims());
    let mut all = vec![(
        "algorithm-independent",
        vec![
            ("a static token", SHOP.to_owned()),
            (
                "a role from the `roles` claim",
                issuer.sign(&claims_with(json!({"sub": "bob", "roles": ["callers"]}))),
            ),
        ],
        vec![
            ("a malformed token", "nonsense".to_owned()),
            ("a static token with an extra character", format!("{SHOP}!")),
            ("an unknown issuer's signature", stranger.sign(&claims())),
            ("alg=none", format!("{}.", unsigned(&json!({"alg": "none"}), &claims()))),
            ("HMAC with the public key", by_hmac(&keyed("HS256", Algorithm::EdDsa), issuer.public_key())),
            (
                "a key for a different algorithm",
                with_signature_of(
                    &format!("{}.", keyed("RS256", Algorithm::EdDsa)),
                    &issuer.sign(&claims()),
                )?,
            ),
            ("a token without `exp`", without("exp")),
            ("a token without `aud`", without("aud")),
            ("a non-numeric `exp`", issuer.sign(&claims_with(json!({"exp": "never"})))),
        ],
    )];
    for algorithm in Algorithm::ALL {
        let (good, bad) = tokens_by(issuer, algorithm)?;
        all.push((algorithm.name(), good, bad));
    }
    let stranger = secured.api(&secured.cluster.certificates()?.access(None)?)?;
    let nothing = stranger.call(echo.clone()).await.map(drop);
    let expected_message =
        refused(&nothing, Code::Unauthenticated).context("call without credentials should be rejected")?;
    let nothing = refusal(nothing)?;
    ensure!(nothing.brief() == (Code::Unauthenticated, "UNAUTHENTICATED", "NOT_EXECUTED"), "{nothing:?}");
    for (kind, good, bad) in all {
        for (what, token) in good {
            let answer = secured.answer(&token, echo.clone()).await?;
            ensure!(answer.is_ok(), "{kind}, {what}: valid token was rejected: {answer:?}");
        }
        for (what, token) in bad {
            let answer = secured.answer(&token, echo.clone()).await?;
            let error_message =
                refused(&answer, Code::Unauthenticated).with_context(|| format!("{kind}, {what}"))?;
            ensure!(
                error_message == expected_message && refusal(answer)? == nothing,
                "{kind}, {what}: error differs from the one for missing credentials: {error_message}"
            );
        }
    }
    device.shutdown().await;
    let log = secured.cluster.nodes[0].stop_for_log().await?;
    ensure!(
        log.contains("audit") && !log.contains(SHOP),
        "log should contain an audit record but not the token"
    );
    secured.cluster.finish().await
}

/// The node reviews a connection at a random time after a reload, so the `Attach` usually comes first.
#[tokio::test(flavor = "multi_thread")]
async fn attach_on_the_connection_of_a_revoked_token_is_unauthenticated() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let node = &secured.cluster.nodes[0];
    let access = secured.token("phone-1", &secured.issuer.sign(&claims_with(json!({"sub": "phone-1"}))))?;
    let channel = Endpoint::from_shared(node.device_url())?.connect_with_connector_lazy(access.connector());
    let mut device = RawDevice::handshake_over_grpc(access.authorize(channel)).await?;
    secured.replace_rules(&format!("revoked = [\"jwt:corp/phone-1\"]\n{}", rules("shop")))?;
    node.logged("the access rules have changed").await?;

    let answer = match device.refused(1, &RawProfile::new("phone-1", "sign")).await {
        Ok(answer) => answer,
        // Sending fails if the review has already ended the stream.
        Err(error) => device.recv().await?.context(error)?.1,
    };
    match answer {
        Down::AttachRefused(refused) => assert_eq!(refused.code(), CloseCode::Unauthenticated),
        other => ensure!(matches!(other, Down::GoAway(_)), "expected the review's GoAway, got {other:?}"),
    }
    drop(device);
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_when_their_token_expires_unless_renewed() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    // With the allowed clock skew of 30 s, these tokens all expire together in 12 s.
    let end = seconds_from_now(-18);
    let short = |subject: &str| secured.issuer.sign(&claims_with(json!({"sub": subject, "exp": end})));
    let renewed = secured.token("phone-1", &short("phone-1"))?;
    let renewed = DeviceBuilder::new("phone-1", "sign").access(renewed).attach(&secured.devices()).await?;
    let before = renewed.attached(SPREAD_TIMEOUT).await?;
    let forgotten = secured.token("phone-2", &short("phone-2"))?;
    let forgotten =
        DeviceBuilder::new("phone-2", "sign").access(forgotten).attach(&secured.devices()).await?;
    let roles = json!({"sub": "phone-3", "roles": ["wide"], "exp": end});
    let narrowed = secured.token("phone-3", &secured.issuer.sign(&claims_with(roles)))?;
    let narrowed = DeviceBuilder::new("phone-3", "wide").access(narrowed).attach(&secured.devices()).await?;
    let access = secured.token("alice", &short("alice"))?;
    let watch = WatchDevicesRequest { group: "sign".into(), ..Default::default() };
    let mut watch = secured.api(&access)?.registry.clone().watch_devices(watch).await?.into_inner();
    // Renew the first device's token file, which its agent reads when the node requests a new
    // token.
    secured.token("phone-1", &secured.issuer.sign(&claims_with(json!({"sub": "phone-1"}))))?;
    // Give the third device a new token that does not permit its group.
    secured.token("phone-3", &secured.issuer.sign(&claims_with(json!({"sub": "phone-3"}))))?;
    let ended = tokio::time::timeout(Duration::from_secs(60), async {
        loop {
            match watch.message().await {
                Ok(Some(_)) => {}
                ended => return ended,
            }
        }
    });
    let ended = ended.await.context("watch should end when the token expires")?.map(drop);
    refused(&ended, Code::Unauthenticated)?;
    wait_until("the device has lost its session", Duration::from_secs(60), async || {
        ensure!(!forgotten.state().is_attached(), "agent state is {:?}", forgotten.state());
        Ok(())
    })
    .await?;
    is_refused(&forgotten, CloseCode::Unauthenticated).await?;
    is_refused(&narrowed, CloseCode::Forbidden).await?;
    ensure!(
        renewed.attached(SPREAD_TIMEOUT).await? == before,
        "device with a renewed token lost its session"
    );
    secured
        .answer(SHOP, call("sign", "echo"))
        .await?
        .context("device with a renewed token should be callable")?;
    renewed.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_move_to_a_renewed_token_without_a_failed_call() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let token = |seconds| {
        secured.issuer.sign(&claims_with(json!({"roles": ["operators"], "exp": seconds_from_now(seconds)})))
    };
    let first = token(10);
    let access = secured.token("alice", &first)?;
    let watch = WatchDevicesRequest { group: "sign".into(), ..Default::default() };
    let mut watch = secured.api(&access)?.registry.clone().watch_devices(watch).await?.into_inner();
    let client = Client::builder([secured.cluster.nodes[0].api_url()]).access(access).build()?;
    let stream = client.stream(4).await?;
    secured.token("alice", &token(3_600))?;

    // Keep a call in flight until the first token is rejected.
    while secured.answer(&first, call("sign", "echo")).await?.is_ok() {
        stream.call(sleep_for("sign", 1_000)).await?;
    }
    let ended = loop {
        match watch.message().await {
            Ok(Some(_)) => {}
            ended => break refusal(ended)?,
        }
    };
    assert_eq!(ended.brief(), (Code::Unavailable, "SHUTTING_DOWN", "NOT_EXECUTED"));
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_reloads_token_before_expiry_and_on_reconnect() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let (node, scratch) = (&secured.cluster.nodes[0], secured.cluster.scratch());
    let proxy = Proxy::to(node.device_socket())?;
    let token = |name: &str, end: i64| secured.issuer.sign(&claims_with(json!({"sub": name, "exp": end})));
    // With the allowed clock skew of 30 s, these tokens expire in 10 s.
    let end = seconds_from_now(-20);
    let (old, file) = (token("phone-1", end), scratch.path().join("agent.token"));
    fs::write(&file, &old)?;
    let (ca, path) = (secured.cluster.certificates()?.file("ca.pem"), file.display().to_string());
    let ca = ca.display().to_string();
    let files = ["--ca", &ca, "--token-file", &path, "--log-level", "trace"];
    let servers = [format!("https://{}", proxy.address())];
    let agent =
        AgentProcess::start_with(scratch, &servers, "phone-1", "sign", &["echo=echo"], &files).await?;
    let answers = async || {
        let answer = secured.answer(SHOP, call("sign", "echo")).await?;
        answer.context("call to the agent failed")
    };
    wait_until("the agent replies", SPREAD_TIMEOUT, async || answers().await).await?;
    let attaches = || agent.process.output().matches(" attached namespace=").count();
    wait_until("the agent logs the attach", SPREAD_TIMEOUT, async || {
        ensure!(attaches() == 1, "agent has attached {} times", attaches());
        Ok(())
    })
    .await?;

    let new = token("phone-1", seconds_from_now(600));
    fs::write(&file, &new)?;
    // A second device gets no new token, so its disconnect shows when the old tokens have expired.
    let other =
        DeviceBuilder::new("phone-2", "sign").access(secured.token("phone-2", &token("phone-2", end))?);
    let other = other.attach(&secured.devices()).await?;
    wait_until("the old token has expired", HEAL_TIMEOUT, async || {
        ensure!(!other.state().is_attached(), "{:?}", other.state());
        refused(&secured.answer(&old, call("sign", "echo")).await?, Code::Unauthenticated).map(drop)
    })
    .await?;
    answers().await.context("agent should present its new token before the old one expires")?;
    ensure!(attaches() == 1, "agent should renew its token without reattaching");

    proxy.set(ProxyMode::Reset);
    wait_until("the agent has lost its connection", HEAL_TIMEOUT, async || {
        ensure!(
            agent.process.output().contains("no connection; trying again"),
            "agent has not logged a lost connection"
        );
        Ok(())
    })
    .await?;
    proxy.set(ProxyMode::Forward);
    wait_until("the agent has reconnected with its new token", HEAL_TIMEOUT, async || answers().await)
        .await?;
    let log = agent.process.output();
    ensure!([old, new].iter().all(|token| !log.contains(token)), "token leaked into the agent's log");
    other.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_reload_changed_token_file() -> anyhow::Result<()> {
    let secured = SecuredCluster::open().await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    // The client reuses one connection, while the CLI opens a new one each time.
    let caller = secured.api(&secured.token("caller", "nonsense")?)?;
    let file = secured.cluster.scratch().path().join("caller.token").display().to_string();
    let ca = secured.cluster.certificates()?.file("ca.pem").display().to_string();
    let (cli, url) = (Cli::new().await?, secured.cluster.nodes[0].api_url());
    let get = ["devices", "get", "phone-1", "--addr", &url, "--ca", &ca, "--token-file", &file];
    refused(&caller.call(call("sign", "echo")).await.map(drop), Code::Unauthenticated)?;
    let ran = cli.run(&get).await?;
    ensure!(ran.code == Some(1) && ran.stderr.contains("UNAUTHENTICATED"), "{ran:?}");
    fs::write(&file, SHOP)?;
    wait_until("the caller presents the new token", SPREAD_TIMEOUT, async || {
        Ok(caller.call(call("sign", "echo")).await.map(drop)?)
    })
    .await?;
    let ran = cli.run(&get).await?;
    ensure!(ran.code == Some(0) && ran.stdout.contains("connected"), "{ran:?}");
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_key_id_triggers_key_set_refetch() -> anyhow::Result<()> {
    let (first, second) = (TokenIssuer::new()?, TokenIssuer::new()?);
    let keys = KeyServer::start(&first.key_set()).await?;
    let (old, new) = (first.sign(&claims()), second.sign(&claims()));
    let secured = SecuredCluster::with(ClusterPlan::of(1), &keys.url(), first).await?;
    let device = secured.device_builder("phone-1", "sign", "phone-1")?.attach(&secured.devices()).await?;
    let wait_until_accepted = async |token: &str| {
        wait_until("the token is accepted", HEAL_TIMEOUT, async || {
            Ok(secured.answer(token, call("sign", "echo")).await??)
        })
        .await
    };
    wait_until_accepted(&old).await.context("keys fetched at startup should be accepted")?;
    let answer = secured.answer(&new, call("sign", "echo")).await?;
    refused(&answer, Code::Unauthenticated).context("unpublished key should be rejected")?;
    keys.change("no key set at all");
    wait_until("the failed fetch leaves the new key in doubt", HEAL_TIMEOUT, async || {
        refused(&secured.answer(&new, call("sign", "echo")).await?, Code::Unavailable).map(drop)
    })
    .await?;
    wait_until_accepted(&old).await.context("invalid key set should leave the previous keys in effect")?;
    keys.change(&second.key_set());
    wait_until_accepted(&new).await.context("newly published key should be accepted")?;
    wait_until("the old key is rejected", HEAL_TIMEOUT, async || {
        refused(&secured.answer(&old, call("sign", "echo")).await?, Code::Unauthenticated).map(drop)
    })
    .await?;
    device.shutdown().await;
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_keys_verify_tokens_after_a_restart_during_an_outage() -> anyhow::Result<()> {
    let issuer = TokenIssuer::new()?;
    let keys = KeyServer::start(&issuer.key_set()).await?;
    let (token, elsewhere) = (issuer.sign(&claims()), issuer.sign(&claims_with(json!({"aud": "account"}))));
    let secured = SecuredCluster::with(ClusterPlan::of(1), &keys.url(), issuer).await?;
    let node = &secured.cluster.nodes[0];
    // The call passes access control, and finds no device.
    let is_accepted = async || {
        refused(&secured.answer(&token, call("sign", "echo")).await?, Code::FailedPrecondition).map(drop)
    };
    wait_until("the token is accepted", HEAL_TIMEOUT, is_accepted).await?;

    keys.change("no key set at all");
    node.stop().await?;
    node.start()?;
    wait_until("the token is accepted after the restart", HEAL_TIMEOUT, is_accepted).await?;
    counted(node, r#"rollcall_access_issuers_failing{keys="previous"}"#, HEAL_TIMEOUT).await?;

    refused(&secured.answer(&elsewhere, call("sign", "echo")).await?, Code::Unauthenticated)?;
    noted(node, &[r#"why="wrong audience""#, r#""aud":"account""#]).await?;
    let signature = elsewhere.rsplit('.').next().context("token should have a signature")?;
    ensure!(!node.output()?.contains(signature), "the token leaked into the log");
    secured.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_uses_the_proxy_in_the_environment() -> anyhow::Result<()> {
    let proxy = TcpListener::bind("127.0.0.1:0").await?;
    let files = Scratch::new("issuer-proxy")?;
    let path = files.path().join("access.toml");
    let rules = r#"
        issuers = [{ name = "corp", issuer = "https://corp.test", audience = "rollcall" }]
        roles = [{ name = "public", members = ["anyone"], allow = [{ may = ["read"], groups = ["*"] }] }]
    "#;
    fs::write(&path, rules)?;
    let plan = ClusterPlan::of(1).flag("access", &path.display().to_string());
    let cluster = plan.variable("https_proxy", &format!("http://{}", proxy.local_addr()?)).start().await?;
    let (connection, _) = tokio::time::timeout(HEAL_TIMEOUT, proxy.accept()).await??;
    let request = BufReader::new(connection).lines().next_line().await?;
    assert_eq!(request.as_deref(), Some("CONNECT corp.test:443 HTTP/1.1"));
    cluster.finish().await?;
    files.discard()
}

/// Returns the number of lines in `log` that record a rejected token, and the total number of such
/// lines that the log reports as suppressed. Includes tokens that were rejected without
/// verification because of the rate limit.
fn count_rejections(log: &str) -> (u64, u64) {
    let is_one = |line: &&str| {
        [r#"why="bad token""#, r#"why="too many bad ones""#].iter().any(|why| line.contains(why))
    };
    let lines = log.lines().filter(is_one);
    let left_out =
        lines.filter_map(|line| line.split_once("left_out=")?.1.split(' ').next()?.parse::<u64>().ok());
    left_out.fold((0, 0), |(written, all), left_out| (written + 1, all + left_out))
}

#[tokio::test(flavor = "multi_thread")]
async fn token_scan_is_counted_without_flooding_the_log() -> anyhow::Result<()> {
    /// The log's rate limit, in lines per second.
    const RATE: f64 = 20.0;
    let secured = SecuredCluster::open().await?;
    let (caller, begun) = (secured.api(&secured.token("scan", "nonsense")?)?, Instant::now());
    let attempt = async || caller.call(call("sign", "echo")).await.map(drop);
    let answers: Vec<Result<(), Status>> = join_all((0..500).map(|_| attempt())).await;
    for answer in &answers {
        refused(answer, Code::Unauthenticated)?;
    }
    let mut made = answers.len() as u64;
    wait_until("every rejection is logged or counted as suppressed", SPREAD_TIMEOUT, async || {
        // The next line that is logged reports the number of suppressed lines.
        refused(&attempt().await, Code::Unauthenticated)?;
        made += 1;
        let (written, left_out) = count_rejections(&secured.cluster.nodes[0].output()?);
        ensure!(
            written + left_out == made,
            "{written} logged and {left_out} suppressed, expected {made} in total"
        );
        Ok(())
    })
    .await?;
    let (written, _) = count_rejections(&secured.cluster.nodes[0].output()?);
    let max_lines = RATE * (begun.elapsed().as_secs_f64() + 1.0);
    ensure!(written as f64 <= max_lines, "logged {written} lines, expected at most {max_lines}");
    secured.cluster.finish().await
}
