//! Valid calls, and valid files that operators import.

use anyhow::Error;
use prost::Message;
use rollcall_proto::{
    api::{CancelCall, FramePacket, InvokeRequest, InvokeStreamRequest, invoke_stream_request::Kind},
    grpc_messages::prefix,
};
use rollcall_server::device_files::export;

use crate::{readers, seeds};

pub(crate) fn invoke_streams() -> anyhow::Result<Vec<Vec<u8>>> {
    let frame = |tag, kind| InvokeStreamRequest { tag, kind: Some(kind) };
    let call = frame(1, Kind::Call(InvokeRequest::decode(&seeds::api_requests()[0][..])?.into()));
    let frames = vec![call.clone(), frame(1, Kind::Cancel(CancelCall {}))];
    let packet = frame(0, Kind::Packet(FramePacket { frames }));
    let [call, packet] =
        [call, packet].map(|it| [prefix(it.encoded_len()).to_vec(), it.encode_to_vec()].concat());
    Ok(vec![call.clone(), [call, packet].concat()])
}

pub(crate) fn http_calls() -> Vec<Vec<u8>> {
    const PLAIN: &str = "POST /v1/groups/a/actions/b?timeout=5s HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}";
    const FULL: &str = "POST /v1/groups/caf%C3%A9/actions/b?namespace=n&device_id=d&labels.a=b+c&labels[d]=e\
        &affinity_key=k&request_id=r&idempotent=true&connect_wait=1.5m+20ms&min_index=7&stream=false HTTP/1.1\r\n\
        Connection: keep-alive\r\nContent-Type: text/plain\r\nAccept-Encoding: br, gzip;q=0.5\r\n\
        Rollcall-Metadata: A=1%2C2, b=\r\nRollcall-Meta-c: 3\r\n\
        Traceparent: 00-0123456789abcdef0123456789abcdef-0123456789abcdef-01\r\n\r\n";
    vec![PLAIN.repeat(2).into(), FULL.into()]
}

pub(crate) fn device_files() -> anyhow::Result<Vec<Vec<u8>>> {
    const EDITED: &str =
        "device_id;groups;enabled;label:serial;label:since\r\n007;a,b;FALSE;1.23E+11;3/4/2025\r\n";
    let (device, origin) = readers::imported_device();
    Ok(vec![
        EDITED.into(),
        format!("\u{feff}{EDITED}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("[{}]", export::as_json(&device, &origin)).into(),
        export::as_csv(&[device], &origin).map_err(Error::msg)?.into(),
    ])
}

pub(crate) fn policy_files() -> Vec<Vec<u8>> {
    const TOML: &str = r#"
[[policies]]
group = "kiosks"
default_timeout = "1m 500ms"

[[policies.rules]]
name = "maintenance"
when = { actions = ["reboot"], addresses = ["192.0.2.0/24"] }
deny = {}
"#;
    const JSON: &str =
        r#"{"policies": [{"group": "*", "quotas": {"webhooks": 10, "command_bytes": "2MiB"}}]}"#;
    vec![TOML.into(), JSON.into()]
}
