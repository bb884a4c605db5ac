//! Calls devices with the Rust client: a single call, a stream of calls, and a broadcast.
//!
//! `cargo run -p rollcall-proto --features client --example calling -- http://127.0.0.1:7400`

use rollcall_proto::{
    api::{BroadcastRequest, InvokeRequest, Outcome},
    client::{BroadcastItem, Client},
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The API addresses of one or more nodes, such as http://n1:7400 http://n2:7400 http://n3:7400.
    let client = Client::builder(std::env::args().skip(1)).build()?;

    // Make a single call.
    let call = InvokeRequest {
        group: "demo".into(),
        action: "echo".into(),
        payload: "hello".into(),
        ..Default::default()
    };
    match client.invoke(call.clone()).await {
        Ok(reply) => println!("{} on {}: {:?}", reply.device_id, reply.node, reply.payload),
        Err(error) if error.outcome == Outcome::NotExecuted => println!("the call did not run: {error}"),
        Err(error) => println!("the call may have run: {error}"),
    }

    // Up to 1,000 calls in flight on one stream. Each call succeeds or fails independently.
    let stream = client.stream(1_000).await?;
    let calls = (0..100).map(|_| {
        let (stream, call) = (stream.clone(), call.clone());
        tokio::spawn(async move { stream.call(call).await })
    });
    for task in calls.collect::<Vec<_>>() {
        println!("{:?}", task.await?.map(|reply| reply.device_id));
    }

    // Broadcast to every device of the group.
    let all = BroadcastRequest { group: "demo".into(), action: "echo".into(), ..Default::default() };
    let mut results = client.broadcast(all).await?;
    println!("{} devices", results.start().targets);
    while let Some(item) = results.next().await? {
        match item {
            BroadcastItem::Result { device_id, result: Ok(reply) } => {
                println!("{device_id}: {:?}", reply.payload)
            }
            BroadcastItem::Result { device_id, result: Err(error) } => println!("{device_id}: {error}"),
            BroadcastItem::Summary(summary) => println!("{} answered", summary.answered),
        }
    }
    Ok(())
}
