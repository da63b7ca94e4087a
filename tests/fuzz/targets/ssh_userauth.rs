//! The parser of `ssh-userauth` payloads.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::payload("ssh-userauth", bytes);
});
