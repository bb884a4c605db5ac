//! A minimal HTTP client for probes, metrics and JSON calls.

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use rollcall_agent::Access;
use tokio::time::timeout;

use crate::limits;

/// Sends a GET request and returns the status code and body.
pub(crate) async fn get(url: &str, access: &Access) -> anyhow::Result<(u16, String)> {
    send(Request::get(url).body(Full::default())?, access).await
}

/// Posts a JSON body and returns the status code and response body.
pub(crate) async fn post(url: &str, body: String, access: &Access) -> anyhow::Result<(u16, String)> {
    let request = Request::post(url).header("content-type", "application/json");
    send(request.body(body.into())?, access).await
}

async fn send(request: Request<Full<Bytes>>, access: &Access) -> anyhow::Result<(u16, String)> {
    let client = Client::builder(TokioExecutor::new()).build::<_, Full<Bytes>>(access.connector().for_web());
    let url = request.uri().clone();
    let ask = async {
        let answer = client.request(request).await?;
        let status = answer.status().as_u16();
        let body = answer.into_body().collect().await?.to_bytes();
        anyhow::Ok((status, String::from_utf8_lossy(&body).into_owned()))
    };
    timeout(limits::REQUEST_TIMEOUT, ask).await.with_context(|| format!("request to {url} timed out"))?
}
