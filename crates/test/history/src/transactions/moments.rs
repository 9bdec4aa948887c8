//! Checks that each transaction ends at a single moment in all its partitions and in the group's offsets.
//!
//! Each observation, request or response shows that a transaction was still open at some time, or had ended by some
//! time. The latest time it was open must not be after the earliest time it had ended.

use crate::transactions::checker::{Evidence, Violation};
use crate::transactions::consumed::visible;
use crate::transactions::history::{Ending, History, Isolation, Observed, RecordId};
use crate::transactions::stored::StoredRecords;

/// Bounds on the time at which a transaction ended.
#[derive(Clone, Copy, Debug, Default)]
struct Moment {
    open_at: Option<(u64, Evidence)>,
    ended_by: Option<(u64, Evidence)>,
}

impl Moment {
    fn open_at(&mut self, tick: u64, evidence: Evidence) {
        if self.open_at.is_none_or(|(known, _)| known < tick) {
            self.open_at = Some((tick, evidence));
        }
    }

    fn ended_by(&mut self, tick: u64, evidence: Evidence) {
        if self.ended_by.is_none_or(|(known, _)| known > tick) {
            self.ended_by = Some((tick, evidence));
        }
    }
}

pub fn check(history: &History, stored: &StoredRecords, is_visible: &[bool]) -> Result<(), Violation> {
    let mut moments = vec![Moment::default(); history.transactions.len()];
    add_answers(history, is_visible, &mut moments);
    add_fencing(history, &mut moments);
    add_polls(history, &mut moments);
    add_stable_offsets(history, stored, &mut moments);
    add_group_offsets(history, is_visible, &mut moments)?;
    for (transaction, moment) in moments.iter().enumerate() {
        if let Moment { open_at: Some((open_at, open)), ended_by: Some((ended_by, ended)) } = *moment
            && open_at > ended_by
        {
            return Err(Violation::Moments { transaction, open_at, open, ended_by, ended });
        }
    }
    Ok(())
}

fn add_answers(history: &History, is_visible: &[bool], moments: &mut [Moment]) {
    for ((transaction, moment), is_visible) in history.transactions.iter().zip(moments).zip(is_visible) {
        match transaction.ending {
            Ending::Committed { answered, .. } | Ending::Aborted { answered } => {
                moment.ended_by(answered, Evidence::Answer);
            }
            // It had ended, or it would not have been refused.
            Ending::Refused { answered, .. } => moment.ended_by(answered, Evidence::Answer),
            Ending::Left | Ending::Unknown { .. } => {}
        }
        match transaction.ending {
            Ending::Committed { asked, .. } | Ending::Unknown { asked } | Ending::Refused { asked, .. }
                if *is_visible =>
            {
                moment.open_at(asked, Evidence::CommitRequest);
            }
            _ => {}
        }
    }
}

/// Taking a transactional id ends its open transaction.
fn add_fencing(history: &History, moments: &mut [Moment]) {
    for (transaction, moment) in history.transactions.iter().zip(moments) {
        let instance = transaction.instance;
        let transactional_id = history.instances[instance].transactional_id;
        for later in &history.instances[instance + 1..] {
            if let Some(end) = later.init_end.filter(|_| later.transactional_id == transactional_id) {
                moment.ended_by(end, Evidence::Fence);
            }
        }
    }
}

fn add_polls(history: &History, moments: &mut [Moment]) {
    let followers = history.followers.iter().filter(|follower| follower.isolation == Isolation::Committed);
    for polled in followers.flat_map(|follower| &follower.polled) {
        // Unknown records were rejected by an earlier check.
        if let Some(moment) = RecordId::of(&polled.record.value).and_then(|id| moments.get_mut(id.transaction)) {
            moment.ended_by(polled.tick, Evidence::Poll { partition: polled.partition });
        }
    }
}

/// The last stable offset is where the first open transaction begins: that one is open, all that begin before have ended.
fn add_stable_offsets(history: &History, stored: &StoredRecords, moments: &mut [Moment]) {
    let mut firsts: Vec<Vec<(i64, usize)>> = vec![Vec::new(); history.found.uncommitted.len()];
    for transaction in 0..history.transactions.len() {
        for (partition, first) in stored.firsts(history, transaction) {
            firsts[partition].push((first, transaction));
        }
    }
    for (partition, firsts) in firsts.iter_mut().enumerate() {
        firsts.sort_unstable();
        let sights = history.looks.iter().filter_map(|look| match look.at {
            Observed::Stable { partition: at, offset } if at == partition => {
                let ended = firsts.partition_point(|(first, _)| *first < offset);
                let next_is_open = firsts.get(ended).is_some_and(|(first, _)| *first == offset);
                Some(Sight { begin: look.begin, end: look.end, ended, next_is_open })
            }
            _ => None,
        });
        add_sights(firsts, sights, Evidence::StableOffset { partition }, moments);
    }
}

/// A group's offset comes from the last transaction that ended, so the next one has not ended yet.
fn add_group_offsets(history: &History, is_visible: &[bool], moments: &mut [Moment]) -> Result<(), Violation> {
    for partition in 0..history.found.group.len() {
        let mut nexts: Vec<(i64, usize)> = visible(history, is_visible, partition)
            .filter_map(|(transaction, consumed)| Some((consumed.next()?, transaction)))
            .collect();
        nexts.sort_unstable();
        let mut sights = Vec::new();
        for look in &history.looks {
            let Observed::Group { partition: at, offset } = look.at else { continue };
            if at != partition {
                continue;
            }
            let ended = nexts.partition_point(|(next, _)| Some(*next) <= offset);
            let last = ended.checked_sub(1).map(|last| nexts[last].0);
            if last != offset {
                return Err(Violation::GroupOffset { partition, offset, begin: look.begin });
            }
            sights.push(Sight { begin: look.begin, end: look.end, ended, next_is_open: true });
        }
        add_sights(&nexts, sights.into_iter(), Evidence::GroupOffset { partition }, moments);
    }
    Ok(())
}

/// An observation of how many transactions in a sequence had ended.
struct Sight {
    begin: u64,
    end: u64,
    ended: usize,
    next_is_open: bool,
}

fn add_sights(line: &[(i64, usize)], sights: impl Iterator<Item = Sight>, evidence: Evidence, moments: &mut [Moment]) {
    // For each transaction: the earliest end of an observation in which it was the last one ended.
    let mut over: Vec<Option<u64>> = vec![None; line.len()];
    for sight in sights {
        if let Some(last) = sight.ended.checked_sub(1) {
            over[last] = Some(over[last].map_or(sight.end, |known| known.min(sight.end)));
        }
        if let Some((_, next)) = line.get(sight.ended).filter(|_| sight.next_is_open) {
            moments[*next].open_at(sight.begin, evidence);
        }
    }
    // Earlier transactions in the sequence had also ended.
    let mut earliest = None;
    for ((_, transaction), over) in line.iter().zip(over).rev() {
        earliest = [earliest, over].into_iter().flatten().min();
        if let Some(end) = earliest {
            moments[*transaction].ended_by(end, evidence);
        }
    }
}
