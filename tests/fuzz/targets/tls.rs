//! The parser of `tls13-server` payloads.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::payload("tls13-server", bytes);
});
