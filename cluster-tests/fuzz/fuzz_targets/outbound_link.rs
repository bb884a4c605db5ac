//! Runs the scripts of `router/tests/hostile/outbound_link.rs`.
#![no_main]

#[path = "../../../router/tests/hostile/mod.rs"]
mod hostile;
#[path = "../../../router/tests/testbed/mod.rs"]
mod testbed;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = hostile::outbound_link::outbound_link(bytes);
});
