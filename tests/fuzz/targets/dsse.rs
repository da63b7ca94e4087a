//! The parser of `dsse` payloads.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::payload("dsse", bytes);
});
