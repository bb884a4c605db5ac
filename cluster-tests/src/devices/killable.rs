//! A test device that can be killed like a process, while it records its executions in a journal.

use tokio::{runtime::Runtime, task::spawn_blocking};

use crate::{DeviceBuilder, HEAL_TIMEOUT, TestDevice};

/// A device on a dedicated runtime. Stopping that runtime has the effects of SIGKILL: the handlers
/// stop, the agent's memory is lost, and its sockets close without a further frame.
#[derive(Debug)]
pub(crate) struct KillableDevice {
    runtime: DeviceRuntime,
    device: TestDevice,
}

/// Shuts down without blocking when it is dropped, as is required within another runtime.
#[derive(Debug)]
struct DeviceRuntime(Option<Runtime>);

impl Drop for DeviceRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl KillableDevice {
    /// Starts the agent without waiting for it.
    pub(crate) fn start(builder: DeviceBuilder, servers: &[String]) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let entered = runtime.enter();
        let device = builder.start(servers);
        drop(entered);
        Ok(Self { runtime: DeviceRuntime(Some(runtime)), device })
    }

    pub(crate) async fn attached(&self) -> anyhow::Result<()> {
        self.device.attached(HEAL_TIMEOUT).await.map(drop)
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.device.state().is_attached()
    }

    /// Kills the device, and waits until its handlers have stopped.
    pub(crate) async fn kill(mut self) -> anyhow::Result<()> {
        let runtime = self.runtime.0.take();
        Ok(spawn_blocking(move || drop(runtime)).await?)
    }

    /// Detaches the device and waits for the agent to stop.
    pub(crate) async fn shutdown(self) {
        self.device.shutdown().await;
    }
}
