//! Adapts the request of a device that makes a call.

use compact_str::format_compact;
use rollcall_session::stream;
use sha2::{Digest, Sha256};

use super::{CallRequest, InvalidField};
use crate::limits::NAME_BYTES;

/// Defaults to the `namespace` of the device `caller`, and makes the request ID specific to the device.
///
/// Holders and agents deduplicate by request ID alone. Without the prefix, a device could receive the
/// reply to another device's call, or block that call or a device command by using its ID first.
///
/// # Errors
/// Fails if the request is for a stream, which would outlive the check of the device's session.
#[cold]
pub(super) fn adapt(request: &mut CallRequest, caller: &str, namespace: &str) -> Result<(), InvalidField> {
    if request.namespace.is_empty() {
        request.namespace = namespace.into();
    }
    if request.headers.get(stream::KEY).is_some() {
        return Err(InvalidField::new("stream", "a device cannot open a streamed reply or a tunnel"));
    }
    // An empty ID is generated later, and validation refuses one that is too long.
    if (1..=NAME_BYTES).contains(&request.request_id.len()) {
        let mut scoped = format_compact!("{:.24x}.{}", Sha256::digest(caller), request.request_id);
        if scoped.len() > NAME_BYTES {
            scoped = format_compact!("{:x}", Sha256::digest(&scoped));
        }
        request.request_id = scoped;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ids_are_stable_distinct_and_within_the_limit() {
        let scoped = |caller: &str, id: &str| {
            let mut request = CallRequest { request_id: id.into(), ..CallRequest::default() };
            adapt(&mut request, caller, "default").unwrap();
            request.request_id
        };
        assert_eq!(scoped("abc", "command-7"), "ba7816bf8f01cfea414140de.command-7");
        assert_eq!(scoped("abc", ""), "");
        let longest = "x".repeat(NAME_BYTES);
        assert_eq!(scoped("a", &longest).len(), 64);
        assert_ne!(scoped("a", &longest), scoped("b", &longest));
        assert_ne!(scoped("a", &longest), scoped("a", &longest[1..]));
        assert_eq!(scoped("a", &format!("{longest}x")).len(), NAME_BYTES + 1);
    }
}
