//! The node from the outside, in one binary because linking it costs more than running it.
#![allow(clippy::expect_used, clippy::panic, reason = "that is how a test fails")]

mod backup;
mod commands;
mod compression;
mod configuration;
mod documentation;
mod http_callers;
mod invoke_stream;
mod logs;
mod names;
mod outcomes;
mod policies;
mod ports;
mod records;
mod reference;
mod services;
mod statuses;
mod support;
mod usage;
mod validation;
mod websocket;
