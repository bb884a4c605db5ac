//! Sessions that end for two reasons concurrently.

use std::{sync::mpsc, thread, time::Duration};

use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, Epoch, NodeId},
};
use rollcall_router::Reason;
use tracing::{Event, Metadata, Subscriber, span};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to,
};

/// Pauses a thread where the session table logs, and reports the pause.
struct PauseInTable(mpsc::Sender<()>);

impl Subscriber for PauseInTable {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "rollcall_router::sessions::table"
    }

    fn event(&self, _: &Event<'_>) {
        self.0.send(()).expect("test should be listening");
        thread::sleep(Duration::from_millis(100));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test]
async fn session_closed_during_its_connection_loss_is_not_resumable() {
    let cluster = Cluster::start(1).await;
    // Register the log statement now. If another test did so later, `tracing` would disable it.
    drop(Agent::attached(cluster.router(1), "earlier", 1).await);
    let mut agent = Agent::connect(cluster.router(1)).await;
    let epoch = Epoch(agent.attach(1, attach("d", 5, 1, profile(1))).await.epoch);

    let runtime = tokio::runtime::Handle::current();
    let (pause, paused) = mpsc::channel();
    let losing = thread::spawn(move || {
        let _entered = runtime.enter();
        tracing::subscriber::with_default(PauseInTable(pause), || drop(agent));
    });
    paused.recv().expect("connection loss should be logged");
    cluster.registrar(1).close(DeviceKey::new("", "d"), epoch);
    losing.join().expect("thread should not panic");

    let checked = cluster.router(1).check_delivery(NodeId(1), Some(epoch), &call_to("d"));
    assert_eq!(checked.expect_err("session should be gone").reason, Reason::StaleRoute);
}
