//! Fuzzes `readers::device_file`.
#![no_main]

#[path = "../../tests/fuzz_smoke/readers.rs"]
#[allow(dead_code, reason = "each target fuzzes one of them")]
mod readers;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    readers::device_file(bytes);
});
