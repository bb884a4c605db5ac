//! Resume tokens, which let an agent prove that it held a session.
//!
//! A token is an HMAC under a cluster-wide key, so any node can verify it without storing it.

use bytes::Bytes;
use hmac::{Hmac, Mac};
use rollcall_registry::{
    RegistryView,
    model::ids::{ClusterId, DeviceKey, Epoch, LogIndex},
};
use sha2::Sha256;

/// Returns `true` if `resume_token` proves that `device` had the session `epoch` in this cluster,
/// and `view` has already applied the entry that opened it.
pub fn was_attached(view: &RegistryView, device: &DeviceKey, epoch: u64, resume_token: &[u8]) -> bool {
    let (Some(cluster), Some(key)) = (view.cluster_id(), view.token_key()) else { return false };
    let next = Epoch::new(view.epoch_base(), LogIndex(view.applied_index().0 + 1), 0);
    epoch < next.0 && is_genuine(resume_token, &key, cluster, device, Epoch(epoch))
}

/// Computes the HMAC-SHA-256 (RFC 2104) of the cluster ID, epoch and device under the cluster's
/// token key.
pub(crate) fn resume_token(key: &[u8; 32], cluster: ClusterId, device: &DeviceKey, epoch: Epoch) -> Bytes {
    mac(key, cluster, device, epoch)
        .map(|mac| Bytes::copy_from_slice(&mac.finalize().into_bytes()))
        .unwrap_or_default()
}

/// Verifies a token created by [`resume_token`], in constant time.
pub(crate) fn is_genuine(
    token: &[u8],
    key: &[u8; 32],
    cluster: ClusterId,
    device: &DeviceKey,
    epoch: Epoch,
) -> bool {
    mac(key, cluster, device, epoch).is_some_and(|mac| mac.verify_slice(token).is_ok())
}

fn mac(key: &[u8; 32], cluster: ClusterId, device: &DeviceKey, epoch: Epoch) -> Option<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).ok()?;
    mac.update(b"rollcall resume 1");
    mac.update(&cluster.to_bytes());
    mac.update(&epoch.0.to_be_bytes());
    // The length prefix distinguishes ("ab", "c") from ("a", "bc").
    mac.update(&(device.namespace.len() as u64).to_be_bytes());
    mac.update(device.namespace.as_bytes());
    mac.update(device.device.as_bytes());
    Some(mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_depends_on_every_input() {
        let token = |key: u8, cluster, namespace, device, epoch| {
            resume_token(&[key; 32], ClusterId(cluster), &DeviceKey::new(namespace, device), Epoch(epoch))
        };
        let original = token(1, 1, "ab", "c", 1);
        assert_eq!(original.len(), 32);
        assert_eq!(original, token(1, 1, "ab", "c", 1));
        for other in [
            token(2, 1, "ab", "c", 1),
            token(1, 2, "ab", "c", 1),
            token(1, 1, "a", "bc", 1),
            token(1, 1, "ab", "c", 2),
        ] {
            assert_ne!(original, other);
        }
        let verify =
            |token: &[u8]| is_genuine(token, &[1; 32], ClusterId(1), &DeviceKey::new("ab", "c"), Epoch(1));
        assert!(verify(&original));
        assert!(!verify(&original[..31]) && !verify(b"") && !verify(&token(2, 1, "ab", "c", 1)));
    }
}
