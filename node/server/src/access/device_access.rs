//! Authorizes the devices on a connection. The ID and groups that a device claims are accepted only
//! if the connection's credential allows them, and also the groups that the ID already belongs to.
//!
//! The second check reads the local replica. If it misses a record that is being created, the result
//! is as if this device had been the first to use the ID.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rollcall_proto::device::{
    AttachRefused, AttachRequest, AttachResponse, CloseCode, Profile, Reauth, attach_request, attach_response,
};
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::attach_refused;

use super::{
    admission::AccessDenied,
    audit,
    credential_expiry::CredentialExpiry,
    identity::{Identity, Verb},
    session_credential::SessionCredential,
};
use crate::limits::{REAUTH_AGAIN, REAUTH_BEFORE, TOKEN_BYTES};

const INVALID: &str = "the credentials are no longer valid";
/// Does not reveal whether the device exists.
const NOT_PERMITTED: &str = "the credentials do not permit this device ID, namespace or set of groups";
const OTHER_GROUPS: &str = "this device ID belongs to a group that the credentials do not permit: use another \
    ID, or move the device with `rollcall devices update ID --group GROUP`";

/// Checks the frames that attach a device or change its groups, and handles token renewal.
pub struct DeviceAccess {
    credential: SessionCredential,
    address: Option<SocketAddr>,
    /// Shared with the connection's [`CredentialExpiry`]. A device is checked and recorded under
    /// this lock, so a concurrent change of the rules applies either to the check or to the record.
    devices: Arc<Mutex<Devices>>,
    /// The maximum number of devices on the connection.
    max_devices: usize,
}

/// The devices that a connection has been authorized for.
#[derive(Default)]
struct Devices {
    /// Keyed by slot (a device's number on the connection). Boxed, because most buckets stay empty.
    slots: HashMap<u32, Box<AttachedDevice>>,
    /// Set once the router may hold a device or a group that `slots` does not show, because it can
    /// refuse a frame that has passed this check.
    may_be_incomplete: bool,
}

impl Devices {
    /// Returns whether the connection may stay open after its permissions have changed.
    fn may_stay(&self, earlier: &Identity, now: &Identity) -> bool {
        let are_known = !self.may_be_incomplete && !self.slots.is_empty();
        now.keeps(Verb::Attach, earlier)
            || (are_known && self.slots.values().all(|device| device.is_allowed(now)))
    }
}

/// The identity and groups that a device was authorized with.
#[derive(PartialEq)]
struct AttachedDevice {
    device: DeviceKey,
    groups: Box<[Box<str>]>,
}

/// The action to take for an incoming frame.
#[derive(Debug)]
pub enum FrameDecision {
    /// Forward the frame to the router.
    Pass,
    /// The frame has been handled and needs no further action.
    Consumed,
    /// Drop the frame and send this response to the device.
    Refuse(Box<AttachResponse>),
    /// Close the connection.
    Disconnect,
}

impl DeviceAccess {
    /// Creates the check for a connection that may carry up to `max_devices` devices.
    pub fn new(credential: SessionCredential, address: Option<SocketAddr>, max_devices: u32) -> Self {
        Self { credential, address, devices: Arc::default(), max_devices: max_devices as usize }
    }

    /// Returns the monitor that ends the connection when its credential expires, is revoked, or no
    /// longer allows one of its devices.
    pub fn expiry(&self) -> CredentialExpiry {
        let devices = Arc::clone(&self.devices);
        let suffices = move |earlier: &Identity, now: &Identity| devices.lock().may_stay(earlier, now);
        CredentialExpiry::new(self.credential.clone().ended_unless(suffices), self.credential.versions())
    }

    /// Returns the delay before [`Self::reauth`] should be called, or `None` if the connection does
    /// not use an expiring token.
    pub fn reauth_in(&self) -> Option<Duration> {
        let left = self.credential.token_left()?;
        Some(left.saturating_sub(REAUTH_BEFORE).max(REAUTH_AGAIN))
    }

    /// Returns a frame that requests a new token if the current one expires within `REAUTH_BEFORE`.
    pub fn reauth(&self) -> Option<AttachResponse> {
        let left = self.credential.token_left().filter(|left| *left <= REAUTH_BEFORE)?;
        let reauth = Reauth { within: left.try_into().ok() };
        Some(AttachResponse { slot: 0, frame: Some(attach_response::Frame::Reauth(reauth)) })
    }

