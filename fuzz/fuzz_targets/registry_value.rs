//! Fuzzes `daybook_fuzz_corpus::registry_value`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    daybook_fuzz_corpus::registry_value(bytes);
});
