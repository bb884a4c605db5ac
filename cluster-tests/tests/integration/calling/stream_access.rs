//! Tests that policies and access rules apply to a stream for as long as it is open.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, ensure};
use futures::future::join_all;
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, Feed, Node, Scratch, StreamCaller, StreamReader, StreamingDevice, call,
    refusal, tokens::sha256,
};
use rollcall_proto::api::{
    InvokeRequest, InvokeStreamRequest, Outcome, Reason, invoke_stream_request::Kind,
    invoke_stream_response::Result as StreamResult,
};
use rollcall_transport::{Access, AccessFiles};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const KEY: &str = "rollcall-stream";

/// Adds a rule that denies all calls to `group`.
pub(super) async fn deny(node: &Node, group: &str) -> anyhow::Result<()> {
    let policy = json!({"policy": {"group": group, "rules": [{"name": "closed", "deny": {}}]}});
    let (status, body) = node.post_json("RegistryService/SetGroupPolicy", &policy).await?;
    ensure!(status == 200, "{body}");
    Ok(())
}

/// A node on which the token `reader` may call `feed`, and the token `other` may call `echo`.
struct Guarded {
    cluster: Cluster,
    files: Scratch,
}

impl Guarded {
    async fn start() -> anyhow::Result<Self> {
        let files = Scratch::new("stream-access")?;
        let mut rules = r#"
            [[roles]]
            name = "everyone"
            members = ["anyone"]
            allow = [{ may = ["read", "administer", "attach"], namespaces = ["*"], groups = ["*"], devices = ["*"] }]
            "#
        .to_owned();
        for (name, action) in [("reader", "feed"), ("other", "echo")] {
            fs::write(files.path().join(name), name)?;
            let hash = sha256(name);
            rules += &format!(
                r#"
                [[tokens]]
                name = "{name}"
                sha256 = "{hash}"

                [[roles]]
                name = "{name}"
                members = ["token:{name}"]
                allow = [{{ may = ["invoke"], groups = ["*"], actions = ["{action}"] }}]
                "#
            );
        }
        let path = files.path().join("access.toml");
        fs::write(&path, rules)?;
        let cluster = ClusterPlan::of(1).flag("access", &path.display().to_string()).start().await?;
        Ok(Self { cluster, files })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn api(&self, token: &str) -> anyhow::Result<Api> {
        let access = Access::load(AccessFiles { ca: None, identity: None, token: Some(self.file(token)) })?;
        Api::at("n1", &self.cluster.nodes[0].api_url(), &access)
    }

    /// Opens one stream as `reader` with each kind of caller. Each has its own device in `boxes`.
    async fn open_streams(&self) -> anyhow::Result<Vec<OpenStream>> {
        let (node, token) = (&self.cluster.nodes[0], self.file("reader"));
        let mut streams = Vec::new();
        for caller in StreamCaller::available() {
            let name = format!("{caller:?}");
            let mut device = StreamingDevice::attach(&name, "boxes", &[node.device_url()]).await?;
            let mut reader = caller.open_as(Some(&token), node, ["boxes", "feed", "one"]).await?;
            reader.expect("one").await?;
            streams.push(OpenStream { caller, reader, feed: device.next_feed().await?, device });
        }
        Ok(streams)
    }

    /// Revokes the token `reader`, and waits until the node has reloaded its rules.
    async fn revoke_reader(&self) -> anyhow::Result<()> {
        let (node, path) = (&self.cluster.nodes[0], self.file("access.toml"));
        fs::write(&path, format!("revoked = [\"token:reader\"]\n{}", fs::read_to_string(&path)?))?;
        node.hang_up()?;
        node.logged("the access rules have changed").await.map(drop)
    }

    async fn finish(self) -> anyhow::Result<()> {
        self.cluster.finish().await?;
        self.files.discard()
    }
}

struct OpenStream {
    caller: StreamCaller,
    reader: StreamReader,
    feed: Feed,
    device: StreamingDevice,
}

impl OpenStream {
    /// Waits until the stream is cut for `reason`. Returns the handler's feed and its device.
    async fn expect_cut(self, reason: &str) -> anyhow::Result<(Feed, StreamingDevice)> {
        let failure = self.reader.failure().await?;
        let expected = match self.caller {
            StreamCaller::Library | StreamCaller::Grpc => format!("{reason} EXECUTED"),
            StreamCaller::Cli => "exit status: 1:".to_owned(),
            StreamCaller::CurlHttp1 => "exit status: 18:".to_owned(),
            StreamCaller::CurlHttp2 => "exit status: 92:".to_owned(),
        };
        ensure!(failure.starts_with(&expected), "{:?}: expected {expected}, got {failure}", self.caller);
        Ok((self.feed, self.device))
    }
}

async fn expect_unauthenticated(streams: Vec<OpenStream>) -> anyhow::Result<()> {
    let cuts = join_all(streams.into_iter().map(|stream| stream.expect_cut("UNAUTHENTICATED"))).await;
    let errors: Vec<_> = cuts.iter().filter_map(|cut| cut.as_ref().err()).collect();
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_rule_cuts_open_streams_and_stops_their_handlers() -> anyhow::Result<()> {
    let guarded = Guarded::start().await?;
    let streams = guarded.open_streams().await?;
    deny(&guarded.cluster.nodes[0], "boxes").await?;
    for stream in streams {
        let (feed, _device) = stream.expect_cut("PERMISSION_DENIED").await?;
        feed.stopped().await?;
    }
    guarded.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_token_loses_its_streams() -> anyhow::Result<()> {
    let guarded = Guarded::start().await?;
    let streams = guarded.open_streams().await?;
    guarded.revoke_reader().await?;
    expect_unauthenticated(streams).await?;
    guarded.finish().await
}

/// The node reviews a stream at a random time after a reload, so these requests usually come first.
#[tokio::test(flavor = "multi_thread")]
async fn requests_on_the_streams_of_a_revoked_token_are_unauthenticated() -> anyhow::Result<()> {
    let guarded = Guarded::start().await?;
    let streams = guarded.open_streams().await?;
    let (calls, requests) = mpsc::channel(1);
    let mut api = guarded.api("reader")?;
    let mut results = api.invoke.invoke_stream(ReceiverStream::new(requests)).await?.into_inner();
    guarded.revoke_reader().await?;

    // Each piece is followed by another read.
    streams.iter().for_each(|stream| stream.feed.send("two"));
    let request = InvokeStreamRequest { tag: 1, kind: Some(Kind::Call(call("boxes", "feed").into())) };
    // Sending fails if the review has already ended the stream.
    drop(calls.send(request).await);
    match results.message().await.map(|response| response?.result) {
        Ok(Some(StreamResult::Failure(failure))) => {
            assert_eq!(
                (failure.reason(), failure.outcome()),
                (Reason::Unauthenticated, Outcome::NotExecuted)
            );
        }
        ended => assert_eq!(refusal(ended)?.reason, "UNAUTHENTICATED"),
    }
    expect_unauthenticated(streams).await?;
    drop((calls, results));
    guarded.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn permission_for_another_action_gives_no_access_to_a_stream() -> anyhow::Result<()> {
    let guarded = Guarded::start().await?;
    let mut device = StreamingDevice::attach("box", "boxes", &guarded.cluster.device_urls()).await?;
    let request = |action: &str, control: &str| InvokeRequest {
        device_id: "box".into(),
        // The node must replace this entry with the action that it has authorized.
        metadata: [(KEY.into(), control.into()), ("rollcall-stream-action".into(), "feed".into())].into(),
        ..call("boxes", action)
    };
    let (reader, other) = (guarded.api("reader")?, guarded.api("other")?);
    let opened = reader.call(request("feed", "open")).await?;
    let id = opened.metadata[KEY].strip_prefix("more ").context("the call opened no stream")?;
    let feed = device.next_feed().await?;
    feed.send("secret");

    let read = format!("read {id} 0 0 100");
    for control in [&read, &format!("close {id}")] {
        for (action, reason) in [("feed", "PERMISSION_DENIED"), ("rollcall.stream", "INVALID_ARGUMENT")] {
            assert_eq!(refusal(other.call(request(action, control)).await)?.reason, reason);
        }
        let reply = other.call(request("echo", control)).await?;
        ensure!(reply.metadata[KEY] == "gone" && reply.payload.is_empty(), "{reply:?}");
    }
    assert_eq!(reader.call(request("feed", &read)).await?.payload, "secret");
    guarded.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_only_with_the_permission_for_their_own_device() -> anyhow::Result<()> {
    /// Longer than the node takes to review its streams after a reload.
    const REVIEW: Duration = Duration::from_secs(7);
    let guarded = Guarded::start().await?;
    let mut streams = guarded.open_streams().await?;
    let path = guarded.file("access.toml");
    let rules = fs::read_to_string(&path)?;
    let limit_to = |devices: Vec<String>| {
        let narrow = format!(r#"["boxes"], actions = ["feed"], invoke_devices = {devices:?}"#);
        fs::write(&path, rules.replace(r#"["*"], actions = ["feed"]"#, &narrow))?;
        guarded.cluster.nodes[0].hang_up()
    };
    limit_to(streams.iter().map(|stream| format!("{:?}", stream.caller)).collect())?;
    guarded.cluster.nodes[0].logged("the access rules have changed").await?;
    tokio::time::sleep(REVIEW).await;
    for stream in &mut streams {
        stream.feed.send("two");
        stream.reader.expect("two").await?;
    }
    limit_to(vec!["another".to_owned()])?;
    for stream in streams {
        stream.expect_cut("PERMISSION_DENIED").await?;
    }
    guarded.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_sees_the_caller_of_each_stream_and_ends_it() -> anyhow::Result<()> {
    let guarded = Guarded::start().await?;
    let node = &guarded.cluster.nodes[0];
    for mut open in guarded.open_streams().await? {
        // A stream is listed from its first read.
        open.feed.send("two");
        open.reader.expect("two").await?;
        let device = format!("{:?}", open.caller);
        let (_, listed) = node.post_json("StreamService/ListStreams", &json!({"device_id": device})).await?;
        assert_eq!(listed["streams"][0]["caller"], "token:reader", "{listed}");
        let end = json!({"device_id": device, "id": listed["streams"][0]["id"]});
        assert_eq!(node.post_json("StreamService/EndStream", &end).await?.0, 200);
        open.expect_cut("DEVICE_LOST").await?;
    }
    guarded.finish().await
}
