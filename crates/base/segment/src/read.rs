//! Finds and reads batches in the segment files of a partition, by offset or by time. Any number of threads can read
//! while one appends.
//!
//! A segment has a data file with batches, and a sparse index. An `Entry` of the index has the offset and the byte
//! position (`at`) of a batch, and the largest timestamp before it. For example, a read from offset 130:
//!
//! 1. opens the segment that has this offset, as a [`View`]. Its `ends` fix the offsets and file lengths for this read;
//! 2. finds the last entry at or before 130, such as offset 120 at byte 8192;
//! 3. reads the batch headers from there with a [`Scan`], until a batch ends after 130;
//! 4. returns a `FileSlice`, a range of whole batches that the caller then copies or sends.
//!
//! The checksum of a batch does not cover its base offset, so the scan checks the order of these offsets. That detects
//! any wrong one, except where compaction has left *gaps* between batches. Damage is also reported to a background task
//! (`shared.report`), which repairs the segment.

use bytes::Bytes;
use daybook_record::{BatchError, BatchHeader, HEADER_BYTES, verify};
use daybook_types::{Offset, TimestampMs};

use crate::file_names::{FileKind, SegmentName};
use crate::files::Segment;
use crate::index::{Entry, Index, IndexSearchResult};
use crate::slice::{FileSlice, OpenSegment};
use crate::{Damage, PartitionFiles, ReadError, SegmentEnds};

/// Read size when scanning headers: about one index interval plus a batch.
const WINDOW_BYTES: usize = 8 * 1024;

impl PartitionFiles {
    /// Returns the batch that contains `from` (or the next batch) and the following batches of its segment, up to
    /// `bytes_max` but at least one. `None` at the end.
    pub fn read(&self, from: Offset, bytes_max: usize) -> Result<Option<FileSlice>, ReadError> {
        self.read_below(from, Offset(i64::MAX), bytes_max)
    }

    /// Like [`Self::read`], but omits the batches that begin at or after `until`. Returns `None` if no batch is left.
    pub fn read_below(&self, from: Offset, until: Offset, bytes_max: usize) -> Result<Option<FileSlice>, ReadError> {
        let Some(view) = self.view(|segments| segments.partition_point(|s| s.ends.next_offset <= from))? else {
            return Ok(None);
        };
        view.read(from, until, bytes_max)
    }

    /// The batch that contains `from`, or the next one of its segment. For readers of single records: mostly one read of the data.
    pub fn read_one(&self, from: Offset) -> Result<Option<Bytes>, ReadError> {
        let view = self.view(|segments| segments.partition_point(|s| s.ends.next_offset <= from))?;
        view.map(|view| view.read_one(from)).transpose()
    }

    /// At most `max` headers of one segment, from the batch that contains `from`. No checksum is verified.
    pub fn headers(&self, from: Offset, max: usize) -> Result<Vec<BatchHeader>, ReadError> {
        let mut headers = Vec::new();
        let Some(view) = self.view(|segments| segments.partition_point(|s| s.ends.next_offset <= from))? else {
            return Ok(headers);
        };

        let mut scan = view.scan_from(|entry| entry.offset <= from)?;
        while headers.len() < max
            && let Some(located) = scan.next()?
        {
            if located.header.next_offset() > from {
                headers.push(located.header);
            }
        }
        Ok(headers)
    }

