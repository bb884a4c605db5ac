//! Tests that the Sekiro listener either handles oversized and non-UTF-8 input correctly, or
//! rejects it with an error that names the cause.

use anyhow::ensure;
use futures::future::join_all;
use rollcall_cluster_tests::{ClusterPlan, Node, SPREAD_TIMEOUT, retry_if_stalled, wait_until};
use serde_json::json;

use super::{
    address, clients_are, get, http,
    page::Page,
    phone::{Phone, packet},
};

/// Above the node's `max_payload` of 1 MiB.
const TOO_LARGE: usize = 2 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_with_its_cause() -> anyhow::Result<()> {
    retry_if_stalled(send_bad_input).await
}

async fn send_bad_input() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(1).flag("sekiro-addr", "127.0.0.1:0").flag("max-payload", "1MiB");
    let cluster = plan.flag("request-timeout", "2s").start().await?;
    let node = &cluster.nodes[0];
    let here = address(node)?;
    let mut phone = Phone::register(&here, "phones", "phone-1").await?;
    clients_are(&here, "phones", &["phone-1"]).await?;
    charsets(&here, &mut phone).await?;
    oversized_packets(&here, &mut phone).await?;
    closed_pages(&here, node).await?;
    unauthenticated_packets(&here, node).await?;
    cluster.finish().await
}

async fn logs(node: &Node, text: &str) -> anyhow::Result<()> {
    wait_until("the node logs the reason", SPREAD_TIMEOUT, async || {
        ensure!(node.output()?.lines().any(|line| line.contains("WARN") && line.contains(text)), "{text}");
        Ok(())
    })
    .await
}

async fn binary_caller(address: &str) -> anyhow::Result<Phone> {
    let mut caller = Phone::connect(address).await?;
    caller.send(&packet(0x30, -1, &[], b"")).await?;
    caller.next().await?;
    Ok(caller)
}

async fn next_text(caller: &mut Phone) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&caller.next().await?).into_owned())
}

async fn charsets(here: &str, phone: &mut Phone) -> anyhow::Result<()> {
    let form = "POST /business/invoke?group=phones\r\ncontent-type: application/x-www-form-urlencoded";
    for (request, body) in [(form, "text=%D6%D0"), ("GET /business/invoke?group=phones&text=%D6%D0", "")] {
        let refused = http(here, request, body).await?;
        ensure!(refused.status == 400 && refused.text().contains("not valid UTF-8"), "{refused:?}");
        ensure!(refused.header("rollcall-outcome") == "NOT_EXECUTED", "{refused:?}");
    }
    let gbk = format!("{form}; charset=GBK");
    let (called, answered) = tokio::join!(
        async {
            let call = phone.called().await?;
            phone.answer(call.number, "1").await?;
            anyhow::Ok(call.parameters)
        },
        http(here, &gbk, "text=%D6%D0"),
    );
    let called = called?;
    ensure!(called == r#"{"group":"phones","text":"中"}"# && answered?.status == 200, "{called}");
    Ok(())
}

/// Checks that an oversized call or reply fails without affecting the next call on either
/// connection.
async fn oversized_packets(here: &str, phone: &mut Phone) -> anyhow::Result<()> {
    let mut caller = binary_caller(here).await?;
    let call = |bytes| {
        packet(0x31, 1, &[], json!({"group": "phones", "text": "x".repeat(bytes)}).to_string().as_bytes())
    };
    caller.send(&call(TOO_LARGE)).await?;
    let refused = next_text(&mut caller).await?;
    ensure!(refused.contains("`max_payload` is 1048576"), "{refused}");
    for (reply, expected) in
        [("1".repeat(TOO_LARGE), "more than `max_payload` allows"), ("4711".to_owned(), "4711")]
    {
        caller.send(&call(500_000)).await?;
        let called = phone.called().await?;
        ensure!(called.parameters.len() > 500_000, "the device received truncated parameters");
        phone.answer(called.number, &reply).await?;
        let answered = next_text(&mut caller).await?;
        ensure!(answered.contains(expected), "{answered}");
    }
    Ok(())
}

async fn closed_pages(here: &str, node: &Node) -> anyhow::Result<()> {
    let mut page = Page::register(here, &format!("/register?group=web&clientId={}", "x".repeat(130))).await?;
    let (code, reason) = page.closed().await?;
    ensure!(code == 1008 && reason.contains("128"), "{code} {reason}");
    logs(node, "CLOSE_CODE_INVALID").await?;

    let mut page = Page::register(here, "/register?group=web&clientId=tab").await?;
    clients_are(here, "web", &["tab"]).await?;
    let (closed, answered) = tokio::join!(
        async {
            let (number, _) = page.called().await?;
            // Ignore write errors, because the node may close the connection before the write
            // completes.
            let _ =
                page.send(json!({"__sekiro_seq__": number, "data": "x".repeat(TOO_LARGE)}).to_string()).await;
            page.closed().await
        },
        get(here, "/business/invoke?group=web&action=a"),
    );
    let (code, reason) = closed?;
    ensure!(code == 1009 && reason.contains("max_payload"), "{code} {reason}");
    ensure!(answered?.contains("lose connection"), "caller should receive a lost-connection error");
    logs(node, "a reply exceeds `max_payload`").await?;

    let mut page = Page::register(here, "/register?group=web&clientId=deaf").await?;
    // Send far more pings than the socket buffers hold. Ignore write errors, because the node may
    // close the connection first.
    let _ = page.ping(200_000).await;
    logs(node, "pongs unread").await
}

/// Checks that connections that announce a large first call and then stall use a bounded amount of
/// memory.
async fn unauthenticated_packets(here: &str, node: &Node) -> anyhow::Result<()> {
    let large = packet(0x31, 1, &[], &vec![b' '; 1 << 20]);
    // The memory budget covers two such packets. The first two connections are closed after
    // `request_timeout`, and the next two are admitted. The remaining connections time out while
    // waiting.
    let stall = async || {
        let mut stranger = binary_caller(here).await?;
        stranger.send(&large[..100]).await?;
        next_text(&mut stranger).await
    };
    let outcomes = join_all((0..12).map(|_| stall())).await;
    let is_refused = outcomes.iter().flatten().any(|text| text.contains("unauthenticated connections"));
    ensure!(is_refused, "the node buffered all packets at the same time: {outcomes:?}");
    logs(node, "arrived too slowly").await
}
