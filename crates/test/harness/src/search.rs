//! Searches files for a text, for the tests of erasures. `grep` would miss it in a compressed batch or block.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_record::{BatchHeader, Compression, records};
use memchr::{memchr_iter, memmem};

const BATCH_MAGIC: u8 = 2;
const BATCH_MAGIC_AT: usize = 16;

/// The files at or below `path` that contain `text`. A test must also show that this finds the text before its erasure.
pub fn files_with(text: &str, path: &Path) -> Vec<PathBuf> {
    if let Ok(entries) = path.read_dir() {
        return entries.flatten().flat_map(|entry| files_with(text, &entry.path())).collect();
    }

    // A running server can remove the file at any time.
    let file = Bytes::from(std::fs::read(path).unwrap_or_default());
    let has_text = |bytes: &[u8]| memmem::find(bytes, text.as_bytes()).is_some();
    let is_found = has_text(&file)
        || has_text(&daybook_kv::decompressed(&file))
        || memchr_iter(BATCH_MAGIC, &file).filter_map(|at| batch_body(&file, at)).any(|body| has_text(&body));
    Vec::from_iter(is_found.then(|| path.to_owned()))
}

/// The decompressed records of a batch in a segment or in the WAL, if its magic byte is at this position.
fn batch_body(file: &Bytes, magic_at: usize) -> Option<Bytes> {
    let start = magic_at.checked_sub(BATCH_MAGIC_AT)?;
    let header = BatchHeader::read(&file[start..]).ok()?;
    if header.compression() == Compression::None {
        return None;
    }
    Some(records(&file.slice(start..)).ok()?.body().clone())
}
