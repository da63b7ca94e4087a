//! The files of backups and restores.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    symbolon_fuzz::backup_file(bytes);
});
