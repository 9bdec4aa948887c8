//! Reading entries back, from any thread, while the log is written.
//!
//! Entries are located with the index, read without a lock and verified. If the segment was recycled meanwhile,
//! verification fails, and a second index lookup distinguishes this from damage.
//!
//! A *segment* is one file of the WAL. When its entries are purged, it can be *recycled*: overwritten as a new segment.
//! The *index* maps LSNs to positions in segments, and a *run* is consecutive entries in one segment.

use bytes::Bytes;
use daybook_types::codec::Codec;
use daybook_types::{Lsn, Term};
use parking_lot::RwLock;

use crate::error::{Damage, DamageReason, ReadError};
use crate::format::{RECORD_HEADER_BYTES, RecordHeader, RecordType};
use crate::index::{Index, Run};
use crate::segment_reader::whole_record;

/// An entry of the log.
///
/// The derived encoding is for backups and messages. The files of the WAL have their own frames.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct Record {
    pub term: Term,
    pub lsn: Lsn,
    /// Defined by the caller.
    pub kind: u8,
    pub payload: Bytes,
}

/// Reads the existing entries from `from` to `to` (exclusive), up to `bytes_max` but at least one.
pub(crate) fn read(index: &RwLock<Index>, from: Lsn, to: Lsn, bytes_max: usize) -> Result<Vec<Record>, ReadError> {
    let mut records = Vec::new();
    let mut next = from;
    let mut bytes_left = bytes_max;
    while next < to && (records.is_empty() || bytes_left > 0) {
        let run = {
            let index = index.read();
            check_kept(&index, next)?;
            index.run(next, to, bytes_left)
        };
        let Some(run) = run else { break };
        let bytes = usize::try_from(run.end - u64::from(run.positions[0])).unwrap_or(usize::MAX);
        if !records.is_empty() && bytes > bytes_left {
            break;
        }
        match read_run(&run, bytes_max, &mut records) {
            Ok(()) => {}
            Err(_) if !index.read().holds(&run.segment) => {
                check_kept(&index.read(), next)?;
                // The rest was truncated meanwhile. Return the entries already read.
                break;
            }
            Err(error) => return Err(error),
        }
        next = run.first.plus(run.positions.len() as u64);
        bytes_left = bytes_left.saturating_sub(bytes);
    }
    Ok(records)
}

fn check_kept(index: &Index, lsn: Lsn) -> Result<(), ReadError> {
    match index.purged() {
        Some((_, purged)) if lsn <= purged => Err(ReadError::Purged { from: lsn, purged }),
        _ => Ok(()),
    }
}

pub(crate) fn read_run(run: &Run, bytes_max: usize, records: &mut Vec<Record>) -> Result<(), ReadError> {
    let start = u64::from(run.positions[0]);
    let mut bytes = run.end - start;
    if run.positions.len() == 1 && bytes > bytes_max as u64 {
        // A single entry may be followed by a lot of truncated data.
        let mut header = [0; RECORD_HEADER_BYTES as usize];
        run.segment.file.read_at(&mut header, start)?;
        bytes = RecordHeader::decode(&header).map_or(bytes, |header| header.record_bytes().min(bytes));
    }
    let mut buffer = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)];
    let count = run.segment.file.read_at(&mut buffer, start)?;
    buffer.truncate(count);
    let buffer = Bytes::from(buffer);
    for (number, position) in run.positions.iter().enumerate() {
        let lsn = run.first.plus(number as u64);
        let offset = (u64::from(*position) - start) as usize;
        let record = buffer.get(offset..).and_then(|bytes| whole_record(bytes, &run.segment.seed));
        let expected = record
            .filter(|header| header.what == RecordType::Entry && header.seq >= run.segment.first_seq)
            .and_then(|header| header.log_id.filter(|(_, found)| *found == lsn).map(|(term, _)| (term, header)));
        let Some((term, header)) = expected else {
            let byte = u64::from(*position);
            return Err(Damage::new(&run.segment.path, byte, Some(lsn), DamageReason::Checksum).into());
        };
        let payload_start = offset + RECORD_HEADER_BYTES as usize;
        let payload = buffer.slice(payload_start..payload_start + header.payload_bytes as usize);
        records.push(Record { term, lsn, kind: header.kind, payload });
    }
    Ok(())
}

/// Term of an entry that is kept, or of the one before the first kept.
pub(crate) fn term_of(index: &RwLock<Index>, lsn: Lsn) -> Result<Option<Term>, ReadError> {
    let (last, purged) = {
        let index = index.read();
        (index.last(), index.purged())
    };
    for (term, known) in [last, purged].into_iter().flatten() {
        if known == lsn {
            return Ok(Some(term));
        }
    }
    Ok(read(index, lsn, lsn.next(), 1)?.first().map(|record| record.term))
}
