//! Rollcall's protobuf and gRPC definitions, and a client for calling devices.
//!
//! The generated code is grouped by audience:
//!
//! - [`api`] is the public API for callers and administrators.
//! - [`device`] is the protocol between agents and nodes.
//! - [`peer`] and [`storage`] are internal: the protocols between nodes and the formats on disk.
//!
//! The `client` feature adds the `client` module, which provides failover, deadlines and retries on
//! top of the generated stubs. The remaining modules are wire-format helpers that clients and nodes
//! share. This crate contains no server logic.

#![warn(missing_docs)]

#[cfg(feature = "client")]
pub mod client;
pub mod control;
pub mod duration;
pub mod encoded_messages;
pub mod fields;
pub mod grpc_messages;
pub mod largest_message;
pub mod names;
pub mod packed_frames;
pub mod text;

/// Generated from `rollcall.v1`, `rollcall.device.v1`, `rollcall.peer.v1` and `rollcall.storage.v1`.
pub mod rollcall {
    /// The public API: `rollcall.v1`.
    #[allow(missing_docs, unreachable_pub, clippy::all)]
    pub mod v1 {
        tonic::include_proto!("rollcall.v1");
    }
    /// The protocol between agents and nodes.
    pub mod device {
        /// Generated from `rollcall.device.v1`.
        #[allow(missing_docs, unreachable_pub, clippy::all)]
        pub mod v1 {
            pub use rollcall_session::messages::*;

            tonic::include_proto!("rollcall.device.v1");
        }
    }
    /// The internal protocols between nodes.
    pub mod peer {
        /// Generated from `rollcall.peer.v1`.
        #[allow(missing_docs, unreachable_pub, clippy::all)]
        pub mod v1 {
            tonic::include_proto!("rollcall.peer.v1");
        }
    }
    /// The internal formats on disk.
    pub mod storage {
        /// Generated from `rollcall.storage.v1`.
        #[allow(missing_docs, unreachable_pub, clippy::all)]
        pub mod v1 {
            tonic::include_proto!("rollcall.storage.v1");
        }
    }
}

pub use rollcall::{device::v1 as device, peer::v1 as peer, storage::v1 as storage, v1 as api};

/// The numbers of message fields, generated from the protos for the hand-written codecs. Not part
/// of the public API.
#[doc(hidden)]
#[allow(missing_docs)]
pub mod field_numbers {
    include!(concat!(env!("OUT_DIR"), "/field_numbers.rs"));
}

/// The encoded `FileDescriptorSet` of all packages, for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/rollcall.descriptors.bin"));
