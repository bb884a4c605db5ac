//! Exercises one device as a register for the linearizability check: the device attaches to each
//! node in turn, its session is queried on all nodes, and it is then disconnected through the API.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rollcall_proto::api::DisconnectDeviceRequest;
use tokio::time::{sleep, timeout};

use super::reattaching_device::open;
use crate::{
    Api, Node, RawProfile,
    history::{Journal, Observation},
};

/// How long each session stays open for readers.
const HELD: Duration = Duration::from_millis(250);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Attaches the device to each node in turn and disconnects it through the next node, until `stop`
/// is set.
pub(super) async fn open_and_close(
    stop: Arc<AtomicBool>,
    nodes: Vec<(Arc<Node>, Api)>,
    device_id: String,
    journal: Arc<Journal>,
) {
    let closers = nodes.iter().map(|(_, api)| api).cycle().skip(1);
    for ((node, _), closer) in nodes.iter().cycle().zip(closers) {
        if stop.load(Relaxed) {
            return;
        }
        let device = open(node, &RawProfile::new(&device_id, "register"), &journal).await;
        sleep(HELD).await;
        close(closer, &device_id, &journal).await;
        drop(device);
    }
}

/// Disconnects the device. A failed request is not recorded, because the model lets a session end
/// at any time.
async fn close(through: &Api, device_id: &str, journal: &Journal) {
    let (from, mut registry) = (journal.now(), through.registry.clone());
    let request = DisconnectDeviceRequest { device_id: device_id.to_owned(), ..Default::default() };
    if let Ok(Ok(closed)) = timeout(CLOSE_TIMEOUT, registry.disconnect_device(request)).await {
        journal.saw(device_id, from, Observation::Closed(closed.into_inner().epoch));
    }
}
