//! Tests that Sekiro callers can reach Rollcall devices, and Rollcall callers Sekiro devices,
//! through any node. Also covers streamed, compressed and fragmented replies, duplicate client IDs,
//! and the browser client.

use std::{process::Stdio, time::Duration};

use anyhow::ensure;
use bytes::Bytes;
use rollcall_cluster_tests::{
    DeviceBuilder, SPREAD_TIMEOUT, SharedClusterGuard, call, not_run, refusal, retry_if_stalled, tool,
};
use rollcall_proto::api::InvokeRequest;
use serde_json::json;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use super::{
    CLUSTER, address, clients_are, get, http,
    page::Page,
    phone::{CONTENT_TYPE, ENVELOPE, Phone, envelope, packet},
};

#[tokio::test(flavor = "multi_thread")]
async fn sekiro_and_rollcall_clients_interoperate() -> anyhow::Result<()> {
    retry_if_stalled(mix_old_and_new_clients).await
}

async fn mix_old_and_new_clients() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let addresses = cluster.nodes.iter().map(|node| address(node)).collect::<Result<Vec<_>, _>>()?;
    new_devices(&cluster, &addresses).await?;
    new_callers(&cluster, &addresses).await?;
    parts(&addresses).await?;
    two_with_one_id(&addresses).await?;
    one_at_a_time(&addresses).await?;
    the_web_client(&addresses).await?;
    cluster.finish().await
}

