//! Reports connections that a limit closes before anything is read from them. Their clients learn no
//! cause, so the log names the address and the setting.

use std::net::SocketAddr;

use crate::{ListenerOptions, address_limiter::AddressRefusal, log_rate, metrics};

/// Reports a connection that exceeds a limit of its client's address.
pub(crate) fn address_limit(
    listener: &'static str,
    options: &ListenerOptions,
    refusal: AddressRefusal,
    from: Option<SocketAddr>,
) {
    metrics::turned_away(listener, refusal.why());
    let setting = match refusal {
        AddressRefusal::Connections => "address_connections",
        AddressRefusal::Rate => "address_rate",
        AddressRefusal::Handshakes => "address_handshakes",
    };
    log(listener, options.address_setting.unwrap_or(setting), from);
}

/// Reports a connection that was evicted from the full accept queue.
pub(crate) fn full_queue(listener: &'static str, from: Option<SocketAddr>) {
    metrics::turned_away(listener, "too many wait");
    log(listener, "connect_rate", from);
}

fn log(listener: &'static str, setting: &'static str, from: Option<SocketAddr>) {
    if log_rate::next_of_listener(listener, setting).is_none() {
        return;
    }
    let from = from.map(tracing::field::display);
    tracing::warn!(listener, from, "closing new connections that exceed `{setting}`");
}
