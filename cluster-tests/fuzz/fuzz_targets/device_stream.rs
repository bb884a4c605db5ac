//! Runs the scripts of `router/tests/hostile/device_stream.rs`.
#![no_main]

#[path = "../../../router/tests/hostile/mod.rs"]
mod hostile;
#[path = "../../../router/tests/testbed/mod.rs"]
mod testbed;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = hostile::device_stream::device_stream(bytes);
});