async fn new_devices(cluster: &SharedClusterGuard, addresses: &[String]) -> anyhow::Result<()> {
    let device = DeviceBuilder::new("new-1", "mixed").attach(&[cluster.nodes[0].device_url()]).await?;
    clients_are(&addresses[1], "mixed", &["new-1"]).await?;
    for target in ["", "&bind_client=new-1"] {
        let body =
            get(&addresses[1], &format!("/business/invoke?group=mixed&action=echo&text=hi{target}")).await?;
        let bound = if target.is_empty() { "" } else { r#","bind_client":"new-1""# };
        let data = format!(r#"{{"group":"mixed","action":"echo","text":"hi"{bound}}}"#);
        ensure!(
            body == format!(r#"{{"clientId":"new-1","message":null,"status":0,"data":{data}}}"#),
            "{body}"
        );
    }
    device.shutdown().await;
    Ok(())
}

async fn new_callers(cluster: &SharedClusterGuard, addresses: &[String]) -> anyhow::Result<()> {
    let mut phone = Phone::register(&addresses[0], "old", "phone-1").await?;
    clients_are(&addresses[2], "old", &["phone-1"]).await?;
    let (api, payload) = (cluster.nodes[2].api()?, Bytes::from_static(br#"{"n":1.0}"#));
    let device_id = "old/phone-1".to_owned();
    let request = InvokeRequest { payload, device_id, ..call("old", "any action") };
    let (called, answered) = tokio::join!(
        async {
            let call = phone.called().await?;
            phone.answer(call.number, r#"{"b": 1.0, "a": 2}"#).await?;
            anyhow::Ok(call.parameters)
        },
        api.call(request.clone()),
    );
    let called = called?;
    ensure!(called == r#"{"n":1.0,"group":"old","action":"any action"}"#, "{called}");
    let answered = answered?;
    ensure!(
        answered.payload == r#"{"b": 1.0, "a": 2}"# && answered.content_type == "application/json",
        "{answered:?}"
    );
    ensure!(answered.metadata.is_empty(), "{answered:?}");

    let (failed, refused) = tokio::join!(
        async {
            let call = phone.called().await?;
            phone
                .send(&packet(0x11, call.number, &[(CONTENT_TYPE, ENVELOPE)], &envelope(-1, "it failed", "")))
                .await
        },
        api.call(request.clone()),
    );
    failed?;
    let refused = refusal(refused)?;
    ensure!(refused.reason == "DEVICE_ERROR" && refused.outcome == "EXECUTED", "{refused:?}");

    // Both callers receive the loss of the device as an error in their own protocol.
    let (dropped, new, old) = tokio::join!(
        async {
            phone.called().await?;
            let last = phone.called().await?;
            drop(phone);
            anyhow::Ok(last.number)
        },
        api.call(request),
        get(&addresses[1], "/business/invoke?group=old&action=a"),
    );
    ensure!(dropped? == 5, "unexpected sequence number");
    let refused = refusal(new)?;
    ensure!(refused.reason == "DEVICE_LOST" && refused.outcome == "UNKNOWN", "{refused:?}");
    let old = old?;
    let lost = |number| {
        json!({"clientId": "phone-1", "message": "sekiro upstream lose connection", "ok": false, "seq": number, "status": -1}).to_string()
    };
    ensure!([4, 5].iter().any(|number| old == lost(number)), "{old}");
    Ok(())
}

/// Checks streams, gzip, and replies that Sekiro clients split into fragments.
async fn parts(addresses: &[String]) -> anyhow::Result<()> {
    let mut phone = Phone::register(&addresses[0], "parts", "phone-1").await?;
    clients_are(&addresses[1], "parts", &["phone-1"]).await?;
    let (sent, answered) = tokio::join!(
        async {
            let number = phone.called().await?.number;
            for (part, more) in [("one ", "true"), ("two ", "true"), ("three", "false")] {
                let headers = [(CONTENT_TYPE, "text/plain"), ("SEGMENT_STREAM_FLAG", more)];
                phone.send(&packet(0x11, number, &headers, part.as_bytes())).await?;
            }
            anyhow::Ok(())
        },
        http(&addresses[1], "GET /business/invoke?group=parts&action=a", ""),
    );
    sent?;
    let answered = answered?;
    ensure!(answered.header("transfer-encoding") == "chunked", "{answered:?}");
    ensure!(answered.text() == "4\r\none \r\n4\r\ntwo \r\n5\r\nthree\r\n0\r\n\r\n", "{answered:?}");

    let long = "long ".repeat(10_000);
    let (sent, answered) = tokio::join!(
        async {
            let number = phone.called().await?.number;
            phone.answer(number, &json!(long).to_string()).await
        },
        http(
            &addresses[1],
            "GET /business/invoke?group=parts&action=a\r\naccept-encoding: gzip, deflate",
            ""
        ),
    );
    sent?;
    let answered = answered?;
    ensure!(answered.header("content-encoding") == "gzip", "{}", answered.headers);
    ensure!(
        answered.body.starts_with(&[0x1f, 0x8b]) && answered.body.len() < long.len() / 10,
        "{}",
        answered.headers
    );

    let mut page = Page::register(&addresses[0], "/business-demo/register?group=cut&clientId=tab").await?;
    clients_are(&addresses[1], "cut", &["tab"]).await?;
    let (sent, answered) = tokio::join!(
        async {
            let (number, _) = page.called().await?;
            let whole: Vec<char> =
                json!({"__sekiro_seq__": number, "text": "中文".repeat(4_000)}).to_string().chars().collect();
            let parts: Vec<String> = whole.chunks(5_120).map(|part| part.iter().collect()).collect();
            for (index, part) in parts.iter().enumerate() {
                let part = json!({
                    "__sekiro_is_frame": true, "__sekiro_frame_total": parts.len(), "__sekiro_index": index,
                    "__sekiro_seq__": number, "__sekiro_base64": false, "__sekiro_content": part,
                });
                page.send(part.to_string()).await?;
            }
            anyhow::Ok(())
        },
        get(&addresses[1], "/business-demo/invoke?group=cut&action=a"),
    );
    sent?;
    let expected = json!({"clientId": "tab", "text": "中文".repeat(4_000)}).to_string();
    ensure!(answered? == expected, "multipart reply was not reassembled");
    Ok(())
}

/// Replies to the next call that the WebSocket device `page` receives, identifying the device as
/// `who`.
async fn answer_as(page: &mut Page, who: &str) -> anyhow::Result<()> {
    let (number, _) = page.called().await?;
    page.send(json!({"__sekiro_seq__": number, "who": who}).to_string()).await
}

/// Replies to the calls of both pages.
async fn answer_both(older: &mut Page, newer: &mut Page) -> anyhow::Result<()> {
    loop {
        tokio::select! {
            done = answer_as(older, "older") => done?,
            done = answer_as(newer, "newer") => done?,
        }
    }
}

async fn two_with_one_id(addresses: &[String]) -> anyhow::Result<()> {
    let mut older = Page::register(&addresses[0], "/register?group=twice&clientId=tab").await?;
    clients_are(&addresses[2], "twice", &["tab"]).await?;
    let mut newer = Page::register(&addresses[1], "/register?group=twice&clientId=tab").await?;
    let ask = || get(&addresses[2], "/business/invoke?group=twice&action=a&invoke_timeout=5000");
    // Registration is not acknowledged, so calls reach the older page until the newer one takes
    // over. A call during the takeover may reach neither.
    let newer_is_called = async {
        while !ask().await?.contains("newer") {}
        anyhow::Ok(())
    };
    tokio::select! {
        ended = answer_both(&mut older, &mut newer) => ended?,
        called = newer_is_called => called?,
    }
    // The older page stays connected, and regains the session when the newer one disconnects.
    drop(newer);
    let (done, body) = tokio::join!(answer_as(&mut older, "older"), async {
        clients_are(&addresses[2], "twice", &["tab"]).await?;
        loop {
            let body = ask().await?;
            if body.contains("who") {
                return anyhow::Ok(body);
            }
            sleep(Duration::from_millis(100)).await;
        }
    });
    done?;
    ensure!(body?.contains("older"), "reply should come from the older connection");
    Ok(())
}

async fn one_at_a_time(addresses: &[String]) -> anyhow::Result<()> {
    let mut script = Phone::register(&addresses[0], "one-at-a-time", "frida").await?;
    clients_are(&addresses[1], "one-at-a-time", &["frida"]).await?;
    let ask = |number: u32| {
        let path = format!("/business/invoke?group=one-at-a-time&action=a&number={number}");
        let address = addresses[1].clone();
        async move { get(&address, &path).await }
    };
    let served = async {
        for number in 2..5 {
            let call = script.called().await?;
            ensure!(call.number == number, "{call:?}");
            script.answer(number, &call.parameters).await?;
        }
        anyhow::Ok(())
    };
    let (served, one, two, three) = tokio::join!(served, ask(1), ask(2), ask(3));
    served?;
    for (number, answered) in (1..).zip([one?, two?, three?]) {
        ensure!(answered.contains(&format!(r#""number":"{number}""#)), "{answered}");
    }
    Ok(())
}

/// Downloads the Sekiro browser client from the node, as a web page would, and registers a device
/// with it.
async fn the_web_client(addresses: &[String]) -> anyhow::Result<()> {
    // Node.js 20 needs this flag for WebSocket support.
    const SOCKETS: &str = "--experimental-websocket";
    let has_sockets = "process.exit(typeof WebSocket === 'function' ? 0 : 1)";
    let Some(node) = tool("node") else {
        not_run("Node.js is not installed");
        return Ok(());
    };
    if !Command::new(&node).args([SOCKETS, "--eval", has_sockets]).status().await?.success() {
        not_run("Node.js has no WebSocket support");
        return Ok(());
    }
    let script = r#"
        const host = process.argv[1];
        const loaded = await fetch(`http://${host}/sekiro-doc/assets/sekiro_web_client.js`);
        (0, eval)(await loaded.text());
        const client = new SekiroClient(`ws://${host}/business/register?group=script&clientId=tab-1`);
        client.registerAction('add', (request, resolve) => resolve({ sum: Number(request.a) + Number(request.b) }));
        client.registerAction('text', (request, resolve) => resolve('ok'));
        client.registerAction('give', (request, resolve) => resolve(eval(`(${request.value})`)));
        client.registerAction('circle', (request, resolve, reject) => setTimeout(() => reject(globalThis)));
        client.encodeWithBase64(true);
        client.registerAction('fail', () => { throw new Error('it failed'); });
    "#;
    let mut page = Command::new(node);
    page.args([SOCKETS, "--input-type=module", "--eval", script, &addresses[0]])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let mut page = page.spawn()?;
    clients_are(&addresses[1], "script", &["tab-1"]).await?;
    for (call, expected) in [
        ("add&a=1&b=2", r#"{"clientId":"tab-1","status":0,"sum":3}"#),
        ("text", r#"{"clientId":"tab-1","data":"ok","status":0}"#),
        ("give&value=[1]", r#"{"clientId":"tab-1","code":0,"data":[1],"status":0}"#),
        ("give&value=%7Bcode:0%7D", r#"{"clientId":"tab-1","code":0,"status":0}"#),
        ("give&value=%7Bcode:200,status:7%7D", r#"{"clientId":"tab-1","code":0,"status":7}"#),
        ("give&value=%7Bstatus:200%7D", r#"{"clientId":"tab-1","status":0}"#),
        ("give&value='%22a%22'", r#"{"clientId":"tab-1","code":0,"data":"a","status":0}"#),
        ("give&value='123'", r#"{"clientId":"tab-1","data":"123","status":0}"#),
        ("give&value='%5Cn%5Cud83d'", r#"{"clientId":"tab-1","data":"\n\ud83d","status":0}"#),
        ("give&value=new+Date(0)", r#"{"clientId":"tab-1","data":"1970-01-01T00:00:00.000Z","status":0}"#),
        ("circle", r#"{"clientId":"tab-1","message":"the handler failed","status":-1}"#),
        ("fail", r#"{"clientId":"tab-1","message":"Error: it failed","status":-1}"#),
        ("none", r#"{"clientId":"tab-1","message":"no action handler: none defined","status":-1}"#),
    ] {
        let answered = get(&addresses[1], &format!("/business/invoke?group=script&action={call}")).await?;
        ensure!(answered == expected, "{answered}");
    }
    page.kill().await?;
    timeout(SPREAD_TIMEOUT, page.wait()).await??;
    Ok(())
}
