//! Derives the identity under which an attached device makes calls.
//!
//! Many devices may share a token, a JWT or a certificate, so a credential does not identify a device.
//! A request therefore also names the device's session, with the resume token that only that session
//! has received. Any node can verify the token, and checks in its replica that the session is current.
//! The credential is verified for each request as usual, and supplies the permissions.

use std::sync::Arc;

use http::HeaderValue;
use percent_encoding::percent_decode_str;
use rollcall_registry::{model::ids::DeviceKey, view::Route};
use rollcall_router::was_attached;

use super::{
    admission::AccessDenied,
    claims::Claimed,
    control::AccessControl,
    identity::{Identity, Rule, Verb},
    session_credential::SessionCredential,
};

/// Parses a session header, `EPOCH/TOKEN/NAMESPACE/ID`, with the token in hex and the names percent-encoded.
fn parse(header: &HeaderValue) -> Option<(DeviceKey, u64, Vec<u8>)> {
    let mut parts = header.to_str().ok()?.splitn(4, '/');
    let epoch = parts.next()?.parse().ok()?;
    let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
    let token = parts.next()?.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
    let mut name = || percent_decode_str(parts.next()?).decode_utf8().ok();
    Some((DeviceKey::new(&name()?, &name()?), epoch, token))
}

impl AccessControl {
    /// Returns the identity for a call by the device whose session `header` names.
    ///
    /// # Errors
    /// Fails unless the header proves the current session of an enabled device.
    pub(super) fn caller_of_session(
        &self,
        credential: &Identity,
        header: Option<&HeaderValue>,
    ) -> Result<Identity, AccessDenied> {
        let (device, epoch, token) = header.and_then(parse).ok_or(AccessDenied::Unauthenticated)?;
        let is_genuine =
            self.enrolled().view().is_some_and(|view| was_attached(view, &device, epoch, &token));
        if !is_genuine || self.session_epoch(&device) != Some(epoch) {
            return Err(AccessDenied::StaleSession);
        }
        Ok(self.device_caller(credential, &device))
    }

    /// Returns the identity for a call that arrives on the connection of `device` itself.
    ///
    /// # Errors
    /// Fails if the credential has ended, or if the device is disabled or has no session.
    pub(crate) fn caller_of_connection(
        &self,
        credential: Option<&SessionCredential>,
        device: &DeviceKey,
    ) -> Result<Identity, AccessDenied> {
        let credential = credential.ok_or(AccessDenied::NotPermitted)?.current_identity();
        if credential.rules.is_empty() {
            return Err(credential.denial());
        }
        self.session_epoch(device).ok_or(AccessDenied::StaleSession)?;
        Ok(self.device_caller(&credential, device))
    }

    fn session_epoch(&self, device: &DeviceKey) -> Option<u64> {
        match self.enrolled().view()?.route(&device.namespace, &device.device) {
            Route::Held { session, .. } => Some(session.epoch.0),
            Route::NotConnected | Route::Disabled { .. } => None,
        }
    }

    /// Returns an identity that may invoke what `credential` may `call`, and nothing else. It has no
    /// permissions unless `credential` could attach as `device`.
    fn device_caller(&self, credential: &Identity, device: &DeviceKey) -> Identity {
        let name = format!("device:{device}");
        // With a slash in the namespace, two devices could have the same name.
        let is_permitted = !device.namespace.contains('/')
            && credential.may_attach(&device.namespace, &device.device, [].into_iter())
            && self.enrolled().may_be(credential, device)
            && self.enrolled().may_claim(credential, device)
            && self.rules().is_some_and(|rules| !rules.current().is_revoked(&name, ""));
        let granted = credential.every_rule().filter(|rule| is_permitted && rule.may.contains(&Verb::Call));
        let rules: Arc<[Rule]> =
            granted.map(|rule| Rule { may: vec![Verb::Invoke], ..rule.clone() }).collect();
        Identity {
            name,
            display_name: None,
            own: credential.own.clone(),
            claimed: Claimed::default(),
            rules: vec![rules],
            expires: credential.expires,
            proof: None,
            device_namespace: Some(device.namespace.as_str().into()),
        }
    }
}
