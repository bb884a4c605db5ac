//! Builds each listener's TLS configuration, limits and timeouts from the settings.

use std::sync::{Arc, atomic::AtomicU64};

use rollcall_registry::Registry;
use rollcall_router::{Router, limits::UNSENT_BYTES};
use rollcall_transport::{AddressLimiter, Alpn, ListenerOptions, ServerTls, TrustedProxies};

use super::files::FileShares;
use crate::{config::Settings, security::Certificates, telemetry::failed_handshakes};

pub(super) fn for_http(settings: &Settings, certificates: &Certificates) -> ListenerOptions {
    let files = FileShares::of_process().inner;
    let limiter = AddressLimiter::new(settings.security.http_addresses);
    ListenerOptions {
        files,
        address_setting: Some("http_connections"),
        ..common(settings, certificates.pages.as_ref(), limiter)
    }
}

pub(super) fn for_peers(settings: &Settings, certificates: &Certificates) -> ListenerOptions {
    let files = FileShares::of_process().inner;
    let limiter = AddressLimiter::new(settings.security.peer_addresses);
    ListenerOptions {
        files,
        address_setting: Some("peer_connections"),
        // A node drops its dial when another has succeeded, or when the membership changes.
        clients_cancel: true,
        unsent_bytes: Some(UNSENT_BYTES),
        ..common(settings, certificates.peers.as_ref(), limiter)
    }
}

/// The options of the listeners for callers and devices.
pub(super) struct Services {
    pub(super) callers: ListenerOptions,
    pub(super) devices: ListenerOptions,
    pub(super) mqtt: ListenerOptions,
    pub(super) sekiro: ListenerOptions,
}

/// Builds the options of the API, device, MQTT and Sekiro listeners, which share their
/// per-address limits.
pub(super) fn for_callers_and_devices(
    settings: &Settings,
    certificates: &Certificates,
    router: &Router<Registry>,
    transferred: &Arc<AtomicU64>,
) -> Services {
    let (security, connections) = (&settings.security, settings.connections);
    let connect_rate = router.connect_rate();
    let (limiter, files) = (AddressLimiter::new(security.addresses), FileShares::of_process());
    let behind = |proxies: &[_]| ListenerOptions {
        proxies: TrustedProxies::of(proxies),
        memory: router.memory().clone(),
        transferred: Some(Arc::clone(transferred)),
        ..common(settings, certificates.services.as_ref(), limiter.clone())
    };
    let callers = ListenerOptions {
        bytes: Some(connections.bytes as u64),
        files: files.services,
        ..behind(&security.proxies.api)
    };
    let mqtt_proxies = [&security.proxies.mqtt[..], &security.proxies.mqtt_tls].concat();
    let for_devices = |proxies| ListenerOptions {
        // Only the calls that devices make are charged to this limit.
        bytes: Some(connections.bytes as u64),
        connect_rate: connect_rate.cloned(),
        first_request_timeout: Some(connections.attach_timeout),
        files: files.devices,
        unsent_bytes: Some(UNSENT_BYTES),
        keepalive: settings.device_keepalive(),
        ..behind(proxies)
    };
    let devices = for_devices(&security.proxies.device);
    // The front end accepts plaintext from TLS proxies, and refuses other clients with a CONNACK.
    let mqtt = ListenerOptions {
        alpn: Alpn::Mqtt,
        takes_plain_text: true,
        tls_record_bytes: security.mqtt_tls_record_bytes,
        ..for_devices(&mqtt_proxies)
    };
    let sekiro = ListenerOptions {
        takes_plain_text: settings.sekiro.plain_text,
        bytes: Some(connections.bytes as u64),
        connect_rate: connect_rate.cloned(),
        first_request_timeout: Some(connections.attach_timeout),
        files: files.devices,
        ..behind(&settings.sekiro.proxies)
    };
    Services { callers, devices, mqtt, sekiro }
}

fn common(settings: &Settings, tls: Option<&Arc<ServerTls>>, limiter: AddressLimiter) -> ListenerOptions {
    ListenerOptions {
        tls: tls.cloned(),
        on_failed_handshake: failed_handshakes::count,
        address_limiter: Some(limiter),
        handshake_timeout: settings.connections.handshake_timeout,
        ..ListenerOptions::default()
    }
}
