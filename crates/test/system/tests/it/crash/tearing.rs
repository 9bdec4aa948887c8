//! Simulates a torn write at the end of the log.
//!
//! A kill preserves the page cache, so all acknowledged data is in the file as complete records. Bytes after the last
//! complete record were never acknowledged and may be anything: noise or a partial record.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use daybook_wal::{Content, scan};
use daybook_world::RealDisk;
use rand::RngExt;
use rand::rngs::StdRng;

/// The record header size and record alignment; see docs/formats/wal.md.
const RECORD_HEADER_BYTES: u64 = 48;
const ALIGN: u64 = 8;
const GARBAGE_BYTES_MAX: u64 = 20_000;

/// Writes garbage after the log's last complete record. Returns `None` if there is no suitable location.
pub fn tear(data: &Path, rng: &mut StdRng) -> Result<Option<PathBuf>, String> {
    let wal = Path::new("shard-0/wal");
    let disk = RealDisk::open(data).map_err(|error| error.to_string())?;
    let mut scan = scan(&disk, wal);
    let mut last = None;
    for scanned in &mut scan {
        let scanned = scanned.map_err(|error| format!("the log is damaged after a kill: {error}"))?;
        let payload_bytes = match &scanned.content {
            Content::Entry(record) => record.payload.len() as u64,
            _ => 0,
        };
        let end = scanned.byte + (RECORD_HEADER_BYTES + payload_bytes).next_multiple_of(ALIGN);
        last = Some((scanned.file, scanned.byte, end));
    }
    let Some((file, begin, end)) = last else { return Ok(None) };
    // The kill may already have left a torn write here, which is equivalent.
    let path = data.join(&file);
    if newest(&data.join(wal))? != path {
        // The newest file has no records yet, and bytes after an older file's last record are never read.
        return Ok(None);
    }
    let opened: File = OpenOptions::new()
        .read(true)
        .write(true)
        .open(&path)
        .map_err(|error| format!("{}: {error}", path.display()))?;
    let length = opened.metadata().map_err(|error| error.to_string())?.len();
    let room = (length - end).min(GARBAGE_BYTES_MAX);
    if room == 0 {
        return Ok(None);
    }
    let mut garbage = vec![0; rng.random_range(1..=room) as usize];
    if rng.random_bool(0.5) {
        rng.fill(&mut garbage[..]);
    } else {
        // A partial copy of the last record, whose number is also out of sequence.
        let part = garbage.len().min((end - begin) as usize - 1);
        garbage.truncate(part);
        opened.read_exact_at(&mut garbage, begin).map_err(|error| error.to_string())?;
    }
    opened.write_all_at(&garbage, end).map_err(|error| error.to_string())?;
    Ok(Some(path))
}

/// Files are named by the number of their first entry.
fn newest(wal: &Path) -> Result<PathBuf, String> {
    let entries = std::fs::read_dir(wal).map_err(|error| format!("{}: {error}", wal.display()))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let newest = paths.filter(|path| path.extension().is_some_and(|extension| extension == "wal")).max();
    newest.ok_or_else(|| format!("{} has no segment", wal.display()))
}