    /// The first record at or after `from` whose timestamp is `at` or later. Relies on the largest timestamps in batch
    /// headers.
    pub fn offset_for_timestamp(
        &self,
        at: TimestampMs,
        from: Offset,
    ) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        let mut from = from;
        loop {
            let candidate = |s: &Segment| s.ends.next_offset > from && s.ends.max_timestamp >= at;
            let first = |segments: &[Segment]| segments.iter().position(candidate).unwrap_or(segments.len());
            let Some(view) = self.view(first)? else { return Ok(None) };
            if let Some(found) = view.offset_for_timestamp(at, from)? {
                return Ok(Some(found));
            }
            from = view.ends.next_offset;
        }
    }

    /// The first record with the largest timestamp at or after `from`. Relies on the largest timestamps in batch
    /// headers.
    pub fn max_timestamp(&self, from: Offset) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        // If a segment begins before `from`, its largest timestamp may belong to a record before `from`.
        let begins_before = |segment: &&Segment| segment.ends.base_offset < from && segment.ends.next_offset > from;
        let partial_segment =
            |segments: &[Segment]| segments.iter().position(|s| begins_before(&s)).unwrap_or(segments.len());
        let in_partial = self.view(partial_segment)?.map(|view| view.latest_record_from(from)).transpose()?.flatten();
        let latest = |segments: &[Segment]| {
            let whole = |segment: &&Segment| segment.ends.base_offset >= from;
            let latest = segments.iter().filter(whole).map(|segment| segment.ends.max_timestamp).max();
            let is_latest = |segment: &Segment| whole(&segment) && Some(segment.ends.max_timestamp) == latest;
            segments.iter().position(is_latest).unwrap_or(segments.len())
        };
        let in_whole = self.view(latest)?.map(|view| view.latest_record()).transpose()?.flatten();
        let is_later =
            |(_, timestamp): &(Offset, TimestampMs)| in_partial.is_none_or(|(_, earlier)| *timestamp > earlier);
        Ok(in_whole.filter(is_later).or(in_partial))
    }

    /// Opens the segment whose index `choose` returns, or returns `None` if that is out of range. It chooses again if
    /// the segment was trimmed or rewritten before it could be opened.
    pub(crate) fn view(&self, choose: impl Fn(&[Segment]) -> usize) -> Result<Option<View<'_>>, ReadError> {
        loop {
            if self.is_removed() {
                return Err(ReadError::Removed);
            }
            let chosen = {
                let visible = self.visible.read();
                visible.get(choose(&visible)).cloned()
            };
            let Some(chosen) = chosen else { return Ok(None) };
            if let Some(view) = self.open_segment(&chosen)? {
                return Ok(Some(view));
            }
        }
    }

    /// Opens a segment listed earlier; `None` if it was trimmed or rewritten since.
    pub(crate) fn open_segment(&self, segment: &Segment) -> Result<Option<View<'_>>, ReadError> {
        let Segment { ends, seen } = segment.clone();
        match self.file(ends.name(), FileKind::Data) {
            Ok(file) => {
                let data = OpenSegment { shared: self.shared.clone(), partition: self.id, ends, seen, file };
                Ok(Some(View { files: self, ends, data }))
            }
            Err(_) if self.is_removed() => Err(ReadError::Removed),
            Err(error) if error.is_missing() && !self.has(ends.name()) => Ok(None),
            Err(error) => Err(self.shared.reported(self.id, ends.name(), error.into())),
        }
    }

    pub(crate) fn has(&self, segment: SegmentName) -> bool {
        !self.is_removed() && self.visible.read().iter().any(|visible| visible.ends.name() == segment)
    }
}

/// A segment as it was when the read began.
pub(crate) struct View<'a> {
    files: &'a PartitionFiles,
    pub ends: SegmentEnds,
    data: OpenSegment,
}

/// A batch in a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocatedBatch {
    pub at: u64,
    pub header: BatchHeader,
}

impl LocatedBatch {
    pub(crate) fn end(&self) -> u64 {
        self.at + self.header.batch_bytes as u64
    }
}

