#![allow(clippy::unwrap_used)]

mod log;

use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Lsn, Offset, TimestampMs};
use proptest::prelude::*;

use crate::{Cut, PartitionCut, PickedRecord, RecordPicker, ShardClient, VisibleError};
use log::{Action, Log};

fn offsets(log: &Log, from: &Cut, to: &Cut) -> Vec<i64> {
    let beginning = PartitionCut::default();
    let from = from.partition(log.partition).unwrap_or(&beginning);
    let to = to.partition(log.partition).unwrap();
    let records = crate::ShardClient::from(log.shard.clone()).visible(log.partition, from, to);
    records.flat_map(|chunk| chunk.unwrap().records).map(|record| record.offset.0).collect()
}

/// Three batches of a few hundred bytes, each with a short record and one of 9 MB.
fn log_of_large_batches() -> Log {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    builder.push(TimestampMs(5), None, Some(b"short"), &[]).push(TimestampMs(5), None, Some(&vec![0; 9_000_000]), &[]);
    let mut log = Log::new();
    let batch = builder.build().unwrap();

    (0..3).for_each(|_| log.append(batch.clone()));
    log
}

#[test]
fn a_chunk_is_limited_by_its_size_after_expansion() {
    let log = log_of_large_batches();
    let to = PartitionCut { end: Offset(6), open: Vec::new() };
    let mut visible = ShardClient::from(log.shard.clone()).visible(log.partition, &PartitionCut::default(), &to);

    let ends: Vec<_> = visible.by_ref().map(|chunk| chunk.unwrap().next_offset().unwrap().0).collect();
    assert_eq!(ends, [2, 4, 6]);
    assert_eq!(visible.take_missed(), crate::MissedOffsets::default());
}

#[test]
fn a_range_of_offsets_has_the_visible_records_in_it() {
    let mut log = Log::new();
    for action in [Action::Plain, Action::Plain, Action::InTransaction(0), Action::Plain, Action::Plain] {
        log.apply(action);
    }
    let cut = log.shard.cut();
    let within = |log: &Log, start, end| {
        let shard = ShardClient::from(log.shard.clone());
        let records =
            shard.visible_in(log.partition, Offset(start)..Offset(end), cut.partition(log.partition).unwrap());
        Vec::from_iter(records.flat_map(|chunk| chunk.unwrap().records).map(|record| record.offset.0))
    };
    assert_eq!(within(&log, 1, 4), [1, 3]);
    assert_eq!(within(&log, -5, 99), [0, 1, 3, 4]);

    log.apply(Action::Trim(2));
    assert_eq!(within(&log, 1, 99), [3, 4]);
}

#[test]
fn picking_counts_whole_decompressed_batches() {
    let log = log_of_large_batches();
    let picked_within = |bytes_max| {
        let mut picker = RecordPicker::new(&log.shard, bytes_max);
        [0, 2, 4].into_iter().filter_map(|offset| picker.pick(log.partition, Offset(offset)).unwrap()).count()
    };
    assert_eq!([1_000_000, 10_000_000, 30_000_000].map(picked_within), [0, 2, 3]);

    let locations = [1, 3].map(|offset| (log.partition, Offset(offset))).to_vec();
    assert!(matches!(ShardClient::from(log.shard.clone()).records(locations).unwrap()[..], [PickedRecord::Found(_)]));
}

#[test]
fn a_transaction_is_visible_whole_from_its_end_on_also_behind_an_open_one() {
    let mut log = Log::new();
    log.apply(Action::InTransaction(0)); // offset 0, stays open
    log.apply(Action::InTransaction(1)); // 1
    log.apply(Action::Plain); // 2
    let before = log.shard.cut();
    assert_eq!(offsets(&log, &Cut::empty(), &before), [2]);
    log.apply(Action::End(1, true)); // marker at 3
    let after = log.shard.cut();
    assert_eq!(offsets(&log, &Cut::empty(), &after), [1, 2]);
    assert_eq!(offsets(&log, &before, &after), [1]);
    log.apply(Action::End(0, false)); // marker at 4
    let aborted = log.shard.cut();
    assert_eq!(offsets(&log, &after, &aborted), [0_i64; 0]);
    assert_eq!(offsets(&log, &Cut::empty(), &aborted), [1, 2]);
}

