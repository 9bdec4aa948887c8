//! A long history stays small, and every cut that it returns has existed.

use daybook_types::{PartitionIndex, ProducerId};

use super::*;

const ENTRIES: u64 = 150_000;

/// Entry `lsn` is proposed at `10 * lsn` and changes one of three partitions.
fn change(lsn: u64) -> (PartitionId, PartitionCut) {
    let id = PartitionId { topic: TopicId::from_bytes([1; 16]), index: PartitionIndex((lsn % 3) as i32) };
    (id, PartitionCut { end: Offset(lsn as i64), open: vec![(ProducerId(7), Offset(lsn as i64 - 1))] })
}

#[test]
fn old_steps_are_coarser_and_restarts_change_nothing() {
    let mut history = History::default();
    let mut restarted = History::default();
    let mut stored = BTreeMap::new();
    for lsn in 1..=ENTRIES {
        for history in [&mut history, &mut restarted] {
            history.note(Lsn(lsn), TimestampMs(10 * lsn as i64), vec![change(lsn)], &|_| true);
        }
        if lsn % 30_000 == 0 {
            stored.extend(std::mem::take(&mut restarted).take_changes());
            for (first, bytes) in stored.iter().filter_map(|(first, bytes)| Some((first, bytes.clone()?))) {
                restarted.restore(*first, bytes, Lsn(lsn)).unwrap();
            }
        }
    }
    assert!(history.blocks == restarted.blocks);
    assert!(history.blocks.len() <= 4 * LEVEL_BLOCKS_MAX);

    let mut inexact = 0;
    for wanted in [1, 2, 1001, 1002, 70_000, 70_001, ENTRIES - 10_000, ENTRIES] {
        let found = restarted.find(Lsn(wanted), TimestampMs(i64::MAX)).unwrap();
        let lsn = found.lsn.0;
        assert!(wanted - lsn <= (ENTRIES - wanted) / 1000, "{lsn} for {wanted}");
        assert_eq!(found.partitions, (1..=lsn).rev().take(3).map(change).collect());
        assert_eq!((found.clock.0, found.is_exact), (10 * lsn as i64, lsn == wanted));
        assert_eq!(restarted.find(Lsn(u64::MAX), TimestampMs(10 * wanted as i64 + 5)).unwrap().lsn, found.lsn);
        inexact += usize::from(!found.is_exact);
    }
    assert!(inexact > 0);
    assert_eq!(restarted.find(Lsn(u64::MAX), TimestampMs(9)), None);

    let cuts_at = |lsn: u64| Cuts::from_iter((lsn - 2..=lsn).map(change));
    let steps_to = |cuts: &Cuts| {
        let steps = restarted.exact_steps(&|_, _| true).unwrap();
        steps.up_to_checkpoint(Lsn(ENTRIES + 5), TimestampMs(10 * ENTRIES as i64), cuts)
    };
    assert!(steps_to(&cuts_at(ENTRIES - 1)).is_none());

    let steps = steps_to(&cuts_at(ENTRIES)).unwrap();
    let (oldest, latest) = steps.range();
    assert!(oldest <= Lsn(ENTRIES - 15_000) && latest == Lsn(ENTRIES + 5));
    assert!((oldest.0..=ENTRIES).all(|lsn| steps.at(Lsn(lsn), None) == Some(cuts_at(lsn))));
}
