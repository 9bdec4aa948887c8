//! Fuzzes `daybook_fuzz_corpus::consensus_message`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    daybook_fuzz_corpus::consensus_message(bytes);
});
