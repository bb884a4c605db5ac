//! What waits behind a large reply where the uplink is slow.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_agent::{Agent, Call, Reply};
use rollcall_proto::device::attach_request::Frame;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    net::{TcpSocket, TcpStream},
    sync::{Notify, watch},
    time::sleep,
};

use crate::node::{Node, within};

/// Enough for the agent to fill all buffers. Where it is not, fewer chunks are ahead.
const FILLING: Duration = Duration::from_millis(300);

/// A proxy for one connection, which reads from the agent only while `is_open`. Returns its URL.
fn uplink(node: &Node, mut is_open: watch::Receiver<bool>) -> String {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(16 * 1024).expect("a small buffer");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let listener = socket.listen(1).expect("a listener");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let node = node.url.trim_start_matches("http://").to_owned();
    tokio::spawn(async move {
        let (mut from_agent, mut to_agent) = listener.accept().await?.0.into_split();
        let (mut from_node, mut to_node) = TcpStream::connect(node).await?.into_split();
        tokio::spawn(async move { copy(&mut from_node, &mut to_agent).await });
        let mut bytes = [0; 4_096];
        while let read @ 1.. = from_agent.read(&mut bytes).await?
            && is_open.wait_for(|is_open| *is_open).await.is_ok()
        {
            to_node.write_all(&bytes[..read]).await?;
        }
        std::io::Result::Ok(())
    });
    url
}

#[tokio::test]
async fn a_small_reply_waits_for_a_few_chunks_of_a_large_one() {
    let mut node = Node::start("n1").await;
    let (open, is_open) = watch::channel(true);
    let ran = Arc::new(Notify::new());
    let reply = |bytes: usize| {
        let ran = Arc::clone(&ran);
        move |_: Call| {
            ran.notify_one();
            async move { Ok(Reply::from(Bytes::from(vec![7; bytes]))) }
        }
    };
    let agent = Agent::builder([uplink(&node, is_open)]).device("phone-1").group("sign").capacity(2);
    let _agent = agent.action("large", reply(4 << 20)).action("small", reply(10)).start();
    let (mut connection, _) = node.attach(1).await;
    open.send_replace(false);
    for (tag, action) in [(1, "large"), (2, "small")] {
        connection.call(tag, action, Bytes::new()).await;
        within("the handler", ran.notified()).await;
        sleep(FILLING).await;
    }
    open.send_replace(true);
    let mut ahead = 0;
    while !matches!(connection.next().await.1, Frame::Result(result) if result.tag == 2) {
        ahead += 1;
    }
    assert!(ahead <= 8, "{ahead} chunks were ahead of the small reply");
}
