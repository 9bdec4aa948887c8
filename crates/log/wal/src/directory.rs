//! Names the files of a WAL, and finds them when it is opened.
//!
//! The directory has *segments*, which hold the entries, *spares*, which are empty or old files that wait to become
//! segments, and the *hard state*, which is Raft's vote. Segments are ordered by their headers and not by their names.

use std::path::{Path, PathBuf};

use daybook_types::Lsn;
use daybook_world::Disk;

use crate::error::{Damage, DamageReason, OpenError};
use crate::find_log_end::FoundSegment;
use crate::format::{FORMAT_VERSION, HeaderFault, SEGMENT_HEADER_BYTES, SegmentHeader, Seq};
use crate::provisional::{self, PROVISIONAL_SUFFIX};
use crate::segment_reader::Source;

const SEGMENT_SUFFIX: &str = ".wal";
/// Ends the name of a file that waits for reuse and is not part of the log.
pub const SPARE_SUFFIX: &str = ".spare";
pub(crate) const HARD_STATE: &str = "hard_state";
pub(crate) const HARD_STATE_NEW: &str = "hard_state.new";

/// A segment is named after its first LSN, which two segments may share after a truncation. Names are informational;
/// the headers define the order.
pub(crate) fn segment_path(dir: &Path, first_lsn: Lsn, first_seq: Option<Seq>) -> PathBuf {
    match first_seq {
        None => dir.join(format!("{:020}{SEGMENT_SUFFIX}", first_lsn.0)),
        Some(seq) => dir.join(format!("{:020}-{:020}{SEGMENT_SUFFIX}", first_lsn.0, seq.0)),
    }
}

/// Whether the file `name` is part of the log.
pub(crate) fn is_segment(disk: &dyn Disk, dir: &Path, name: &str) -> Result<bool, OpenError> {
    Ok(name.ends_with(SEGMENT_SUFFIX)
        || (name.ends_with(PROVISIONAL_SUFFIX) && provisional::is_complete(disk, &dir.join(name))?))
}

/// The LSN in the name of a segment.
pub(crate) fn named_lsn(path: &Path) -> Option<Lsn> {
    path.file_name()?.to_str()?.get(..20)?.parse().ok().map(Lsn)
}

pub(crate) fn spare_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}{SPARE_SUFFIX}"))
}

/// The files in the directory, grouped by kind. Unknown names are ignored.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub segments: Vec<PathBuf>,
    pub spares: Vec<PathBuf>,
    /// Above the numbers of all spares.
    pub next_spare: u64,
    pub hard_state: bool,
    pub hard_state_new: bool,
}

impl Listing {
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Self, OpenError> {
        let mut listing = Self::default();
        for name in disk.list(dir)? {
            if is_segment(disk, dir, &name)? {
                listing.segments.push(dir.join(&name));
            } else if let Some(number) = name.strip_suffix(SPARE_SUFFIX) {
                listing.spares.push(dir.join(&name));
                let number: u64 = number.parse().unwrap_or(0);
                listing.next_spare = listing.next_spare.max(number.saturating_add(1));
            } else if name == HARD_STATE {
                listing.hard_state = true;
            } else if name == HARD_STATE_NEW {
                listing.hard_state_new = true;
            }
        }
        if listing.segments.is_empty() && listing.hard_state {
            return Err(Damage::new(dir, 0, None, DamageReason::SegmentsGone).into());
        }
        Ok(listing)
    }
}

/// Opens the segments and checks their headers; in the order of their records.
pub(crate) fn find_segments(disk: &dyn Disk, paths: &[PathBuf]) -> Result<Vec<FoundSegment<'static>>, OpenError> {
    let mut segments = Vec::with_capacity(paths.len());
    for path in paths {
        segments.push(inspect(path, Source::File(disk.open(path)?))?);
    }
    segments.sort_by_key(|segment| segment.header.first_seq);
    for pair in segments.windows(2) {
        if pair[0].header.first_seq == pair[1].header.first_seq {
            let lsn = Some(pair[1].header.first_lsn);
            return Err(Damage::new(&pair[1].path, 0, lsn, DamageReason::SegmentTwice).into());
        }
    }
    Ok(segments)
}

/// A segment is named only after its header and length are durable, so a mismatch here is damage, never a torn tail.
pub(crate) fn inspect<'a>(path: &Path, source: Source<'a>) -> Result<FoundSegment<'a>, OpenError> {
    let mut bytes = [0; SEGMENT_HEADER_BYTES as usize];
    source.read_at(&mut bytes, 0)?;
    let (header, seed) = SegmentHeader::decode(&bytes).map_err(|fault| match fault {
        HeaderFault::Damaged => OpenError::from(Damage::new(path, 0, named_lsn(path), DamageReason::SegmentHeader)),
        HeaderFault::Version(version) => OpenError::Version { file: path.to_owned(), version, known: FORMAT_VERSION },
    })?;
    let length = source.len()?;
    let expected_bytes = u64::from(header.capacity);
    if length < expected_bytes {
        return Err(Damage::new(path, length, None, DamageReason::CutShort { expected_bytes }).into());
    }
    Ok(FoundSegment { path: path.to_owned(), source, header, seed })
}
