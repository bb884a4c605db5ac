//! `rollcall.device.v1.DeviceService`: the gRPC transport for devices.

pub(super) mod enrol_route;
pub(super) mod service;
mod stream;
