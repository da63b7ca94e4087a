//! The parser of `ssh-certificate` payloads.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::payload("ssh-certificate", bytes);
});
