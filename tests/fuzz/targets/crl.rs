//! The parser of certificate revocation lists in `x509` payloads.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::payload("x509", bytes);
});