impl View<'_> {
    fn read(&self, from: Offset, until: Offset, bytes_max: usize) -> Result<Option<FileSlice>, ReadError> {
        let mut scan = self.scan_from(|entry| entry.offset <= from)?;
        let first = self.first_from(&mut scan, from)?;
        if first.header.base_offset >= until {
            return Ok(None);
        }
        let bytes_max = bytes_max.min(self.bytes_below(first, until)?);
        let (end, next_offset) = self.end_of_slice(first, bytes_max)?;
        Ok(Some(self.slice(first, end, next_offset)))
    }

    fn slice(&self, first: LocatedBatch, end: u64, next_offset: Offset) -> FileSlice {
        let at = first.at;
        let first_offset = first.header.base_offset;
        FileSlice { segment: self.data.clone(), at, bytes: (end - at) as usize, first_offset, next_offset }
    }

    fn read_one(&self, from: Offset) -> Result<Bytes, ReadError> {
        let mut scan = self.scan_from(|entry| entry.offset <= from)?;
        let located = self.first_from(&mut scan, from)?;
        let Some(read) = scan.read_already(located) else { return self.batch(located) };
        verify(read).map_err(|fault| self.damaged(located.at, from, Damage::Batch(fault)))?;
        Ok(Bytes::copy_from_slice(read))
    }

    /// The batch that contains `from`, or the next one.
    fn first_from(&self, scan: &mut Scan<'_>, from: Offset) -> Result<LocatedBatch, ReadError> {
        let mut previous: Option<LocatedBatch> = None;
        while let Some(located) = scan.next()? {
            if located.header.next_offset() <= from {
                previous = Some(located);
                continue;
            }

            // A gap normally means that records were removed, but damage to either header looks the same. The checksum
            // of the earlier batch confirms where it ends. No checksum covers the base offset of the later one, so that
            // is compared with the batch after it.
            if let Some(previous) =
                previous.filter(|previous| previous.header.next_offset() < located.header.base_offset)
            {
                if located.header.base_offset > from {
                    self.data.verify(previous.at..previous.end(), previous.header.base_offset)?;
                }
                self.data.check_following(located.end(), located.header.next_offset())?;
            }
            return Ok(located);
        }

        // The scan has checked that the last batch ends where the segment does, which is after `from`.
        let damage = Damage::End { found: from, expected: self.ends.next_offset };
        Err(self.damaged(self.ends.data_bytes, from, damage))
    }

    /// Bytes from `first` up to the batch that begins at `until` or after it.
    fn bytes_below(&self, first: LocatedBatch, until: Offset) -> Result<usize, ReadError> {
        if until >= self.ends.next_offset {
            return Ok(usize::MAX);
        }
        let mut scan = self.scan_from(|entry| entry.offset <= until)?;
        if scan.at < first.at {
            scan = self.scan(first.at, first.header.base_offset);
        }
        while let Some(located) = scan.next()? {
            if located.header.base_offset >= until {
                return Ok((located.at - first.at) as usize);
            }
        }
        Ok(usize::MAX)
    }

    /// Returns the end of the last complete batch within `bytes_max` of the start of `first`, and the next offset.
    fn end_of_slice(&self, first: LocatedBatch, bytes_max: usize) -> Result<(u64, Offset), ReadError> {
        let limit = first.at.saturating_add(bytes_max as u64).max(first.end());
        if limit >= self.ends.data_bytes {
            return Ok((self.ends.data_bytes, self.ends.next_offset));
        }
        if limit == first.end() {
            return Ok((limit, first.header.next_offset()));
        }
        let mut scan = self.scan_from(|entry| u64::from(entry.at) <= limit)?;
        if scan.at < first.at {
            scan = self.scan(first.at, first.header.base_offset);
        }
        loop {
            // The reader continues where the last returned batch ends, and not at the base offset of the next batch. If
            // that offset were damaged, the reader would skip the records in between.
            let expected = scan.expected;
            match scan.next()? {
                Some(located) if located.end() > limit => return Ok((located.at, expected)),
                Some(_) => {}
                None => break,
            }
        }
        Ok((self.ends.data_bytes, self.ends.next_offset))
    }

    fn offset_for_timestamp(&self, at: TimestampMs, from: Offset) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        // Timestamps need not ascend, but their running maximum does, so all skipped records are earlier than `at`.
        let mut scan = self.scan_from(|entry| entry.max_timestamp_before < at || entry.offset <= from)?;
        while let Some(located) = scan.next()? {
            if located.header.max_timestamp < at || located.header.next_offset() <= from {
                // The batch is skipped because of its header, so its checksum must show that the header is right.
                self.data.verify(located.at..located.end(), located.header.base_offset)?;
                continue;
            }
            let batch = self.batch(located)?;
            let found = daybook_record::offset_for_timestamp(&batch, at, from);
            if let Some(found) =
                found.map_err(|fault| self.undecodable(located.at, located.header.base_offset, fault))?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn latest_record(&self) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        let latest = self.ends.max_timestamp;
        let mut scan = self.scan_from(|entry| entry.max_timestamp_before < latest)?;
        while let Some(located) = scan.next()? {
            if located.header.max_timestamp >= latest {
                let batch = self.batch(located)?;
                return daybook_record::latest_record(&batch)
                    .map_err(|fault| self.undecodable(located.at, located.header.base_offset, fault));
            }
        }
        Ok(None)
    }

    /// As [`Self::latest_record`], of those at or after `from`.
    fn latest_record_from(&self, from: Offset) -> Result<Option<(Offset, TimestampMs)>, ReadError> {
        // The headers select among whole batches, so that at most two batches are decoded.
        let mut partial = None;
        let mut whole = None::<LocatedBatch>;
        let mut scan = self.scan_from(|entry| entry.offset <= from)?;
        while let Some(located) = scan.next()? {
            if located.header.next_offset() <= from || located.header.record_count == 0 {
                continue;
            }
            if located.header.base_offset < from {
                partial = Some(located);
            } else if whole.is_none_or(|whole| located.header.max_timestamp > whole.header.max_timestamp) {
                whole = Some(located);
            }
        }

        let mut latest: Option<(Offset, TimestampMs)> = None;
        for located in partial.into_iter().chain(whole) {
            let found = daybook_record::latest_record_from(&self.batch(located)?, from);
            let found = found.map_err(|fault| self.undecodable(located.at, located.header.base_offset, fault))?;
            latest = found.filter(|found| latest.is_none_or(|latest| found.1 > latest.1)).or(latest);
        }
        Ok(latest)
    }

    pub(crate) fn batch(&self, located: LocatedBatch) -> Result<Bytes, ReadError> {
        self.slice(located, located.end(), located.header.next_offset()).to_bytes()
    }

    /// A scan from the last indexed batch for which `below` holds, or from the start of the segment.
    fn scan_from(&self, below: impl Fn(&Entry) -> bool) -> Result<Scan<'_>, ReadError> {
        let start = self.scan(0, self.ends.base_offset);
        let entry = match self.search_index(below)? {
            IndexSearchResult::Entry(entry) => entry,
            IndexSearchResult::Before => return Ok(start),
            IndexSearchResult::Unreadable => {
                let file = self.files.path(self.ends.name(), FileKind::Index);
                self.files.shared.report(
                    self.files.id,
                    self.ends.name(),
                    &format_args!("{} is damaged", file.display()),
                );
                return Ok(start);
            }
        };

        // After an error, either the entry or the batch is wrong. A scan from the start shows which.
        let mut scan = self.scan(entry.at.into(), entry.offset);
        Ok(if scan.peek().is_ok() { scan } else { start })
    }

    fn search_index(&self, below: impl Fn(&Entry) -> bool) -> Result<IndexSearchResult, ReadError> {
        let bytes = self.ends.index_bytes;
        if bytes == 0 {
            return Ok(IndexSearchResult::Before);
        }

        let key = self.files.key(self.ends.name(), FileKind::Index);
        let blocks = &self.files.shared.index_blocks;
        let file = self.files.file(self.ends.name(), FileKind::Index);
        let heads = &self.data.seen.index_heads;
        match file.and_then(|file| Index { key, file: &*file, bytes, heads, blocks }.last_where(below)) {
            Ok(found) => Ok(found),
            // Trimmed or rewritten since this read began; the data is still open.
            Err(error) if error.is_missing() && !self.files.has(self.ends.name()) => Ok(IndexSearchResult::Before),
            Err(error) if daybook_world::is_damage(&error.source) => Ok(IndexSearchResult::Unreadable),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn scan(&self, at: u64, expected: Offset) -> Scan<'_> {
        Scan { view: self, at, expected, exact: true, window: Vec::new(), window_at: 0 }
    }

    /// Parses the batch that begins with `bytes`, which may be incomplete. The batch must end at or before `end`.
    fn parse_header(&self, bytes: &[u8], at: u64, end: u64) -> Result<LocatedBatch, Damage> {
        let header = BatchHeader::read(bytes).map_err(Damage::Batch)?;
        if header.batch_bytes as u64 > end - at {
            return Err(Damage::Overlong { batch_bytes: header.batch_bytes });
        }
        Ok(LocatedBatch { at, header })
    }

    /// The error for a batch whose records cannot be decoded. Its checksum is correct, so a repair would not help, and
    /// the segment is not reported as damaged.
    pub(crate) fn undecodable(&self, at: u64, offset: Offset, fault: BatchError) -> ReadError {
        let file = self.files.path(self.ends.name(), FileKind::Data);
        ReadError::Damaged { file, at, offset, damage: Damage::Batch(fault) }
    }

    fn damaged(&self, at: u64, offset: Offset, damage: Damage) -> ReadError {
        self.data.damaged(at, offset, damage)
    }
}

