//! Tests that the CLI repeats the reads that an overloaded node sheds.

use std::{
    collections::HashSet,
    net::SocketAddr,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use rollcall_router::{Failure, Reason};
use rollcall_server::api::error::status;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    time::{sleep, timeout},
};
use tonic::body::Body;
use tower::ServiceExt;

use super::{
    commands::{ask, code, err, out, rollcall, run},
    support::{device::attach, node::TestNode},
};

const NOTICE: &str = "rollcall: the node is overloaded; retrying";

/// Starts a proxy for `node` that sheds the first request for each method.
async fn shedding_proxy(node: &TestNode) -> SocketAddr {
    let (channel, seen) = (node.api().await, Arc::new(Mutex::new(HashSet::new())));
    let respond = tower::service_fn(move |request: http::Request<_>| {
        let is_first =
            seen.lock().expect("lock should not be poisoned").insert(request.uri().path().to_owned());
        let channel = channel.clone();
        async move {
            if is_first {
                let failure = Failure::not_executed(Reason::Overloaded, "the node is overloaded");
                return Ok(status::of_failure(&failure.retry_after(Duration::from_millis(100))).into_http());
            }
            channel.oneshot(request.map(Body::new)).await
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a port");
    let address = listener.local_addr().expect("failed to get the local address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = TowerToHyperService::new(respond.clone());
            tokio::spawn(async move {
                auto::Builder::new(TokioExecutor::new())
                    .serve_connection(TokioIo::new(stream), service)
                    .await
                    .ok()
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_counts_are_repeated() {
    let node = TestNode::ready(&[]).await;
    let _device = attach(node.devices().await, "pad", &["sign"], &[]).await;
    assert_eq!(code(&ask(&node, &["commands", "send", "sign", "hang", "--device", "pad"]).await), 0);
    for (line, expected) in [
        ("devices list", "pad"),
        ("devices export", "pad"),
        ("groups list", "sign"),
        ("commands list", "hang"),
        ("commands list --count", "queued"),
        ("enrol list -o json", "["),
        ("usage", "command_bytes"),
    ] {
        let line = format!("{line} --addr {}", shedding_proxy(&node).await);
        let output = run(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(code(&output) == 0 && out(&output).contains(expected), "{line}: {output:?}");
        assert_eq!(err(&output).matches(NOTICE).count(), 1, "{line}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_are_repeated() {
    let node = TestNode::ready(&[]).await;
    for command in [&["devices", "watch"][..], &["events", "--topic", "rollcall.*"]] {
        let address = shedding_proxy(&node).await.to_string();
        let mut watch = rollcall();
        watch.args(command).args(["--addr", &address]).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut watch = watch.kill_on_drop(true).spawn().expect("failed to run rollcall");
        let mut lines = BufReader::new(watch.stderr.take().expect("stderr should be piped")).lines();
        let first = timeout(Duration::from_secs(30), lines.next_line()).await.expect("nothing was printed");
        assert_eq!(first.expect("failed to read stderr").as_deref(), Some(NOTICE), "{command:?}");
        let mut lines = BufReader::new(watch.stdout.take().expect("stdout should be piped")).lines();
        let shows_device = async {
            while !lines
                .next_line()
                .await
                .expect("failed to read stdout")
                .expect("the watch ended")
                .contains("pad")
            {}
        };
        // The watch shows only what happens after its retry, of which it gives no sign.
        let connect = async {
            for number in 0.. {
                attach(node.devices().await, &format!("pad-{}-{number}", command[0]), &["sign"], &[]).await;
                sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            shown = timeout(Duration::from_secs(30), shows_device) => shown.expect("the device was not shown"),
            () = connect => {}
        }
    }
}
