//! Lets a connection delay its device's commands before an attempt is counted.
//!
//! An MQTT client may be asleep, or about to resend the reply to an earlier attempt. Its connection therefore
//! has a [`Gate`]. Each attempt first asks at the gate, and the connection opens it once the device is ready.
//! If that takes long, the attempt gives up its slot, and the device is *parked*: the scheduler skips it until
//! the gate opens or the device reconnects. None of this writes to the registry.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
    task::{Context, Waker},
};

use parking_lot::Mutex;
use rollcall_registry::model::ids::{DeviceKey, InstanceId};
use tokio::{
    sync::{Notify, oneshot},
    time::timeout,
};

use crate::limits::COMMAND_GATE_WAIT;

/// The gates of this node's connections.
#[derive(Default)]
pub(super) struct Gates {
    by_instance: Mutex<HashMap<InstanceId, Arc<Mutex<State>>>>,
    /// The devices whose gates have opened while they were parked.
    unparked: Mutex<HashSet<DeviceKey>>,
    has_unparked: Notify,
}

/// What it costs a command to be sent to a device that turns out to be asleep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Stake {
    /// The command can be sent again.
    #[default]
    Attempt,
    /// The command would end with an unknown outcome.
    OnlyChance,
}

#[derive(Default)]
struct State {
    stake: Stake,
    /// The latest attempt that has asked. The channel is closed if it has given up.
    attempt: Option<oneshot::Sender<()>>,
    connection: Option<Waker>,
}

/// A connection's side of its gate.
pub(crate) struct Gate {
    gates: Arc<Gates>,
    instance: InstanceId,
    state: Arc<Mutex<State>>,
}

impl Gates {
    pub(super) fn add(self: &Arc<Self>, instance: InstanceId) -> Gate {
        let state = Arc::default();
        self.by_instance.lock().insert(instance, Arc::clone(&state));
        Gate { gates: Arc::clone(self), instance, state }
    }

    /// Returns whether an attempt may be sent to `instance`. Most connections have no gate.
    pub(super) async fn pass(&self, instance: InstanceId, stake: Stake) -> bool {
        let Some(opened) = self.ask(instance, stake) else { return true };
        matches!(timeout(COMMAND_GATE_WAIT, opened).await, Ok(Ok(())))
    }

    fn ask(&self, instance: InstanceId, stake: Stake) -> Option<oneshot::Receiver<()>> {
        let gates = self.by_instance.lock();
        let mut state = gates.get(&instance)?.lock();
        let (open, opened) = oneshot::channel();
        state.attempt = Some(open);
        state.stake = stake;
        if let Some(connection) = state.connection.take() {
            connection.wake();
        }
        Some(opened)
    }

    pub(super) fn is_parked(&self, instance: InstanceId) -> bool {
        let gates = self.by_instance.lock();
        gates
            .get(&instance)
            .is_some_and(|state| state.lock().attempt.as_ref().is_some_and(oneshot::Sender::is_closed))
    }

    /// Waits for devices that are no longer parked. Cancel safe.
    pub(super) async fn unparked(&self) -> HashSet<DeviceKey> {
        self.has_unparked.notified().await;
        mem::take(&mut *self.unparked.lock())
    }
}

impl Gate {
    /// Returns the stake of the waiting command, if any, and wakes the task when the next one does.
    pub(crate) fn waiting_command(&self, cx: &Context<'_>) -> Option<Stake> {
        let mut state = self.state.lock();
        state.connection.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        state.attempt.is_some().then_some(state.stake)
    }

    /// Lets the waiting command of `device` pass.
    pub(crate) fn open(&self, device: &DeviceKey) {
        let attempt = self.state.lock().attempt.take();
        if attempt.is_some_and(|attempt| attempt.send(()).is_err()) {
            self.gates.unparked.lock().insert(device.clone());
            self.gates.has_unparked.notify_one();
        }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.gates.by_instance.lock().remove(&self.instance);
    }
}