    /// Checks a frame against the current rules, which may be stricter than those that admitted the
    /// connection.
    pub fn check(&mut self, request: &AttachRequest) -> FrameDecision {
        match &request.frame {
            Some(attach_request::Frame::Attach(attach)) => {
                let device = AttachedDevice {
                    device: DeviceKey::new(&attach.namespace, &attach.device_id),
                    groups: groups(attach.profile.as_ref()),
                };
                let mut devices = self.devices.lock();
                let identity = self.credential.current_identity();
                if !device.is_permitted(&identity, &self.credential) {
                    device.record_refusal(&identity, self.address);
                    return match identity.denial() {
                        AccessDenied::Unauthenticated => {
                            refuse(request.slot, CloseCode::Unauthenticated, INVALID)
                        }
                        AccessDenied::IssuerUnavailable => {
                            refuse(request.slot, CloseCode::Unavailable, "the node cannot verify the token")
                        }
                        _ => refuse(request.slot, CloseCode::Forbidden, NOT_PERMITTED),
                    };
                }
                if !self.credential.may_claim(&identity, &device.device) {
                    let what = format!("attach as device {}, which belongs to other groups", device.device);
                    audit::refused_to(&identity, self.address, &what, "not permitted");
                    return refuse(request.slot, CloseCode::Forbidden, OTHER_GROUPS);
                }
                // Slots beyond the limit need no entry: the router refuses them, and an update for
                // an unknown slot closes the connection.
                let has_capacity = devices.slots.len() < self.max_devices;
                devices.may_be_incomplete |=
                    devices.slots.get(&request.slot).map_or(!has_capacity, |old| **old != device);
                if has_capacity {
                    devices.slots.insert(request.slot, Box::new(device));
                }
                FrameDecision::Pass
            }
            Some(attach_request::Frame::Update(update)) => {
                let Devices { slots, may_be_incomplete } = &mut *self.devices.lock();
                let Some(device) = slots.get_mut(&request.slot) else {
                    return FrameDecision::Disconnect;
                };
                let previous = std::mem::replace(&mut device.groups, groups(update.profile.as_ref()));
                *may_be_incomplete |= previous != device.groups;
                let identity = self.credential.current_identity();
                if device.is_permitted(&identity, &self.credential) {
                    return FrameDecision::Pass;
                }
                device.record_refusal(&identity, self.address);
                FrameDecision::Disconnect
            }
            Some(attach_request::Frame::Detach(_)) => {
                self.devices.lock().slots.remove(&request.slot);
                FrameDecision::Pass
            }
            Some(attach_request::Frame::Credentials(credentials)) => {
                self.renew(&credentials.token);
                FrameDecision::Consumed
            }
            _ => FrameDecision::Pass,
        }
    }

    /// Switches to `token` if it has the same identity and allows every attached device. The
    /// token's length is checked here because, unlike the first token, it does not arrive in a
    /// size-limited header.
    fn renew(&self, token: &str) {
        if token.len() > TOKEN_BYTES {
            return;
        }
        let Some(identity) = self.credential.identity_of(token) else { return };
        if self.devices.lock().slots.values().all(|device| device.is_permitted(&identity, &self.credential)) {
            self.credential.renew(token, identity);
        }
    }
}

impl AttachedDevice {
    fn is_permitted(&self, identity: &Identity, credential: &SessionCredential) -> bool {
        self.is_allowed(identity) && credential.may_be(identity, &self.device)
    }

    fn is_allowed(&self, identity: &Identity) -> bool {
        identity.may_attach(
            &self.device.namespace,
            &self.device.device,
            self.groups.iter().map(AsRef::as_ref),
        )
    }

    fn record_refusal(&self, identity: &Identity, from: Option<SocketAddr>) {
        let what = format!("attach as device {} with the requested groups", self.device);
        audit::refused_to(identity, from, &what, "not permitted");
    }
}

fn groups(profile: Option<&Profile>) -> Box<[Box<str>]> {
    profile.into_iter().flat_map(|profile| &profile.groups).map(|group| group.as_str().into()).collect()
}

/// Counts and builds the refusal of a device.
fn refuse(slot: u32, code: CloseCode, message: &str) -> FrameDecision {
    attach_refused(code);
    let refused = AttachRefused { code: code.into(), message: message.to_owned(), ..Default::default() };
    let frame = Some(attach_response::Frame::AttachRefused(refused));
    FrameDecision::Refuse(Box::new(AttachResponse { slot, frame }))
}
