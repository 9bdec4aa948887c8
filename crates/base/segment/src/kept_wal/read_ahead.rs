//! Decides how far to read ahead in a segment with references.
//!
//! The kernel would read ahead in each kept file, and so load the batches of other partitions.

use std::collections::VecDeque;
use std::ops::Range;

/// Shorter reads look for the headers of batches, and say nothing about what is read next.
const READ_BYTES_MIN: u64 = 16 * 1024;
const AHEAD_BYTES_MAX: u64 = 8 * 1024 * 1024;
const READERS_MAX: usize = 8;

/// For each recent reader, the range from its first read to the end of what was requested for it.
#[derive(Debug, Default)]
pub(super) struct ReadAhead(VecDeque<Range<u64>>);

impl ReadAhead {
    /// Notes a read, and returns the bytes to request from the disk. They grow with what the reader has read in sequence.
    pub fn advance(&mut self, read: Range<u64>) -> Option<Range<u64>> {
        if read.end - read.start < READ_BYTES_MIN {
            return None;
        }

        let is_continued = |reader: &Range<u64>| {
            let recent = reader.start.max(reader.end.saturating_sub(2 * AHEAD_BYTES_MAX));
            (recent..=reader.end + READ_BYTES_MIN).contains(&read.start)
        };
        let known = self.0.iter().position(is_continued).and_then(|number| self.0.remove(number));
        let reader = known.unwrap_or(read.start..read.start);

        let ahead_bytes = AHEAD_BYTES_MAX.min(4 * (read.start - reader.start));
        let wanted = (read.end + ahead_bytes / 2 > reader.end).then_some(reader.end..read.end + ahead_bytes);
        self.0.truncate(READERS_MAX - 1);
        self.0.push_front(reader.start..wanted.as_ref().map_or(reader.end, |wanted| wanted.end));
        wanted
    }
}
