//! Tests how `daybook produce` divides its input into lines, and a line into a key and a value.

use bytes::BytesMut;

use crate::commands::produce::lines::read_chunk;
use crate::commands::produce::split;

/// All lines of a source that gives `step` bytes at a time.
fn lines(text: &[u8], step: usize) -> Vec<Vec<u8>> {
    let mut source = std::io::BufReader::with_capacity(step, text);
    let mut rest = BytesMut::new();
    let mut all = Vec::new();
    let mut bytes = 0;
    while let Some(chunk) = read_chunk(&mut source, &mut rest).expect("text can be read") {
        bytes += chunk.bytes;
        all.extend(chunk.lines.iter().map(|line| line.to_vec()));
    }
    assert_eq!(bytes, text.len() as u64);
    all
}

#[test]
fn lines_are_the_same_however_they_arrive() {
    let text = b"one\ntwo\r\n\nthree\rfour\n\r\nlast";
    let expected: [&[u8]; 6] = [b"one", b"two", b"", b"three\rfour", b"", b"last"];
    for step in 1..=text.len() + 1 {
        assert_eq!(lines(text, step), expected, "{step} bytes at a time");
    }
    assert_eq!(lines(b"", 8), Vec::<Vec<u8>>::new());
    assert_eq!(lines(b"\n", 8), [b""]);
}

#[test]
fn keys_are_split_off_at_the_first_separator() {
    assert_eq!(split(b"k:v:w", Some(b":")), (Some(&b"k"[..]), &b"v:w"[..]));
    assert_eq!(split(b"k::v", Some(b"::")), (Some(&b"k"[..]), &b"v"[..]));
    assert_eq!(split(b":v", Some(b":")), (Some(&b""[..]), &b"v"[..]));
    assert_eq!(split(b"v", Some(b":")), (None, &b"v"[..]));
    assert_eq!(split(b"k:v", None), (None, &b"k:v"[..]));
    assert_eq!(split(b"k:v", Some(b"")), (None, &b"k:v"[..]));
}