/// Iterates over batch headers. Checks their order and that they are within the segment, but not their checksums.
pub(crate) struct Scan<'a> {
    view: &'a View<'a>,
    pub at: u64,
    /// The base offset that the next batch must have. Unless `exact` is set, it can also have a later one.
    expected: Offset,
    exact: bool,
    /// A buffer with the bytes of the data file from `window_at` on.
    window: Vec<u8>,
    window_at: u64,
}

impl Scan<'_> {
    pub(crate) fn next(&mut self) -> Result<Option<LocatedBatch>, ReadError> {
        let located = self.peek()?;
        if let Some(located) = located {
            self.at = located.end();
            self.expected = located.header.next_offset();
            self.exact = false;
        }
        Ok(located)
    }

    fn peek(&mut self) -> Result<Option<LocatedBatch>, ReadError> {
        let view = self.view;
        let end = self.view.ends;
        if self.at >= end.data_bytes {
            if self.expected != end.next_offset {
                let damage = Damage::End { found: self.expected, expected: end.next_offset };
                return Err(view.damaged(self.at, self.expected, damage));
            }
            return Ok(None);
        }
        let at = self.at;
        let located = view.parse_header(self.header_bytes()?, at, end.data_bytes);
        let located = located.map_err(|damage| view.damaged(self.at, self.expected, damage))?;
        let found = located.header.base_offset;
        let follows = if self.exact { found == self.expected } else { found >= self.expected };
        if !follows {
            return Err(view.damaged(self.at, self.expected, Damage::Order { found, expected: self.expected }));
        }
        if located.header.next_offset() > end.next_offset {
            let damage = Damage::End { found: located.header.next_offset(), expected: end.next_offset };
            return Err(view.damaged(self.at, self.expected, damage));
        }
        Ok(Some(located))
    }

    /// The whole batch, if it was read with the headers.
    fn read_already(&self, located: LocatedBatch) -> Option<&[u8]> {
        let from = usize::try_from(located.at.checked_sub(self.window_at)?).ok()?;
        self.window.get(from..)?.get(..located.header.batch_bytes)
    }

    /// One header's worth of bytes at `self.at`, or the rest of the segment if that is shorter.
    fn header_bytes(&mut self) -> Result<&[u8], ReadError> {
        let left = (self.view.ends.data_bytes - self.at) as usize;
        let wanted = left.min(HEADER_BYTES);
        let window = self.window_at..self.window_at + self.window.len() as u64;
        if self.at < window.start || self.at + wanted as u64 > window.end {
            // After a batch larger than the window, the next may be too, and only its header is wanted.
            let reads_only_header =
                !self.window.is_empty() && self.at.saturating_sub(self.window_at) > WINDOW_BYTES as u64;
            let bytes = if reads_only_header { wanted } else { left.min(WINDOW_BYTES) };
            self.window.resize(bytes, 0);
            self.window_at = self.at;
            self.view.data.fill(&mut self.window, self.at, self.expected)?;
        }
        let from = (self.at - self.window_at) as usize;
        Ok(&self.window[from..from + wanted])
    }
}
