//! Estimates when each position of a log was written, so that the lag of a reader can be given in seconds.
//!
//! Record timestamps cannot be used for that, because producers choose them. Instead, each sample notes how far the log
//! has grown since the previous one, as a *span*. The number of spans is limited, so neighbors are merged, and older
//! times are less precise.

/// With this many, a span of a log that is a month old covers about a quarter of its own age.
const SPANS_MAX: usize = 64;
/// A span that is this short in relation to its age is extended without a search.
const PRECISE: f64 = 0.02;

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    spans: Vec<Span>,
}

/// The positions from the end of the previous span were written evenly between two times.
#[derive(Clone, Copy, Debug)]
struct Span {
    end: i64,
    since: f64,
    until: f64,
}

impl Timeline {
    /// Notes that the log grew to `end` between two times, unless it was already there.
    pub fn note(&mut self, end: i64, since: f64, until: f64, now: f64) {
        match self.spans.last_mut() {
            Some(last) if end <= last.end => return,
            Some(last) if until - last.since < PRECISE * (now - until) => {
                last.end = end;
                last.until = until;
            }
            _ => self.spans.push(Span { end, since, until }),
        }

        if self.spans.len() == SPANS_MAX {
            let errors =
                self.spans.windows(2).map(|pair| (pair[1].until - pair[0].since) / (now - pair[1].until).max(1.0));
            let index = errors.enumerate().min_by(|left, right| left.1.total_cmp(&right.1)).map_or(0, |least| least.0);
            let removed = self.spans.remove(index);
            self.spans[index].since = removed.since;
        }
    }

    /// Estimates when `position` was written. Returns `None` if it is not written yet.
    pub fn time_of(&self, position: i64) -> Option<f64> {
        let index = self.spans.partition_point(|span| span.end <= position);
        let span = self.spans.get(index)?;
        let start = index.checked_sub(1).map_or(0, |previous| self.spans[previous].end);

        let later = (span.end as f64 - 1.0 - position as f64) / (span.end as f64 - start as f64).max(1.0);
        Some(span.until - later.clamp(0.0, 1.0) * (span.until - span.since))
    }

    pub fn age_of(&self, position: i64, now: f64) -> f64 {
        self.time_of(position).map_or(0.0, |time| (now - time).max(0.0))
    }
}
