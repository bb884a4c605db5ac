//! Compiles the protos with `protox`, so that building does not require `protoc`.

#[path = "build/field_numbers.rs"]
mod field_numbers;

use std::{env, fs, path::PathBuf};

use prost::Message;

const PROTOS: &[&str] = &[
    "rollcall/v1/failure.proto",
    "rollcall/v1/invoke.proto",
    "rollcall/v1/policy.proto",
    "rollcall/v1/registry.proto",
    "rollcall/v1/cluster.proto",
    "rollcall/v1/commands.proto",
    "rollcall/v1/events.proto",
    "rollcall/v1/diagnosis.proto",
    "rollcall/device/v1/device.proto",
    "rollcall/peer/v1/raft.proto",
    "rollcall/peer/v1/membership.proto",
    "rollcall/peer/v1/invitation.proto",
    "rollcall/peer/v1/link.proto",
    "rollcall/peer/v1/status.proto",
    "rollcall/peer/v1/usage.proto",
    "rollcall/peer/v1/events.proto",
    "rollcall/storage/v1/log.proto",
    "rollcall/storage/v1/snapshot.proto",
    "rollcall/storage/v1/backup.proto",
];

/// The large variants of frames, which are boxed.
const BOXED: &[&str] = &[
    ".rollcall.v1.InvokeStreamRequest.kind.call",
    ".rollcall.v1.InvokeStreamResponse.result.response",
    ".rollcall.v1.InvokeStreamResponse.result.failure",
    ".rollcall.peer.v1.CallFrame.kind.call",
    ".rollcall.peer.v1.ReplyFrame.kind.reply",
    ".rollcall.peer.v1.ReplyFrame.kind.failure",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?);
    println!("cargo:rerun-if-changed={}", root.join("rollcall").display());

    let descriptors = protox::compile(PROTOS, [&root])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("rollcall.descriptors.bin"), descriptors.encode_to_vec())?;
    fs::write(out.join("field_numbers.rs"), field_numbers::generate(&descriptors)?)?;

    builder().compile_fds(descriptors)?;
    Ok(())
}

fn builder() -> tonic_prost_build::Builder {
    // Box the large variants, because thousands of frames are moved through queues.
    let boxed = BOXED.iter().fold(tonic_prost_build::configure(), |builder, field| builder.boxed(field));
    // Sorted maps make the encoding of memberships, rules and events deterministic across nodes.
    let sorted = [
        ".rollcall.storage.v1.Membership",
        ".rollcall.v1.CallMatch",
        ".rollcall.v1.Event",
        ".rollcall.v1.SteerRule",
    ];
    let builder = sorted.iter().fold(boxed.bytes("."), |builder, message| builder.btree_map(message));
    // The registry's state contains this message, and must implement `Eq`.
    let builder = builder.message_attribute(".rollcall.storage.v1.StoredToken", "#[derive(Eq)]");
    // These messages are generated in `rollcall-session`, which does not depend on gRPC.
    builder.extern_path(".rollcall.device.v1", "::rollcall_session::messages")
}
