use daybook_command::{AdvanceWatermark, WatermarkId};
use daybook_types::{Lsn, Offset, PartitionIndex, ProducerId, TopicId};

use super::{RECENT, Watermarks};
use crate::partition::PartitionCut;

fn id() -> WatermarkId {
    WatermarkId { created: Lsn(1), topic: TopicId::default(), clause: 0 }
}

/// The LSN, the time and the end of the only partition all have the value `at`.
fn advance(all: &mut Watermarks, at: i64, open: &[(ProducerId, Offset)], timely_from: u64, start: i64) -> bool {
    let lsn = Lsn(at as u64);
    let command = AdvanceWatermark { table: String::new(), id: id(), time_us: at, timely: Lsn(timely_from)..lsn };
    all.advance(&command, lsn, vec![PartitionCut { end: Offset(at), open: open.to_vec() }], &[Offset(start)])
}

fn limit(all: &Watermarks, offset: i64, producer: Option<i64>) -> Option<i64> {
    all.late_before_us(id(), PartitionIndex(0), Offset(offset), producer.map(ProducerId))
}

#[test]
fn a_record_is_judged_when_it_becomes_visible() {
    let mut all = Watermarks::default();
    let open = [(ProducerId(7), Offset(5))];
    for (at, open) in [(10, &open[..]), (20, &open), (30, &[])] {
        assert!(advance(&mut all, at, open, 0, 0));
    }
    assert!(!advance(&mut all, 25, &[], 0, 0));

    assert_eq!([9, 10, 29, 30].map(|offset| limit(&all, offset, None)), [None, Some(10), Some(20), Some(30)]);
    assert_eq!([4, 5, 15].map(|offset| limit(&all, offset, Some(7))), [None, Some(20), Some(20)]);
    assert_eq!(limit(&all, 6, Some(8)), None);
    assert_eq!(all.late_before_us(id(), PartitionIndex(1), Offset(0), None), Some(30));
    assert_eq!([9, 29].map(|lsn| all.at(id(), Lsn(lsn))), [(None, true), (Some(20), true)]);
}

#[test]
fn an_old_watermark_is_kept_only_while_it_makes_a_record_late() {
    let mut all = Watermarks::default();
    // The record at LSN 55 is late.
    for at in (10..50_000).step_by(10) {
        advance(&mut all, at, &[], if at > 55 { 56 } else { 0 }, 0);
    }
    assert_eq!(all.tables[&id()].len(), RECENT + 2);
    assert_eq!(limit(&all, 55, None), Some(50));
    assert_eq!(all.at(id(), Lsn(500)), (Some(50), false));

    advance(&mut all, 50_000, &[], 56, 55);
    assert_eq!(limit(&all, 55, None), Some(50));

    advance(&mut all, 50_010, &[], 56, 20_000);
    assert_eq!(all.tables[&id()].len(), RECENT);
}
