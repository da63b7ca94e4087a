//! The parser of `sshsig` payloads.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::payload("sshsig", bytes);
});
