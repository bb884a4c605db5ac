//! Integration tests of a whole node. They share one binary because linking takes longer than
//! running them.
#![allow(clippy::expect_used, clippy::panic, reason = "tests report failures by panicking")]

mod admission;
mod backup;
mod call_socket;
mod client_memory;
mod commands;
mod compression;
mod config_check;
mod configuration;
mod contexts;
mod credential_scope;
mod device_batches;
mod device_calls;
mod device_commands;
mod device_files;
mod documentation;
mod error_advice;
mod examples;
mod http_callers;
mod invoke_stream;
mod issuer_outage;
mod logs;
mod names;
mod outcomes;
mod overload;
mod peer_addresses;
mod policies;
mod ports;
mod records;
mod reference;
mod released;
mod reply_compression;
mod services;
mod statuses;
mod support;
mod three_nodes;
mod usage;
mod validation;
mod websocket;