#[test]
fn cuts_come_one_for_every_change_of_the_topics_asked_for() {
    let mut log = Log::new();
    let begin = log.shard.applied();
    let first = log.apply(Action::Plain);
    log.apply(Action::OtherTopic);
    let second = log.apply(Action::Plain);
    let cuts = log.shard.cuts_after(begin, &[log.partition.topic], 10).unwrap();
    assert_eq!(cuts.iter().map(|cut| cut.lsn).collect::<Vec<_>>(), [first, second]);
    assert_eq!(cuts[0].time, TimestampMs(first.0 as i64 * 10));
    assert_eq!(cuts[0].partitions().count(), 1);
    assert_eq!(log.shard.cuts_after(begin, &[log.partition.topic], 1).unwrap(), cuts[..1]);
    assert_eq!(log.shard.cuts_after(second, &[log.partition.topic], 10).unwrap(), []);
    assert_eq!(log.shard.cut_at(first).unwrap().partition(log.partition), cuts[0].partition(log.partition));
    assert_eq!(log.shard.cut_at(Lsn(second.0 + 1)), None);
    assert_eq!(log.shard.cut_at_time(TimestampMs(second.0 as i64 * 10 - 1)).unwrap().lsn, Lsn(second.0 - 1));
    assert_eq!(log.shard.cut_at_time(TimestampMs(i64::MAX)).unwrap(), log.shard.cut());
}

#[test]
fn trimmed_records_are_skipped_only_when_reading_from_the_start() {
    let mut log = Log::new();
    log.apply(Action::Plain);
    let early = log.shard.cut();
    log.apply(Action::Plain);
    log.apply(Action::Plain);
    log.apply(Action::Trim(2));
    let late = log.shard.cut();
    assert_eq!(offsets(&log, &Cut::empty(), &late), [2]);
    let from = early.partition(log.partition).unwrap();
    let to = late.partition(log.partition).unwrap();
    let error =
        crate::ShardClient::from(log.shard.clone()).visible(log.partition, from, to).next().unwrap().unwrap_err();
    assert!(
        matches!(error, VisibleError::Trimmed { wanted: Offset(1), start: Offset(2), .. }),
        "it was refused otherwise: {error}"
    );
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        3 => Just(Action::Plain),
        1 => Just(Action::OtherTopic),
        4 => (0..3_usize).prop_map(Action::InTransaction),
        2 => (0..3_usize, any::<bool>()).prop_map(|(producer, commits)| Action::End(producer, commits)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// For any two cuts, the records visible at the later one are those visible at the earlier one plus those in
    /// between.
    #[test]
    fn reading_between_two_cuts_returns_their_difference(
        actions in proptest::collection::vec(action(), 1..40), first: prop::sample::Index, second: prop::sample::Index
    ) {
        let mut log = Log::new();
        let mut seen = vec![(log.shard.cut(), Vec::new())];
        for action in actions {
            log.apply(action);
            seen.push((log.shard.cut(), log.visible_offsets()));
        }
        let a = first.index(seen.len());
        let b = second.index(seen.len());
        let (from, before) = &seen[a.min(b)];
        let (to, after) = &seen[a.max(b)];
        let new: Vec<i64> = after.iter().filter(|offset| !before.contains(offset)).copied().collect();
        prop_assert_eq!(offsets(&log, from, to), new);
        prop_assert_eq!(log.shard.cut_at(from.lsn), Some(from.clone()));
        prop_assert_eq!(&Cut::decode(to.encode()).unwrap(), to);
    }
}

#[test]
fn a_transaction_marker_is_not_picked_as_a_record() {
    let mut log = Log::new();
    log.apply(Action::InTransaction(0));
    log.apply(Action::End(0, true));

    let mut picker = RecordPicker::new(&log.shard, 1_000_000);
    assert!(matches!(picker.pick(log.partition, Offset(0)).unwrap(), Some(PickedRecord::Found(_))));
    assert!(matches!(picker.pick(log.partition, Offset(1)).unwrap(), Some(PickedRecord::Removed)));
}
