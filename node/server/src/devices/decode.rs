//! Decodes the frames of a device, for every transport.

use bytes::Bytes;
use rollcall_router::IncomingFrame;

use crate::field_limit;

/// Decodes an `AttachRequest`.
///
/// # Errors
/// Fails if the frame is malformed or has too many fields.
#[inline]
pub(crate) fn decode_frame(frame: Bytes) -> Result<IncomingFrame, String> {
    field_limit::check("rollcall.device.v1.AttachRequest", &frame).map_err(|error| error.to_string())?;
    IncomingFrame::decode(frame).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use rollcall_proto::device::{self, AttachRequest, Profile, Update, attach_request::Frame};

    use super::*;
    use crate::{field_limit::MAX_FIELDS, scaling::assert_linear};

    fn encode(frame: Frame) -> Bytes {
        AttachRequest { slot: 0, frame: Some(frame) }.encode_to_vec().into()
    }

    fn update(actions: usize) -> Bytes {
        let profile = Some(Profile { actions: vec![String::new(); actions], ..Profile::default() });
        encode(Frame::Update(Update { update_number: 1, profile }))
    }

    fn result(entries: usize) -> Bytes {
        let metadata = (0..entries).map(|n| (n.to_string(), String::new())).collect();
        encode(Frame::Result(device::Result { tag: 1, metadata, ..Default::default() }.into()))
    }

    #[test]
    fn lists_and_maps_take_linear_work() {
        assert_linear("device profile", 2_000, update, |frame| drop(decode_frame(frame.clone()).unwrap()));
        assert_linear("device result", 500, result, |frame| drop(decode_frame(frame.clone()).unwrap()));
    }

    #[test]
    fn frame_with_too_many_list_elements_is_refused() {
        assert!(decode_frame(update(MAX_FIELDS)).unwrap_err().contains("list elements"));
    }
}
