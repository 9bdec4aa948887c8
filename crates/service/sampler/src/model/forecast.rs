//! Predicts when a reader will have caught up, or when retention will remove a record that it has not read.
//!
//! A reader that is slower than the writers falls behind, until its oldest unread record exceeds the retention time or
//! size. If each record were removed at the moment when it expires, a formula would give that time. Suppose that the
//! retention is 3,600 seconds, the oldest unread record is 1,200 seconds old, and the reader has half the speed of the
//! writers. The age of its next record then grows by half a second in each second, so the loss comes after (3,600 −
//! 1,200) / 0.5 = 4,800 seconds.
//!
//! But retention removes only whole segments, only after a checkpoint has written them to files, and only at its
//! periodic checks. With a short retention, the real loss can be several times later than the formula says.
//! [`Shape::loss`] therefore follows these rules:
//!
//! 1. For each closed segment that the reader has not finished, it computes when retention will remove that segment.
//!    The first one that the reader will not have finished by then is the answer.
//! 2. Otherwise it takes the time of the formula as a lower bound, and skips the records that the reader will have read
//!    by then.
//! 3. It divides the later records, including those that are not written yet, into the segments that they will form at
//!    the present write rate. It tests these as in step 1.
//!
//! All times are in seconds from now, unless a comment says otherwise. Offsets are floating-point numbers, because they
//! are multiplied with rates. Rates are in offsets per second.

use daybook_distance::LossCause;

/// The number of future segments that a forecast tests. If none of them is lost, segments are so short that the formula
/// is precise enough.
const FUTURE_SEGMENTS_MAX: u32 = 512;

/// A predicted loss of unread records: it happens `after` this many seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Loss {
    pub after: f64,
    pub cause: LossCause,
}

/// A periodic event, such as the retention check. It happens after `next` seconds, and then every `period` seconds. The
/// default, with both 0, stands for something that happens continuously.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cycle {
    pub next: f64,
    pub period: f64,
}

/// The configs of a topic that decide when a segment is closed and removed, and the times at which the server can do
/// that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    pub age: Option<f64>,
    pub bytes: Option<f64>,
    pub segment_age: f64,
    pub segment_bytes: f64,
    pub checks: Cycle,
    pub checkpoints: Cycle,
}

/// The segments, the size and the write rate of a partition, from which its removals can be predicted.
#[derive(Debug, Default)]
pub(crate) struct Shape {
    /// The segments in files. The last one can still grow.
    pub segments: Vec<Segment>,
    /// The first offset that is only in memory, because no checkpoint has written it to a segment yet.
    pub memory_start: f64,
    pub memory_bytes: f64,
    pub end: f64,
    pub write_rate: f64,
    pub bytes_per_offset: f64,
    /// The age of the first record of the last segment, which is the one that still grows.
    pub open_age: f64,
    /// The largest record timestamp, since the Unix epoch. Infinite if records have none.
    pub newest: f64,
}

/// One segment file, with the offsets from `base` up to, but not including, `next`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Segment {
    pub base: f64,
    pub next: f64,
    pub bytes: f64,
    /// The size of all later records of the partition, in files and in memory.
    pub bytes_after: f64,
    /// As [`Shape::newest`], of this segment and all earlier ones, which must expire first.
    pub newest: f64,
}

/// Estimates the time until a reader has no lag. `None` if the reader never catches up.
pub(crate) fn catch_up(lag: f64, read_rate: f64, write_rate: f64) -> Option<f64> {
    (read_rate > write_rate).then(|| lag / (read_rate - write_rate))
}

/// Estimates the time until retention by age removes an unread record. `age` is that of the oldest unread record.
pub(crate) fn until_loss_by_age(retention: f64, age: f64, read_rate: f64, write_rate: f64) -> Option<f64> {
    let speed = if read_rate > 0.0 { read_rate / write_rate } else { 0.0 };
    (speed < 1.0).then(|| (retention - age).max(0.0) / (1.0 - speed))
}

/// Estimates the time until retention by size removes an unread record. `spare` is in the unit of the rates.
pub(crate) fn until_loss_by_size(spare: f64, read_rate: f64, write_rate: f64) -> Option<f64> {
    (read_rate < write_rate).then(|| spare.max(0.0) / (write_rate - read_rate))
}

