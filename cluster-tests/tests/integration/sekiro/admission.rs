//! Tests that clients of Sekiro, an RPC gateway whose protocol Rollcall supports, are subject to
//! the normal access rules, and may connect without TLS only if the operator allows it.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, SPREAD_TIMEOUT, cluster::secured_cluster::OPERATOR_ROLE, retry_if_stalled, tokens::sha256,
    version_for, wait_until,
};

use super::{
    address, get, http,
    page::Page,
    phone::{Phone, packet},
};

const RULES: &str = r#"
[[tokens]]
name = "shop"
sha256 = "TOKEN"

[[roles]]
name = "old fleet"
members = ["anyone"]
allow = [{ may = ["attach"], groups = ["open"], devices = ["*"] }]

[[roles]]
name = "shops"
members = ["token:shop"]
allow = [{ may = ["invoke", "read"], groups = ["open"], actions = ["*"] }]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_credentials_are_admitted_only_by_anyone_rules() -> anyhow::Result<()> {
    retry_if_stalled(connect_under_access_rules).await
}

async fn connect_under_access_rules() -> anyhow::Result<()> {
    let rules = RULES.replace("TOKEN", &sha256("the-token-of-shop")) + OPERATOR_ROLE;
    let plan = ClusterPlan::of(1).secured().access(&rules, &[]);
    let plan = plan.flag("sekiro-addr", "127.0.0.1:0").variable("ROLLCALL_SEKIRO_PLAIN_TEXT", "true");
    let cluster = plan.start().await?;
    let here = address(&cluster.nodes[0])?;
    ensure!(
        version_for(here.parse()?, &[0x0304]).await? == Some(0x0304),
        "listener should also accept TLS 1.3"
    );

    let _closed = Phone::register(&here, "closed", "phone-1").await?;
    let mut phone = Phone::register(&here, "open", "phone-1").await?;
    let list = "/business/clientQueue?group=open&sekiro_token=the-token-of-shop";
    wait_until("the device is listed", SPREAD_TIMEOUT, async || {
        let clients = get(&here, list).await?;
        ensure!(clients == r#"{"data":["phone-1"],"ok":true,"status":0}"#, "{clients}");
        Ok(())
    })
    .await?;
    let denied =
        |answer: &str, status: i32| answer.ends_with(&format!(r#","ok":false,"seq":0,"status":{status}}}"#));
    let call = "/business/invoke?group=open&action=a";
    for (path, status) in [
        (call.to_owned(), -6),
        (format!("{call}&sekiro_token=another"), -4),
        ("/business/invoke?group=closed&action=a&sekiro_token=the-token-of-shop".to_owned(), -6),
        ("/business/clientQueue?group=closed&sekiro_token=the-token-of-shop".to_owned(), -6),
    ] {
        let answer = http(&here, &format!("GET {path}"), "").await?;
        ensure!(answer.status == 200 && denied(&answer.text(), status), "{path}: {answer:?}");
        ensure!(answer.header("rollcall-outcome") == "NOT_EXECUTED", "{path}: {answer:?}");
    }

    let form = "POST /business/invoke\r\ncontent-type: application/x-www-form-urlencoded";
    let by_header = format!("GET {call}\r\nauthorization: Bearer the-token-of-shop");
    for (request, body) in
        [(form, "group=open&action=a&sekiro_token=the-token-of-shop"), (by_header.as_str(), "")]
    {
        let (called, answered) = tokio::join!(
            async {
                let call = phone.called().await?;
                phone.answer(call.number, "1").await?;
                anyhow::Ok(call.parameters)
            },
            http(&here, request, body),
        );
        let called = called?;
        ensure!(
            called == r#"{"group":"open","action":"a"}"#,
            "token should be stripped from the device's parameters: {called}"
        );
        ensure!(answered?.text().contains(r#""data":1"#), "caller did not receive the reply");
    }

    // Sekiro's Python caller sends its token at the end of its first call, however large that call
    // is.
    let mut caller = Phone::connect(&here).await?;
    caller.send(&packet(0x30, -1, &[], b"")).await?;
    caller.next().await?;
    let large = format!(r#"{{"group":"open","text":"{}""#, "x".repeat(200_000));
    caller.send(&packet(0x31, 1, &[], format!("{large}}}").as_bytes())).await?;
    ensure!(
        String::from_utf8_lossy(&caller.next().await?).contains("not permitted"),
        "call without a token should be denied"
    );
    let with_token = format!(r#"{large},"sekiro_token":"the-token-of-shop"}}"#);
    caller.send(&packet(0x31, 2, &[], with_token.as_bytes())).await?;
    ensure!(phone.called().await?.parameters == format!("{large}}}"), "device received the wrong parameters");

    let refused = Page::register(&here, "/register?group=open&clientId=tab&sekiro_token=another").await;
    ensure!(
        refused.is_err_and(|error| error.to_string().contains(" 401 ")),
        "wrong token should be rejected with 401"
    );
    let nameless = Page::register(&here, "/register?group=open").await;
    ensure!(
        nameless.is_err_and(|error| error.to_string().contains(" 400 ")),
        "registration without a client ID should be rejected with 400"
    );
    cluster.finish().await
}
