//! Makes the calls that an MQTT device requests.

use std::{
    net::SocketAddr,
    task::{Context, Poll},
};

use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::{Failure, Reply};
use rollcall_transport::{ConnectionBudget, Peer};
use tokio::task::JoinSet;

use super::{Mqtt, packet::ResponseAddress};
use crate::{
    access::SessionCredential,
    api::error::status,
    calls::{Arrival, CallContext, CallRequest},
    telemetry::traces::Method,
};

static PUBLISH: Method =
    Method { system: "mqtt", name: "request/{group}/{action}", status: status::name_of_end };

type Response = (Box<ResponseAddress>, Result<Reply, Failure>);

/// The calls of one device. Dropping it cancels them.
pub(super) struct DeviceCalls {
    credential: Option<SessionCredential>,
    connection: ConnectionBudget,
    address: Option<SocketAddr>,
    /// Tasks, so that deadlines apply while the connection is blocked. `None` until the first call.
    running: Option<JoinSet<Response>>,
}

impl DeviceCalls {
    pub(super) fn new(peer: &Peer, credential: Option<SessionCredential>) -> Self {
        Self { credential, connection: peer.budget.clone(), address: peer.address, running: None }
    }

    pub(super) fn start(
        &mut self,
        mqtt: &Mqtt,
        device: &DeviceKey,
        to: Box<ResponseAddress>,
        request: CallRequest,
    ) {
        let arrival = Arrival::now(None);
        let identity = mqtt.admission.control().caller_of_connection(self.credential.as_ref(), device);
        let calls = mqtt.calls.clone();
        let connection = self.connection.clone();
        let address = self.address;
        let call = async move {
            let identity = identity.map_err(|denied| {
                Failure::not_executed(status::reason_of_denial(denied), denied.to_string())
            })?;
            let context = CallContext {
                identity: &identity,
                connection: &connection,
                address,
                arrival,
                method: &PUBLISH,
            };
            Ok(calls.invoke(request, context).await?.reply)
        };
        self.running.get_or_insert_default().spawn(async move { (to, call.await) });
    }

    /// Returns the result of a call that has ended, if there is one.
    pub(super) fn next_result(&mut self, cx: &mut Context<'_>) -> Option<Response> {
        match self.running.as_mut()?.poll_join_next(cx) {
            Poll::Ready(Some(ended)) => {
                // A panic ends the connection, as it would in the connection's own task.
                ended.map_err(|error| error.try_into_panic().map(std::panic::resume_unwind)).ok()
            }
            Poll::Ready(None) | Poll::Pending => None,
        }
    }
}
