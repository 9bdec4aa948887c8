use super::json_string;

#[test]
fn every_byte_is_written_as_the_json_library_writes_it() {
    for byte in 0..=u8::MAX {
        let text = [b'a', byte, b'z'];
        let mut written = Vec::new();
        json_string(&text, &mut written);
        assert_eq!(written, serde_json::to_vec(&String::from_utf8_lossy(&text)).unwrap(), "{byte}");
    }
}
