//! Searches one file for texts, for `daybook log search`, which verifies that erased data is gone.
//!
//! A plain search of the bytes would miss most copies. So this also looks for each text with the escapes of JSON and in
//! the encodings of stored rows, and inside compressed batches and blocks. These are recognized by their headers at any
//! byte of any file, so that the remains in a reused file are found too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use daybook_record::{BatchHeader, Compression, EXPANDED_BYTES_MAX};
use memchr::{memchr_iter, memmem};

pub(super) const TEXT_BYTES_MAX: usize = 1024;
pub(super) const WINDOW_BYTES: usize = 1024 * 1024;
/// Longer than a header, and than any form of a text.
const OVERLAP_BYTES: usize = 16 * TEXT_BYTES_MAX;

/// Arrow's row format puts this byte between the blocks of a text. UTF-8 never contains it.
const ROW_SEPARATOR: u8 = 0xff;
const BATCH_MAGIC: u8 = 2;
const BATCH_MAGIC_AT: usize = 16;

/// For the number of each text that was found: one byte position, and the form.
pub(super) type Found = BTreeMap<usize, (u64, &'static str)>;

pub(super) trait Content {
    /// Returns fewer bytes at the end.
    fn part(&self, at: u64, bytes: usize) -> io::Result<Bytes>;

    /// Whether nothing was written from `at` on. The journal of each store ends in a hole of up to 64 MiB.
    fn is_hole_from(&self, _at: u64) -> bool {
        false
    }
}

pub(super) struct Scanner {
    spellings: Vec<Spelling>,
}

struct Spelling {
    text: usize,
    /// Not empty.
    bytes: Vec<u8>,
}

impl Scanner {
    /// No text may be empty.
    pub fn new(texts: &[String]) -> Self {
        let mut spellings = Vec::new();
        for (number, text) in texts.iter().enumerate() {
            let all = spellings_of(text).into_iter();
            spellings.extend(all.map(|spelling| Spelling { text: number, bytes: spelling.into_bytes() }));
            // Tables and views store a uuid as its 16 bytes.
            let uuid = uuid::Uuid::try_parse(text).ok();
            spellings.extend(uuid.map(|uuid| Spelling { text: number, bytes: uuid.as_bytes().to_vec() }));
        }
        Self { spellings }
    }

    pub fn scan(&self, content: &dyn Content, bytes: u64) -> io::Result<Found> {
        let mut found = Found::new();
        for start in (0..bytes).step_by(WINDOW_BYTES).take_while(|start| !content.is_hole_from(*start)) {
            let window = content.part(start, WINDOW_BYTES + OVERLAP_BYTES)?;
            self.search(&window, &mut found, |at, form| (start + at as u64, form));

            // The batch or block whose header is at `at`. Empty if the file is too short for it.
            let whole = |at: usize, length: usize| match at + length {
                end if end <= window.len() => Ok(window.slice(at..end)),
                end if start + end as u64 <= bytes => content.part(start + at as u64, length),
                _ => Ok(Bytes::new()),
            };
            for (at, length) in compressed_batches(&window) {
                if let Ok(records) = daybook_record::records(&whole(at, length)?) {
                    self.search(records.body(), &mut found, |_, _| (start + at as u64, "compressed batch"));
                }
            }
            for (at, length) in daybook_kv::find_blocks(&window) {
                // A crash can leave a block without its end.
                let length = length.min(((bytes - start) as usize).saturating_sub(at));
                daybook_kv::visit_block(&whole(at, length)?, &mut |part| {
                    self.search(part, &mut found, |_, _| (start + at as u64, "block of a store"));
                });
            }
        }
        Ok(found)
    }

    fn search(&self, bytes: &[u8], found: &mut Found, locate: impl Fn(usize, &'static str) -> (u64, &'static str)) {
        for spelling in &self.spellings {
            if let Some((at, form)) = spelling.find(bytes) {
                found.entry(spelling.text).or_insert_with(|| locate(at, form));
            }
        }
    }
}

impl Spelling {
    fn find(&self, bytes: &[u8]) -> Option<(usize, &'static str)> {
        // A column in descending order has all bits inverted.
        let in_row = || [0, u8::MAX].into_iter().find_map(|mask| self.find_in_row(bytes, mask));
        memmem::find(bytes, &self.bytes).map(|at| (at, "plain")).or_else(|| Some((in_row()?, "encoded row")))
    }

    fn find_in_row(&self, bytes: &[u8], mask: u8) -> Option<usize> {
        let length = self.bytes.len();
        memchr_iter(self.bytes[0] ^ mask, bytes).find(|at| {
            let stored = bytes[*at..].iter().take(2 * length).map(|byte| byte ^ mask);
            stored.filter(|byte| *byte != ROW_SEPARATOR).take(length).eq(self.bytes.iter().copied())
        })
    }
}

/// The text itself, and what JSON libraries write for it. Many of them escape all characters outside ASCII.
fn spellings_of(text: &str) -> BTreeSet<String> {
    let quoted = serde_json::Value::from(text).to_string();
    let json = &quoted[1..quoted.len() - 1];

    let ascii = |escape: fn(u16) -> String| -> String {
        let spell = |unit: u16| if unit < 0x80 { char::from(unit as u8).to_string() } else { escape(unit) };
        json.encode_utf16().map(spell).collect()
    };
    let lower = ascii(|unit| format!("\\u{unit:04x}"));
    let upper = ascii(|unit| format!("\\u{unit:04X}"));
    BTreeSet::from([text.to_owned(), json.to_owned(), lower, upper])
}

/// The position and the length of everything that looks like a compressed batch.
fn compressed_batches(window: &[u8]) -> impl Iterator<Item = (usize, usize)> {
    memchr_iter(BATCH_MAGIC, window).filter_map(|magic_at| {
        let at = magic_at.checked_sub(BATCH_MAGIC_AT)?;
        let header = BatchHeader::read(&window[at..]).ok()?;

        let is_plausible = header.compression() != Compression::None
            && header.batch_bytes <= EXPANDED_BYTES_MAX
            && (0..=header.last_offset_delta).contains(&(header.record_count - 1))
            && (0..0x100).contains(&header.attributes.to_wire());
        is_plausible.then_some((at, header.batch_bytes))
    })
}

impl Content for File {
    fn part(&self, at: u64, bytes: usize) -> io::Result<Bytes> {
        let mut file = self;
        let mut part = Vec::with_capacity(bytes);
        file.seek(SeekFrom::Start(at))?;
        file.take(bytes as u64).read_to_end(&mut part)?;
        Ok(part.into())
    }

    fn is_hole_from(&self, at: u64) -> bool {
        rustix::fs::seek(self, rustix::fs::SeekFrom::Data(at)) == Err(rustix::io::Errno::NXIO)
    }
}

impl Content for Bytes {
    fn part(&self, at: u64, bytes: usize) -> io::Result<Bytes> {
        let start = self.len().min(at as usize);
        Ok(self.slice(start..self.len().min(start + bytes)))
    }
}
