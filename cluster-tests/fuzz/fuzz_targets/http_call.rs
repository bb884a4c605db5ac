//! Fuzzes `readers::http_call`.
#![no_main]

#[path = "../../tests/fuzz_smoke/readers.rs"]
#[allow(dead_code, reason = "each target fuzzes one of them")]
mod readers;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    readers::http_call(bytes);
});
