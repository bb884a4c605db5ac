//! `rollcall.peer.v1.InvitationService`, which makes the invitations of `rollcall setup` expire.
//!
//! An invitation carries the cluster's secrets in encrypted form, and this node has the only copy
//! of the key. Once the key is gone, the invitation is worthless. The node never sees the secrets.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_proto::peer::{
    DepositRequest, DepositResponse, RedeemRequest, RedeemResponse,
    invitation_service_server::InvitationService,
};
use rollcall_registry::{Registrar, Registry, clock::BootInstant, model::feature_level::FeatureLevel};
use rollcall_transport::Peer;
use sha2::{Digest, Sha256};
use tonic::{Request, Response, Status};

use super::admissions;
use crate::{
    access::audit::{self, Refused},
    limits::{INVITATION_LIFETIME, OPEN_INVITATIONS},
};

/// Implements `rollcall.peer.v1.InvitationService`.
pub struct InvitationApi {
    cluster: Registry,
    keys: Mutex<Keys>,
}

impl InvitationApi {
    pub fn new(cluster: Registry) -> Self {
        Self { cluster, keys: Mutex::default() }
    }
}

#[tonic::async_trait]
impl InvitationService for InvitationApi {
    async fn deposit(&self, request: Request<DepositRequest>) -> Result<Response<DepositResponse>, Status> {
        let secret: [u8; 32] = rand::random();
        self.keys.lock().put(&secret, request.into_inner().key, BootInstant::now());
        Ok(Response::new(DepositResponse { secret: secret.to_vec().into() }))
    }

    async fn redeem(&self, request: Request<RedeemRequest>) -> Result<Response<RedeemResponse>, Status> {
        let from = request.extensions().get::<Peer>().and_then(|peer| peer.address);
        let RedeemRequest { secret, name, host } = request.into_inner();
        let Some(key) = self.keys.lock().take(&secret, BootInstant::now()) else {
            audit::refused(&Refused { who: "", from, what: "redeem an invitation", why: "not admitted" });
            return Err(Status::failed_precondition(
                "the invitation has expired or was already used: create another with `rollcall setup invite`",
            ));
        };
        tracing::info!(target: "audit", from = from.map(tracing::field::display), name, host, "invitation used");
        let view = self.cluster.view();
        if view.admissions().is_removed(&name) {
            admissions::admit(&self.cluster, name).await?;
        }
        if view.feature_level() >= FeatureLevel::V0_4 {
            admissions::admit(&self.cluster, host).await?;
        }
        Ok(Response::new(RedeemResponse { key }))
    }
}

/// The keys of the unused invitations, oldest first.
#[derive(Default)]
struct Keys(VecDeque<Deposit>);

struct Deposit {
    /// A digest, so that the time of a comparison reveals nothing about the secret.
    secret_digest: [u8; 32],
    key: Bytes,
    at: BootInstant,
}

impl Keys {
    fn put(&mut self, secret: &[u8], key: Bytes, now: BootInstant) {
        if self.0.len() >= OPEN_INVITATIONS {
            self.0.pop_front();
        }
        self.0.push_back(Deposit { secret_digest: Sha256::digest(secret).into(), key, at: now });
    }

    fn take(&mut self, secret: &[u8], now: BootInstant) -> Option<Bytes> {
        self.0.retain(|deposit| now.since(deposit.at) < INVITATION_LIFETIME);
        let digest: [u8; 32] = Sha256::digest(secret).into();
        let position = self.0.iter().position(|deposit| deposit.secret_digest == digest)?;
        self.0.remove(position).map(|deposit| deposit.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_returned_once_within_an_hour() {
        let at = |seconds: u64| BootInstant::from_millis(seconds * 1_000);
        let mut keys = Keys::default();
        keys.put(b"first", Bytes::from_static(b"one"), at(0));
        keys.put(b"second", Bytes::from_static(b"two"), at(0));
        assert_eq!(keys.take(b"guess", at(1)), None);
        assert_eq!(keys.take(b"first", at(3_599)), Some(Bytes::from_static(b"one")));
        assert_eq!(keys.take(b"first", at(3_599)), None);
        assert_eq!(keys.take(b"second", at(3_600)), None);
    }
}
