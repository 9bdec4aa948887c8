//! Opens a CSV or JSON file for `daybook load` and for the SQL functions that read files. The user need not say how the
//! file was written: its first bytes show whether it is compressed with gzip or zstd, and its first line shows the
//! delimiter of CSV.

use std::io::{self, BufRead, BufReader, Read};

/// The size of the read buffer of a text file.
pub const TEXT_BUFFER_BYTES: usize = 256 * 1024;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The possible delimiters. Of equally frequent ones, the last is chosen.
const DELIMITERS: [u8; 4] = *b"|;\t,";

/// A reader of the decompressed bytes of a text file.
pub type Text = BufReader<Box<dyn Read + Send>>;

/// Returns a reader that decompresses gzip and zstd, and whether the file is compressed. The reader's buffer already
/// has the first bytes of the text.
pub fn decompressed(file: impl Read + Send + 'static) -> io::Result<(Text, bool)> {
    let mut file = BufReader::new(file);
    let (mut bytes, is_compressed): (Box<dyn Read + Send>, _) = match file.fill_buf()? {
        [0x1f, 0x8b, ..] => (Box::new(flate2::bufread::MultiGzDecoder::new(file)), true),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            (Box::new(zstd::Decoder::with_buffer(file)?), true)
        }
        [b'B', b'Z', b'h', _, b'1', b'A', ..]
        | [0xfd, b'7', b'z', ..]
        | [b'P', b'K', 3, 4, ..]
        | [4, 0x22, 0x4d, 0x18, ..] => {
            return Err(io::Error::other("only gzip and zstd are supported; decompress the file first"));
        }
        _ => (Box::new(file), false),
    };

    let mut start = Vec::new();
    bytes.by_ref().take(TEXT_BUFFER_BYTES as u64).read_to_end(&mut start)?;
    let mut text: Text = BufReader::with_capacity(TEXT_BUFFER_BYTES, Box::new(io::Cursor::new(start).chain(bytes)));
    if text.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
        text.consume(BYTE_ORDER_MARK.len());
    }
    Ok((text, is_compressed))
}

/// The most frequent delimiter outside quotes in the first line of `start`.
pub fn likely_delimiter(start: &[u8]) -> u8 {
    let unquoted = start.split(|byte| *byte == b'"').step_by(2).flatten().copied();
    let is_break = |byte: &u8| matches!(byte, b'\n' | b'\r');
    let first_line: Vec<_> = unquoted.skip_while(is_break).take_while(|byte| !is_break(byte)).collect();

    let count = |delimiter: &u8| first_line.iter().filter(|byte| *byte == delimiter).count();
    DELIMITERS.into_iter().max_by_key(count).unwrap_or(b',')
}
