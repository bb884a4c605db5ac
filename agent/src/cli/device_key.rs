//! Enrols the device at startup, and again if the cluster stops accepting its key.

use std::{convert::Infallible, future::pending, path::Path};

use rollcall_proto::device::CloseCode;
use rollcall_transport::Access;
use tokio::{sync::watch, time::sleep};

use crate::{
    core::auth_backoff,
    enrolment::{self, EnrolError, Enrolment},
    state::AgentState,
    worker::known_nodes,
};

/// Enrols the device unless it already has a key. A rejected token is retried indefinitely, because
/// the file may be replaced or the token may become valid.
///
/// # Errors
/// Fails if the device has neither a key nor a token, or if a file is invalid.
pub(super) async fn enrol(
    servers: &[String],
    access: &Access,
    enrolment: &Enrolment,
) -> Result<Access, EnrolError> {
    for refusals in 0.. {
        let why = match enrolment::enrol(servers, access.clone(), enrolment).await {
            Err(EnrolError::Refused(why)) => why,
            // The token file may be in the middle of being replaced.
            Err(EnrolError::File(error)) if refusals > 0 => error.to_string(),
            other => return other,
        };
        let retry_in = auth_backoff(refusals, rand::random());
        let device = &enrolment.device_id;
        tracing::error!(
            device,
            reason = why,
            ?retry_in,
            "the enrolment token was rejected; will read the token file again and retry"
        );
        sleep(retry_in).await;
    }
    pending().await
}

/// Enrols again whenever the cluster rejects the current key and an enrolment token is
/// configured. This recovers from a cluster restored from a backup that predates the key.
pub(super) async fn re_enrol_on_refusal(
    servers: &[String],
    access: &Access,
    enrolment: &Enrolment,
    key: Option<&Path>,
    mut state: watch::Receiver<AgentState>,
) -> Infallible {
    let is_refused =
        |state: &AgentState| matches!(state, AgentState::Refused { code: CloseCode::Unauthenticated, .. });
    while enrolment.token.is_some() && state.wait_for(is_refused).await.is_ok() {
        let servers = known_nodes::with_stored(servers, key);
        tokio::select! {
            enrolled = enrolment::repair(&servers, access, enrolment) => if let Err(error) = enrolled {
                tracing::warn!(
                    device = enrolment.device_id,
                    %error,
                    "the device key was rejected and re-enrolment failed"
                );
            },
            // The old key is accepted again.
            _ = state.wait_for(AgentState::is_attached) => {}
        }
        if state.changed().await.is_err() {
            break;
        }
    }
    pending().await
}
