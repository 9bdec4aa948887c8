//! The direct writers produce the same text as the libraries.

use super::*;

fn assert_writes(expected: &str, write: impl FnOnce(&mut Vec<u8>)) {
    let mut out = b"[".to_vec();
    write(&mut out);
    assert_eq!(String::from_utf8_lossy(&out), format!("[{}", serde_json::Value::from(expected)));
}

#[test]
fn every_character_is_escaped_as_json_requires() {
    for character in ('\0'..='\u{100}').chain(['\u{2028}', char::MAX]) {
        let word = format!("a{character}b");
        assert_writes(&word, |out| text(out, &word));
    }
}

#[test]
fn base64_is_padded_for_every_length() {
    for bytes in (0..8).map(|length| vec![0xfb; length]) {
        assert_writes(&BASE64.encode(&bytes), |out| base64(out, &bytes));
    }
}

#[test]
fn any_timestamp_of_a_producer_is_formatted() {
    let edges = [i64::MIN, -62_167_219_200_001, -1, 0, 253_402_300_799_999, 253_402_300_800_000, i64::MAX];
    for time in (-500..2000).map(|step| step * 137_438_953_447).chain(edges).map(TimestampMs) {
        assert_writes(&rfc3339(time), |out| timestamp(out, time));
    }
}
