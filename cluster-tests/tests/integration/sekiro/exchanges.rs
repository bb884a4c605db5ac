//! Checks byte for byte that a node reproduces the exchanges between Sekiro's clients and its
//! server.

use anyhow::ensure;
use rollcall_cluster_tests::retry_if_stalled;

use super::{
    CLUSTER, address, clients_are, get, http,
    page::Page,
    phone::{Phone, hex},
};

const OFFLINE: &str = "73656b69726f3031 00000006 12 ffffffff 00";
const CALLER: &str = "73656b69726f3031 00000006 30 ffffffff 00";
const CALLER_ACCEPTED: &str = "73656b69726f3031 00000006 24 ffffffff 00";
const REGISTER: &str = "73656b69726f3031 00000031 10 ffffffff 02 0c53454b49524f5f47524f5550 0464656d6f
    1053454b49524f5f434c49454e545f4944 0770686f6e652d31";
const CALL: &str = "73656b69726f3031 00000033 20 00000002 00
    7b22616374696f6e223a226563686f222c2267726f7570223a2264656d6f222c22706172616d223a226869227d";
const ANSWER: &str = "73656b69726f3031 00000049 11 00000002 01 145041594c4f41445f434f4e54454e545f54595045
    1d434f4e54454e545f545950455f53454b49524f5f464153545f4a534f4e 00000000 00000000 00000004 22686922";
const FAILURE: &str = "73656b69726f3031 0000004e 11 00000003 01 145041594c4f41445f434f4e54454e545f54595045
    1d434f4e54454e545f545950455f53454b49524f5f464153545f4a534f4e ffffffff 00000009 6974206661696c6564 00000000";
const INVOKE: &str = "73656b69726f3031 00000026 31 00000002 00
    7b2267726f7570223a2264656d6f222c22616374696f6e223a226563686f227d";
const NOBODY: &str = r#"{"message":"pool queue empty","ok":false,"seq":0,"status":-1}"#;

/// Returns `packet` with `to` written at offset `at`, to change its type or sequence number.
fn changed(packet: &str, at: usize, to: &[u8]) -> Vec<u8> {
    let mut bytes = hex(packet);
    bytes[at..at + to.len()].copy_from_slice(to);
    bytes
}

