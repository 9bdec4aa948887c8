//! Consume, transform, produce: each record of the input once, and the group's offset where the last transaction left it.

use crate::transactions::checker::Violation;
use crate::transactions::history::{Consumed, History};

/// The committed transactions that consumed from a partition.
pub fn visible<'a>(
    history: &'a History,
    is_visible: &'a [bool],
    partition: usize,
) -> impl Iterator<Item = (usize, &'a Consumed)> {
    let there = history.transactions.iter().enumerate().zip(is_visible).filter(|(_, is_visible)| **is_visible);
    there
        .filter_map(|((number, transaction), _)| Some((number, transaction.consumed.as_ref()?)))
        .filter(move |(_, consumed)| consumed.partition == partition)
}

pub fn check(history: &History, is_visible: &[bool]) -> Result<(), Violation> {
    check_inputs(history)?;
    for (partition, group) in history.found.group.iter().enumerate() {
        let mut consumed: Vec<_> = visible(history, is_visible, partition).collect();
        consumed.sort_by_key(|(_, consumed)| consumed.offsets.first().copied());
        let mut input = history.found.committed[partition].iter().map(|record| record.offset);
        for (transaction, consumed) in &consumed {
            for found in &consumed.offsets {
                let expected = input.next();
                if expected != Some(*found) {
                    return Err(Violation::Consumed { transaction: *transaction, partition, found: *found, expected });
                }
            }
        }
        let expected = consumed.last().and_then(|(_, consumed)| consumed.next());
        if *group != expected {
            return Err(Violation::GroupEnd { partition, found: *group, expected });
        }
    }
    Ok(())
}

/// Even aborted transactions may only consume committed records.
fn check_inputs(history: &History) -> Result<(), Violation> {
    for (number, transaction) in history.transactions.iter().enumerate() {
        let Some(Consumed { partition, offsets }) = &transaction.consumed else { continue };
        let input = &history.found.committed[*partition];
        let is_missing = |offset: &&i64| input.binary_search_by_key(*offset, |record| record.offset).is_err();
        if let Some(offset) = offsets.iter().find(is_missing) {
            return Err(Violation::Input { transaction: number, partition: *partition, offset: *offset });
        }
    }
    Ok(())
}
