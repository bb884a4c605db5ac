//! The devices that the benchmarks register, each with a 20-byte ID, 2 groups, 3 labels and 3
//! actions.

use std::sync::Arc;

use rollcall_registry::{
    commands::OpenSession,
    model::{
        ids::{AttachNumber, DeviceKey, InstanceId},
        profile::Profile,
    },
};

/// Number of profiles. Many devices share each profile, as in a real fleet.
pub(crate) const PROFILES: usize = 300;

/// Returns a 20-byte device ID.
pub(crate) fn device_id(number: u64) -> String {
    format!("device-{number:013}")
}

pub(crate) fn key(number: u64) -> DeviceKey {
    DeviceKey::new("default", &device_id(number))
}

pub(crate) fn profiles() -> Vec<Arc<Profile>> {
    (0..PROFILES).map(|number| Arc::new(profile(number))).collect()
}

fn profile(number: usize) -> Profile {
    let (site, model) = (format!("site-{}", number % 100), format!("model-{}", number % 7));
    Profile::new(
        ["sign", if number.is_multiple_of(2) { "even" } else { "odd" }],
        [("site", site.as_str()), ("model", model.as_str()), ("os", "linux-6.1")],
        ["echo", "render", "restart"],
        4,
    )
}

/// Returns a request to open a session.
pub(crate) fn open(instance: u64, attach_number: u64, profile: &Arc<Profile>) -> OpenSession {
    OpenSession {
        instance: InstanceId(instance),
        attach_number: AttachNumber(attach_number),
        profile: Arc::clone(profile),
        remote_addr: "10.0.0.1:40000".into(),
        only_if: None,
    }
}
