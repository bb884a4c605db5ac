//! Tests that `client_memory` bounds the requests of all connections together.

use std::time::Duration;

use rollcall_proto::{
    api::{InvokeRequest, Outcome, Reason},
    client::Client,
};
use rollcall_server::config::table;
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{
    credential_scope::http,
    support::{cluster::eventually, device::attach, node::TestNode},
};

const MIB: usize = 1024 * 1024;
const ECHO: &str = "POST /v1/groups/sign/actions/echo";

#[tokio::test(flavor = "multi_thread")]
async fn large_calls_are_refused_while_another_connection_holds_the_memory() {
    let node = TestNode::ready(&[(&table::CLIENT_MEMORY, "8MiB")]).await;
    let _device = attach(node.devices().await, "pad", &["sign"], &[]).await;
    let address = node.api_addr();
    let client = Client::builder([format!("http://{address}")]).attempts(1).timeout(Duration::from_secs(30));
    let client = client.build().expect("the address should be valid");
    let call = async |bytes: usize| {
        let payload = vec![7; bytes].into();
        let request =
            InvokeRequest { group: "sign".into(), action: "echo".into(), payload, ..Default::default() };
        client.invoke(request).await.map(drop).map_err(|error| (error.reason, error.outcome))
    };
    assert_eq!(call(MIB).await, Ok(()));

    let mut upload = TcpStream::connect(&address).await.expect("failed to connect");
    let head = format!(
        "{ECHO} HTTP/1.1\r\nhost: {address}\r\ncontent-length: {}\r\n\r\n{}",
        4 * MIB,
        "x".repeat(MIB)
    );
    upload.write_all(head.as_bytes()).await.expect("failed to send the first part");
    // This call is too small to take the memory before the upload does.
    let refused = async || {
        Some(http(&address, ECHO, "", &"x".repeat(32 * 1024)).await).filter(|it| it.contains("OVERLOADED"))
    };
    let response = eventually("a medium call is refused", refused).await;
    assert!(response.contains("`client_memory`"), "{response}");
    assert_eq!(call(MIB).await, Err((Reason::Overloaded, Outcome::NotExecuted)));
    assert_eq!(call(100).await, Ok(()));

    drop(upload);
    eventually("a large call is admitted again", async || call(MIB).await.ok()).await;
}
