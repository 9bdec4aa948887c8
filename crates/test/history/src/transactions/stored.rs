//! Checks that each record is stored once, unchanged, at its acknowledged offset and in producer order, and that all
//! readers agree.

use std::collections::HashMap;

use crate::transactions::checker::Violation;
use crate::transactions::history::{FoundRecord, History, Isolation, Polled, RecordId};

/// Where the records of every transaction are.
pub struct StoredRecords {
    /// By transaction and number of the record.
    offsets: Vec<Vec<Option<i64>>>,
    /// By transaction: how many of its records `read_committed` shows.
    pub shown: Vec<usize>,
}

impl StoredRecords {
    /// The offset of the transaction's first record in each partition that it wrote to.
    pub fn firsts(&self, history: &History, transaction: usize) -> Vec<(usize, i64)> {
        let mut firsts: Vec<(usize, i64)> = Vec::new();
        for (sent, offset) in history.transactions[transaction].records.iter().zip(&self.offsets[transaction]) {
            let Some(offset) = *offset else { continue };
            match firsts.iter_mut().find(|(partition, _)| *partition == sent.partition) {
                Some((_, first)) => *first = offset.min(*first),
                None => firsts.push((sent.partition, offset)),
            }
        }
        firsts
    }
}

pub fn locate(history: &History) -> Result<StoredRecords, Violation> {
    let offsets = history.transactions.iter().map(|transaction| vec![None; transaction.records.len()]).collect();
    let mut stored = StoredRecords { offsets, shown: vec![0; history.transactions.len()] };
    for (partition, records) in history.found.uncommitted.iter().enumerate() {
        locate_at(history, partition, records, &mut stored)?;
    }
    check_answers(history, &stored)?;
    for (partition, records) in history.found.committed.iter().enumerate() {
        check_same(partition, records, history.found.uncommitted.get(partition).map_or(&[], Vec::as_slice))?;
        for record in records {
            stored.shown[identify(history, partition, record)?.transaction] += 1;
        }
    }
    for follower in &history.followers {
        check_follower(history, follower.isolation, &follower.polled)?;
    }
    Ok(stored)
}

fn identify(history: &History, partition: usize, record: &FoundRecord) -> Result<RecordId, Violation> {
    let stranger = || Violation::NeverSent { partition, record: record.clone() };
    let id = RecordId::of(&record.value).ok_or_else(stranger)?;
    let sent = history.transactions.get(id.transaction).and_then(|transaction| transaction.records.get(id.number));
    sent.filter(|sent| sent.partition == partition).ok_or_else(stranger)?;
    Ok(id)
}

fn locate_at(
    history: &History,
    partition: usize,
    records: &[FoundRecord],
    stored: &mut StoredRecords,
) -> Result<(), Violation> {
    let mut end = -1;
    // For each transactional id, instances, transactions and records must appear in creation order.
    let mut last: HashMap<u32, (usize, RecordId)> = HashMap::new();
    for record in records {
        if record.offset <= end {
            return Err(Violation::Offset { partition, offset: record.offset, after: end });
        }
        end = record.offset;
        let id = identify(history, partition, record)?;
        let stored_at = &mut stored.offsets[id.transaction][id.number];
        if let Some(first) = stored_at.replace(record.offset) {
            return Err(Violation::Doubled { id, first, second: record.offset });
        }
        let instance = history.transactions[id.transaction].instance;
        let producer = history.instances[instance].transactional_id;
        if let Some((_, before)) = last.insert(producer, (instance, id)).filter(|before| *before > (instance, id)) {
            return Err(Violation::Order { partition, before, after: id });
        }
    }
    Ok(())
}

/// Acknowledged records must be in the log, even if aborted.
fn check_answers(history: &History, stored: &StoredRecords) -> Result<(), Violation> {
    for (number, (transaction, stored_at)) in history.transactions.iter().zip(&stored.offsets).enumerate() {
        for (record, (sent, stored_at)) in transaction.records.iter().zip(stored_at).enumerate() {
            if let Some(answered) = sent.offset.filter(|answered| *stored_at != Some(*answered)) {
                let id = RecordId { transaction: number, number: record };
                return Err(Violation::Missing { id, answered, stored_at: *stored_at });
            }
        }
    }
    Ok(())
}

/// Checks that every record in `fewer` is also in `more`.
fn check_same(partition: usize, fewer: &[FoundRecord], more: &[FoundRecord]) -> Result<(), Violation> {
    let mut more = more.iter();
    match fewer.iter().find(|record| !more.any(|other| other == *record)) {
        None => Ok(()),
        Some(record) => Err(Violation::OnlyCommitted { partition, record: record.clone() }),
    }
}

/// A follower must have read a gapless prefix of the final contents.
fn check_follower(history: &History, isolation: Isolation, polled: &[Polled]) -> Result<(), Violation> {
    let found = match isolation {
        Isolation::Committed => &history.found.committed,
        Isolation::Uncommitted => &history.found.uncommitted,
    };
    let mut next = vec![0; found.len()];
    for polled in polled {
        let partition = polled.partition;
        let expected = found.get(partition).and_then(|records| records.get(next[partition]));
        if expected != Some(&polled.record) {
            let polled = polled.record.clone();
            let expected = expected.cloned();
            return Err(Violation::Followed { isolation, partition, polled, expected });
        }
        next[partition] += 1;
    }
    Ok(())
}
