//! The registry as a simulated node's router uses it.

use std::{sync::Arc, time::Duration};

use rollcall_registry::{
    ChangeError, Opened, ReadError, Registrar, Registry, RegistryView, Standing,
    commands::OpenSession,
    model::{
        ids::{DeviceKey, Epoch, Incarnation, LogIndex, NodeId},
        profile::Profile,
    },
};

use crate::clients::is_opened_by_clients;

/// Keeps the router from closing the sessions of [`crate::clients`]. They have no connections, so the
/// router's audit takes them for orphans.
pub(crate) struct DeviceRegistrar(pub(crate) Registry);

impl Registrar for DeviceRegistrar {
    async fn open(&self, device: DeviceKey, open: OpenSession) -> Result<Opened, ChangeError> {
        Registrar::open(&self.0, device, open).await
    }

    async fn update(
        &self,
        device: DeviceKey,
        epoch: Epoch,
        profile: Arc<Profile>,
    ) -> Result<LogIndex, ChangeError> {
        Registrar::update(&self.0, device, epoch, profile).await
    }

    fn close(&self, device: DeviceKey, epoch: Epoch, ending: rollcall_registry::model::session_end::Ending) {
        if !is_opened_by_clients(&device) {
            Registrar::close(&self.0, device, epoch, ending);
        }
    }

    fn view(&self) -> &RegistryView {
        Registrar::view(&self.0)
    }

    fn node(&self) -> NodeId {
        Registrar::node(&self.0)
    }

    fn incarnation(&self) -> Incarnation {
        Registrar::incarnation(&self.0)
    }

    fn voter_round_trip(&self) -> Duration {
        Registrar::voter_round_trip(&self.0)
    }

    fn lease_held(&self) -> bool {
        Registrar::lease_held(&self.0)
    }

    fn standing(&self) -> Standing {
        Registrar::standing(&self.0)
    }

    fn relays_to(&self, node: NodeId) -> Vec<NodeId> {
        Registrar::relays_to(&self.0, node)
    }

    async fn wait_applied(&self, index: LogIndex, timeout: Duration) -> Result<(), ReadError> {
        Registrar::wait_applied(&self.0, index, timeout).await
    }
}
