//! Tests that a large reply causes only bounded head-of-line blocking on a slow uplink.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_agent::{Agent, Call, Reply};
use rollcall_proto::device::attach_request::Frame;
use rollcall_testkit::proxy::{Proxy, ProxyMode, ProxyOptions};
use tokio::{sync::Notify, time::sleep};

use crate::node::{Node, within};

/// Time for the agent to fill all buffers. If it is too short, fewer chunks are queued ahead of the
/// small reply, so the test still passes.
const FILLING: Duration = Duration::from_millis(300);

#[tokio::test]
async fn large_reply_delays_small_reply_by_few_chunks() {
    let mut node = Node::start("n1").await;
    let address =
        node.url.trim_start_matches("http://").parse().expect("node URL should contain a socket address");
    let options = ProxyOptions { recv_buffer_bytes: Some(16 * 1024), ..ProxyOptions::default() };
    let proxy = Proxy::with_options(address, options).expect("failed to start the proxy");
    let ran = Arc::new(Notify::new());
    let reply = |bytes: usize| {
        let ran = Arc::clone(&ran);
        move |_: Call| {
            ran.notify_one();
            async move { Ok(Reply::from(Bytes::from(vec![7; bytes]))) }
        }
    };
    let agent = Agent::builder([proxy.url()]).device("phone-1").group("sign").capacity(2);
    let _agent = agent.action("large", reply(4 << 20)).action("small", reply(10)).start();
    let (mut connection, _) = node.attach(1).await;
    proxy.set(ProxyMode::StallUplink);
    for (tag, action) in [(1, "large"), (2, "small")] {
        connection.call(tag, action, Bytes::new()).await;
        within("waiting for the handler to run", ran.notified()).await;
        sleep(FILLING).await;
    }
    proxy.set(ProxyMode::Forward);
    let mut ahead = 0;
    loop {
        match connection.next().await.1 {
            Frame::Result(result) if result.tag == 2 => break,
            Frame::Chunk(chunk) => ahead += chunk.data.len(),
            _ => {}
        }
    }
    assert!(ahead <= 192 << 10, "{ahead} bytes were ahead of the small reply");
}
