//! Fuzzes `daybook_fuzz_corpus::sasl`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    daybook_fuzz_corpus::sasl(bytes);
});
