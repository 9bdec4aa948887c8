use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

use super::{Cuts, StepChanges, Steps};
use crate::partition::PartitionCut;

fn id(topic: u8) -> PartitionId {
    PartitionId { topic: TopicId::from_bytes([topic; 16]), index: PartitionIndex(0) }
}

fn cut(end: i64) -> PartitionCut {
    PartitionCut { end: Offset(end), open: Vec::new() }
}

/// Begins at LSN 10 with one partition; then it and a new one change alternately.
fn steps() -> Steps {
    let mut steps = Steps::new(Lsn(10), [(id(1), cut(5))].into_iter()).with_steps_max(3);
    for lsn in 11..16 {
        steps.note(Lsn(lsn), TimestampMs(lsn as i64 * 10), [(id(1 + (lsn % 2) as u8), cut(lsn as i64))].into_iter());
    }
    steps
}

fn cuts(ends: &[(u8, i64)]) -> Option<Cuts> {
    Some(ends.iter().map(|(topic, end)| (id(*topic), cut(*end))).collect())
}

#[test]
fn the_oldest_steps_are_forgotten_and_the_others_stay_exact() {
    let steps = steps();
    assert_eq!(steps.range(), (Lsn(12), Lsn(15)));
    assert_eq!(steps.at(Lsn(11), None), None);
    assert_eq!(steps.at(Lsn(12), None), cuts(&[(1, 12), (2, 11)]));
    assert_eq!(steps.at(Lsn(13), None), cuts(&[(1, 12), (2, 13)]));
    assert_eq!(steps.at(Lsn(15), None), cuts(&[(1, 14), (2, 15)]));
    assert_eq!(steps.at(Lsn(15), Some(&[id(2).topic])), cuts(&[(2, 15)]));
    assert_eq!(steps.at(Lsn(16), None), None);
}

#[test]
fn steps_of_one_topic_are_found_among_others() {
    let steps = steps();
    let topic = [id(2).topic];
    let change = |lsn: u64, topic| StepChanges {
        lsn: Lsn(lsn),
        time: TimestampMs(lsn as i64 * 10),
        partitions: vec![(id(topic), cut(lsn as i64))],
    };
    assert_eq!(steps.changes_after(Lsn(12), &topic, 10), [change(13, 2), change(15, 2)]);
    assert_eq!(steps.changes_after(Lsn(12), &topic, 1), [change(13, 2)]);
    assert_eq!(steps.changes_after(Lsn(12), &[id(2).topic, id(1).topic], 2), [change(13, 2), change(14, 1)]);
    assert_eq!(steps.changes_after(Lsn(15), &topic, 10), []);
}

#[test]
fn a_time_names_the_last_entry_before_any_later_one() {
    let mut steps = steps();
    assert_eq!(steps.time_at(Lsn(12)), TimestampMs(120));
    assert_eq!(steps.time_at(Lsn(14)), TimestampMs(140));
    assert_eq!(steps.lsn_at_time(TimestampMs(119)), None);
    assert_eq!(steps.lsn_at_time(TimestampMs(135)), Some(Lsn(13)));
    assert_eq!(steps.lsn_at_time(TimestampMs(1000)), Some(Lsn(15)));
    // An entry without records counts as seen.
    steps.note(Lsn(20), TimestampMs(0), std::iter::empty());
    assert_eq!(steps.range(), (Lsn(12), Lsn(20)));
    assert_eq!(steps.at(Lsn(19), None), steps.at(Lsn(15), None));
}

#[test]
fn a_partition_that_is_gone_is_in_no_cut() {
    let mut steps = steps();
    steps.forget(id(1));
    assert_eq!(steps.at(Lsn(13), None), cuts(&[(2, 13)]));
    for lsn in 16..20 {
        steps.note(Lsn(lsn), TimestampMs(0), [(id(2), cut(lsn as i64))].into_iter());
    }
    assert_eq!(steps.at(Lsn(19), None), cuts(&[(2, 19)]));
}

#[test]
fn memory_does_not_grow_when_one_partition_after_another_is_busy() {
    const KEPT: usize = 256;
    let mut steps = Steps::new(Lsn(0), std::iter::empty()).with_steps_max(KEPT);
    for lsn in 1..20 * KEPT {
        steps.note(Lsn(lsn as u64), TimestampMs(0), [(id((lsn / KEPT) as u8), cut(lsn as i64))].into_iter());

        let capacity: usize = steps.partitions.values().map(|history| history.after.capacity()).sum();
        assert!(capacity <= 4 * KEPT, "room for {capacity} cuts at LSN {lsn}");
        assert!(steps.steps.capacity() <= KEPT);
    }
}

proptest::proptest! {
    /// Each action is an entry that changes some partitions, a deletion, or an update that arrives at once or later.
    #[test]
    fn a_copy_has_the_cuts_of_its_original(actions in proptest::collection::vec((0..8_u8, 0..16_u8), 1..400)) {
        let mut original = Steps::new(Lsn(1), std::iter::empty()).with_steps_max(20);
        let mut copy = Steps::copy(10);
        copy.follow(original.update_after(None));
        let mut delayed = None;

        for (action, topics) in actions {
            let lsn = original.range().1.next();
            match action {
                0 => delayed = Some(original.update_after(Some(copy.range().1))),
                1 => delayed.take().into_iter().for_each(|update| copy.follow(update)),
                2 => {
                    copy.follow(original.update_after(Some(copy.range().1)));
                    assert_eq!(copy.range().1, original.range().1);
                    for lsn in (copy.range().0.max(original.range().0).0..lsn.0).map(Lsn) {
                        assert_eq!((copy.at(lsn, None), copy.time_at(lsn)), (original.at(lsn, None), original.time_at(lsn)));
                    }
                }
                3 => {
                    original.forget(id(topics % 4));
                    original.note(lsn, TimestampMs::NONE, std::iter::empty());
                }
                _ => {
                    let changes = (0..4).filter(|topic| topics & (1 << topic) != 0).map(|topic| (id(topic), cut(lsn.0 as i64)));
                    original.note(lsn, TimestampMs(lsn.0 as i64 / 3), changes);
                }
            }
        }
    }
}