fn is(what: &str, seen: &str, expected: &str) -> anyhow::Result<()> {
    ensure!(seen == expected, "{what}: {seen}\nexpected: {expected}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn exchanges_match_sekiro_byte_for_byte() -> anyhow::Result<()> {
    retry_if_stalled(run_every_exchange).await
}

async fn run_every_exchange() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    // Devices and callers connect to different nodes.
    let (there, here) = (address(&cluster.nodes[0])?, address(&cluster.nodes[1])?);
    let here = here.as_str();
    is("empty group", &get(here, "/business/invoke?group=demo&action=a").await?, NOBODY)?;
    is("unescaped JSON", &get(here, r#"/business/invoke?group=demo&action=a&b={"c":"<d>"}"#).await?, NOBODY)?;
    let ghost = r#"{"message":"no device found for clientId:ghost","ok":false,"seq":0,"status":-1}"#;
    is("no such client", &get(here, "/business/invoke?group=demo&action=a&bind_client=ghost").await?, ghost)?;
    let groupless = r#"{"message":"the param {group} not presented","ok":false,"seq":0,"status":-1}"#;
    is("no group", &get(here, "/business/invoke?action=a").await?, groupless)?;

    let mut phone = Phone::connect(&there).await?;
    phone.send(&hex(REGISTER)).await?;
    clients_are(here, "demo", &["phone-1"]).await?;
    is(
        "clients",
        &get(here, "/business/clientQueue?group=demo").await?,
        r#"{"data":["phone-1"],"ok":true,"status":0}"#,
    )?;
    let groups = get(here, "/Business/GroupList").await?;
    ensure!(groups.starts_with(r#"{"data":["#) && groups.contains(r#""demo""#), "{groups}");
    ensure!(groups.ends_with(r#"],"ok":true,"status":0}"#), "{groups}");

    let (called, answered) = tokio::join!(
        async {
            let call = phone.next().await?;
            phone.send(&hex(ANSWER)).await?;
            anyhow::Ok(call)
        },
        http(here, "GET /business/invoke?action=echo&group=demo&param=hi", ""),
    );
    ensure!(called? == hex(CALL), "call packet differs from Sekiro's");
    let answered = answered?;
    is("reply body", &answered.text(), r#"{"clientId":"phone-1","message":null,"status":0,"data":"hi"}"#)?;
    is("reply content type", answered.header("content-type"), "application/json;charset=utf8;")?;

    let json = "POST /business-demo/invoke\r\ncontent-type: application/json";
    let (called, failed) = tokio::join!(
        async {
            let call = phone.called().await?;
            phone.send(&hex(FAILURE)).await?;
            anyhow::Ok(call)
        },
        http(here, json, r#"{"group":"demo","action":"fail"}"#),
    );
    let called = called?;
    is("parameter order", &called.parameters, r#"{"group":"demo","action":"fail"}"#)?;
    ensure!(called.number == 3, "{called:?}");
    is(
        "failure body",
        &failed?.text(),
        r#"{"clientId":"phone-1","message":"it failed","status":-1,"data":null}"#,
    )?;

    // The timeout is long enough for the device's node to report which device it chose, unless the
    // machine stalls.
    let path = "/business/invoke?group=demo&action=a&invoke_timeout=1500";
    let late = get(here, path).await?;
    is("timeout", &late, r#"{"clientId":"phone-1","message":"timeout","ok":false,"seq":4,"status":-1}"#)?;
    ensure!(phone.called().await?.number == 4, "unexpected sequence number");
    let text = http(here, "POST /business/invoke\r\ncontent-type: text/plain", "group=demo").await?;
    let only = "sekiro framework only support contentType:application/x-www-form-urlencoded | application/json, now is: text/plain";
    is("unsupported content type", &text.text(), only)?;
    ensure!(text.status == 400 && text.header("content-type") == "text/html; charset=utf-8", "{text:?}");

    let mut caller = Phone::connect(here).await?;
    caller.send(&hex(CALLER)).await?;
    ensure!(caller.next().await? == hex(CALLER_ACCEPTED), "caller should receive the acceptance packet");
    caller.send(&hex(INVOKE)).await?;
    let called = phone.called().await?;
    ensure!(called.number == 5 && called.parameters == r#"{"group":"demo","action":"echo"}"#, "{called:?}");
    phone.send(&changed(ANSWER, 13, &[0, 0, 0, 5])).await?;
    ensure!(
        caller.next().await? == changed(ANSWER, 12, &[0x23]),
        "caller should receive the reply packet with its own sequence number"
    );

    pages(&there, here).await?;

    phone.heartbeat().await?;
    phone.send(&hex(OFFLINE)).await?;
    clients_are(here, "demo", &[]).await?;
    is(
        "call after the device disconnected",
        &get(here, "/business/invoke?group=demo&action=a").await?,
        NOBODY,
    )?;
    cluster.finish().await
}

async fn pages(there: &str, here: &str) -> anyhow::Result<()> {
    let mut page = Page::register(there, "/business/register?group=web&clientId=tab-1").await?;
    clients_are(here, "web", &["tab-1"]).await?;
    let (called, answered) = tokio::join!(
        async {
            let call = page.next().await?;
            page.send(r#"{"data":"ok","status":0,"__sekiro_seq__":2}"#).await?;
            anyhow::Ok(call)
        },
        http(here, "GET /business/invoke?action=testAction&group=web&param=testparm", ""),
    );
    let call = r#"{"__sekiro_seq__":2,"action":"testAction","group":"web","param":"testparm"}"#;
    is("WebSocket call", &called?, call)?;
    let answered = answered?;
    is("WebSocket reply body", &answered.text(), r#"{"clientId":"tab-1","data":"ok","status":0}"#)?;
    is("WebSocket reply content type", answered.header("content-type"), "application/json;charset=utf8")
}