impl Shape {
    /// Predicts the first time at which retention removes a segment that a reader has not finished. The reader
    /// continues from `offset` at `read_rate`. `now` is the time since the Unix epoch. Returns `None` if the reader
    /// stays ahead of retention.
    pub fn loss(&self, retention: &Retention, now: f64, offset: f64, read_rate: f64) -> Option<Loss> {
        let overtakes = |next: f64, removal: Option<Loss>| removal.filter(|at| offset + read_rate * at.after < next);

        let is_last_closed = retention.expires_between_checkpoints();
        let closed = &self.segments[..self.segments.len().saturating_sub(usize::from(!is_last_closed))];
        let unread = &closed[closed.partition_point(|segment| segment.next <= offset)..];
        let of_closed = unread.iter().find_map(|segment| {
            overtakes(segment.next, self.removal(retention, segment.next, segment.newest - now, segment.bytes_after))
        });
        if of_closed.is_some() || self.write_rate <= 0.0 {
            return of_closed
                .or_else(|| overtakes(self.end, self.removal(retention, self.end, self.newest - now, 0.0)));
        }

        let earliest = self.loss_by_formula(retention, now, offset, read_rate);
        let (first, length) = self.future_segments(retention);
        let safe_until = offset + earliest.map_or(0.0, |loss| read_rate * loss.after);
        let skipped = ((safe_until - first) / length).ceil().max(0.0);

        let ends = (0..FUTURE_SEGMENTS_MAX).map(|number| first + (skipped + f64::from(number)) * length);
        let of_future = ends.take_while(|next| earliest.is_some() || *next <= self.end).find_map(|next| {
            let newest = self.newest - now + self.written(next);
            overtakes(next, self.removal(retention, next, newest, (self.end - next) * self.bytes_per_offset))
        });
        of_future.or(earliest)
    }

    /// The approximate size of the records from `offset` to the end.
    pub fn bytes_from(&self, offset: f64) -> f64 {
        let rest = |base: f64, next: f64| ((next - offset) / (next - base).max(1.0)).clamp(0.0, 1.0);
        match self.segments.get(self.segments.partition_point(|segment| segment.next <= offset)) {
            Some(segment) => segment.bytes_after + segment.bytes * rest(segment.base, segment.next),
            None => self.memory_bytes * rest(self.memory_start, self.end),
        }
    }

    /// The time of the loss if each record were removed at the moment when it expires.
    fn loss_by_formula(&self, retention: &Retention, now: f64, offset: f64, read_rate: f64) -> Option<Loss> {
        let age = now - self.newest - self.written(offset);
        let spare = |limit: f64| limit / self.bytes_per_offset - (self.end - offset);
        Loss::first(
            retention.age.and_then(|limit| until_loss_by_age(limit, age, read_rate, self.write_rate)),
            retention.bytes.and_then(|limit| until_loss_by_size(spare(limit), read_rate, self.write_rate)),
        )
    }

    /// The offset at which the growing segment will end, and the length of the following ones.
    fn future_segments(&self, retention: &Retention) -> (f64, f64) {
        let used = self.segments.last().map_or(0.0, |segment| segment.bytes);
        let when_full = self.memory_start + (retention.segment_bytes - used) / self.bytes_per_offset;
        let mut remaining = retention.segment_age - self.open_age;
        let mut duration = retention.segment_age;
        if retention.expires_between_checkpoints() {
            remaining = remaining.min(retention.checkpoints.next);
            duration = duration.min(retention.checkpoints.period);
        }

        let first = when_full.min(self.end + self.write_rate * remaining).max(self.memory_start);
        (first, (retention.segment_bytes / self.bytes_per_offset).min(self.write_rate * duration).max(1.0))
    }

    /// When retention removes the segment that ends at the offset `next`. `newest` is its largest timestamp, relative
    /// to now. `bytes_after` is the size of the later records, and is negative for a segment that is not complete yet.
    fn removal(&self, retention: &Retention, next: f64, newest: f64, bytes_after: f64) -> Option<Loss> {
        let Retention { checks, checkpoints, .. } = retention;
        let in_files = if next <= self.memory_start { 0.0 } else { checkpoints.first_from(self.written(next)) };
        let by_age = retention.age.map(|limit| (newest + limit).max(in_files));

        let by_size = retention.bytes.map(|limit| match limit - bytes_after {
            missing if missing + self.memory_bytes <= 0.0 => 0.0,
            missing if missing <= 0.0 => checkpoints.next,
            missing => checkpoints.first_from(missing / (self.write_rate * self.bytes_per_offset)),
        });
        Loss::first(by_age, by_size).map(|loss| Loss { after: checks.first_from(loss.after), ..loss })
    }

    /// When `offset` is written at the present rate. The result is negative for an offset that already exists.
    fn written(&self, offset: f64) -> f64 {
        if self.write_rate > 0.0 { (offset - self.end) / self.write_rate } else { 0.0 }
    }
}

impl Retention {
    /// Whether the last segment is removed before the next checkpoint can extend it.
    fn expires_between_checkpoints(&self) -> bool {
        self.age.is_some_and(|age| age + self.checks.period <= self.checkpoints.period)
    }
}

impl Loss {
    pub fn earliest<const N: usize>(losses: [Option<Self>; N]) -> Option<Self> {
        let finite = losses.into_iter().flatten().filter(|loss| loss.after.is_finite());
        finite.min_by(|left, right| left.after.total_cmp(&right.after))
    }

    fn first(by_age: Option<f64>, by_size: Option<f64>) -> Option<Self> {
        let losses = [(by_age, LossCause::Age), (by_size, LossCause::Size)];
        Self::earliest(losses.map(|(after, cause)| Some(Self { after: after?, cause })))
    }
}

impl Cycle {
    /// The time of the first occurrence at or after `time`.
    fn first_from(self, time: f64) -> f64 {
        let wait = (time - self.next).max(0.0);
        self.next + if self.period > 0.0 { (wait / self.period).ceil() * self.period } else { wait }
    }
}
