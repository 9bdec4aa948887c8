//! Stores the watermarks of tables, and decides which records are late.
//!
//! A *watermark* is the event time up to which a table assumes that all records have arrived. A view that is built
//! tomorrow must omit the same late records as one that runs today. So each watermark is kept with the *cut* at which
//! it took effect, which is the end of each partition at that LSN. For example, if the watermark 12:00 took effect at
//! offset 50, a record at offset 60 with the time 11:59 is late, and one at offset 40 is not late by it.
//!
//! A record is judged by the last watermark at whose cut it was not visible. An old watermark is forgotten only if that
//! changes no judgment: it made no record late, or its records are trimmed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use daybook_command::{AdvanceWatermark, WatermarkId};
use daybook_types::codec::Codec;
use daybook_types::{Lsn, Offset, PartitionIndex, ProducerId};

use crate::partition::PartitionCut;

/// This many of a table's latest watermarks are always kept. It exceeds the steps that a view can be behind.
const RECENT: usize = 3600;
/// The watermarks of trimmed records that one command forgets.
const TRIMMED_MAX: usize = 64;

/// The watermarks of all tables.
#[derive(Debug, Default)]
pub struct Watermarks {
    /// Ascending by LSN and by time.
    pub(crate) tables: BTreeMap<WatermarkId, VecDeque<Watermark>>,
    pub(crate) changed: BTreeSet<(WatermarkId, Lsn)>,
}

#[derive(Debug, Codec)]
pub(crate) struct Watermark {
    #[codec(skip)]
    pub lsn: Lsn,
    /// The LSN of the table's previous watermark, which may be forgotten; 0 for its first.
    pub previous: Lsn,
    pub time_us: i64,
    /// Whether it is known to have made no record late.
    pub is_unused: bool,
    /// By partition index.
    pub cuts: Vec<PartitionCut>,
}

impl Watermarks {
    /// The watermark as of `lsn`, and whether it is exact. Otherwise it is an earlier one.
    pub fn at(&self, id: WatermarkId, lsn: Lsn) -> (Option<i64>, bool) {
        let Some(marks) = self.tables.get(&id) else { return (None, true) };
        let after = marks.partition_point(|mark| mark.lsn <= lsn);
        let found = marks.range(..after).next_back();

        let is_exact = marks.get(after).is_none_or(|next| next.previous == found.map_or(Lsn(0), |mark| mark.lsn));
        (found.map(|mark| mark.time_us), is_exact)
    }

    /// The time before which the records of a visible batch are late.
    pub fn late_before_us(
        &self,
        id: WatermarkId,
        partition: PartitionIndex,
        base: Offset,
        transaction: Option<ProducerId>,
    ) -> Option<i64> {
        let marks = self.tables.get(&id)?;
        let hides =
            |cut: &PartitionCut| base >= cut.end || transaction.is_some_and(|producer| cut.is_open(producer, base));

        let earlier = marks.partition_point(|mark| mark.cuts.get(partition.0 as usize).is_none_or(hides));
        marks.range(..earlier).next_back().map(|mark| mark.time_us)
    }

    /// Returns whether the watermark has advanced. `starts` are the first offsets of the partitions.
    pub(crate) fn advance(
        &mut self,
        advance: &AdvanceWatermark,
        lsn: Lsn,
        cuts: Vec<PartitionCut>,
        starts: &[Offset],
    ) -> bool {
        let AdvanceWatermark { id, time_us, ref timely, .. } = *advance;
        let marks = self.tables.entry(id).or_default();
        if marks.back().is_some_and(|last| last.time_us >= time_us || last.lsn == lsn) {
            return false;
        }

        let previous = marks.back().map_or(Lsn(0), |last| last.lsn);
        // `timely` has the LSNs in which the proposer has found no late record. A watermark judges the records up to
        // the next one. So the last but one is unused if both its LSN and that of its successor are in that range.
        if let Some(judged) = marks.iter_mut().nth_back(1)
            && timely.contains(&judged.lsn)
            && timely.contains(&previous)
        {
            judged.is_unused = true;
            self.changed.insert((id, judged.lsn));
        }

        marks.push_back(Watermark { lsn, previous, time_us, is_unused: false, cuts });
        self.changed.insert((id, lsn));

        let unused = marks.len().checked_sub(RECENT + 1).filter(|at| marks[*at].is_unused);
        self.changed.extend(unused.and_then(|at| marks.remove(at)).map(|mark| (id, mark.lsn)));

        let old = marks.len().saturating_sub(RECENT).min(TRIMMED_MAX);
        let trimmed = (0..old).take_while(|at| is_trimmed(&marks[*at], &marks[at + 1], starts)).count();
        self.changed.extend(marks.drain(..trimmed).map(|mark| (id, mark.lsn)));
        true
    }

    /// Forgets all watermarks of the tables for which `is_gone` holds.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&WatermarkId) -> bool) {
        for (id, marks) in self.tables.extract_if(.., |id, _| is_gone(id)) {
            self.changed.extend(marks.iter().map(|mark| (id, mark.lsn)));
        }
    }
}

/// Whether all records that became visible between two watermarks are trimmed.
fn is_trimmed(mark: &Watermark, next: &Watermark, starts: &[Offset]) -> bool {
    let mut partitions = next.cuts.iter().zip(starts).enumerate();
    partitions.all(|(index, (cut, start))| cut.end <= *start || mark.cuts.get(index) == Some(cut))
}
