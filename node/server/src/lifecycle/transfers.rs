//! Reports the traffic of callers and devices to the failure detector, which would otherwise take the
//! queue on a full network link for packet loss.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use rollcall_registry::{Registrar, Registry};
use tokio::time::sleep;

use crate::limits::TRANSFERS_INTERVAL;

/// Runs until the task is aborted.
pub(super) async fn report(transferred: Arc<AtomicU64>, cluster: Registry) {
    loop {
        sleep(TRANSFERS_INTERVAL).await;
        cluster.record_transfer(transferred.swap(0, Relaxed));
    }
}
