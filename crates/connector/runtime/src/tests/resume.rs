//! Where a sink continues when the log and the target disagree.

use daybook_sink_target::{Epoch, Origin, ParkedAppend, SinkPosition, WriteVersion};
use daybook_types::{Lsn, Offset, PartitionIndex, TimestampMs};

use crate::parking::{Parked, Parking};
use crate::progress::Progress;

fn at(step: u64) -> SinkPosition {
    SinkPosition {
        generation: 1,
        version: WriteVersion(step),
        lsn: Lsn(step),
        offsets: vec![step as i64; 2],
        ..Default::default()
    }
}

fn progress() -> Progress {
    Progress { generation: 1, committed: Some(at(5)), sent: Lsn(6), ..Progress::default() }
}

#[test]
fn upserts_continue_only_from_the_last_or_the_announced_commit() {
    let resumed = [4, 5, 6, 7].map(|step| progress().resume_upserts(Some(&at(step)), false));
    assert_eq!(resumed, [None, Some(at(5)), Some(at(6)), None]);
    assert_eq!(progress().resume_upserts(Some(&at(5)), true), None);
}

#[test]
fn appends_continue_where_the_target_or_the_restored_log_ends() {
    assert_eq!(progress().resume_appends(Some(&at(4)), None, Epoch(9)), at(4));
    assert_eq!(progress().resume_appends(Some(&at(8)), None, Epoch(9)).offsets, [5, 5]);

    let mut progress = progress();
    assert_eq!(progress.resume_appends(Some(&at(8)), Some(&[Offset(7), Offset(20)]), Epoch(9)).offsets, [7, 8]);
    progress.committed = Some(SinkPosition { generation: 9, offsets: progress.start.clone(), ..Default::default() });

    // The target still has the position of the lost history.
    assert_eq!(progress.resume_appends(Some(&at(8)), None, Epoch(10)).offsets, [7, 8]);
    assert_eq!(progress.generation, 9);
}

#[test]
fn appends_that_were_parked_only_in_lost_entries_are_parked_or_sent_again() {
    // The restored log has committed up to offset 5 and ends at 100. Returns where it continues, and what it parks.
    let restore = |parked: &[i64]| {
        let mut parking = Parking::default();
        let mut last_id = 0;
        for offset in parked {
            let origin = Origin { partition: PartitionIndex(1), offset: Offset(*offset), ordinal: 0 };
            let row = ParkedAppend { origin, order_key: Some(uuid::Uuid::max()), is_waiting: false };
            parking.park(Parked::lost(row, Lsn(1), TimestampMs(1)), &mut last_id).unwrap();
        }
        let found = SinkPosition::decode(&SinkPosition { parked: parking.appends(), ..at(200) }.encode()).unwrap();

        let mut progress = progress();
        progress.resume_appends(Some(&found), Some(&[Offset(100); 2]), Epoch(9));
        let lost = progress.find_lost_rows(found.parked, &[5, 5]);
        (progress.start, Vec::from_iter(lost.iter().map(|row| row.origin.offset.0)))
    };

    assert_eq!(restore(&[4, 5, 99, 100]), (vec![100, 100], vec![5, 99]));
    assert_eq!(restore(&Vec::from_iter(3..37)), (vec![100, 100], Vec::from_iter(5..37)));
    assert_eq!(restore(&Vec::from_iter(10..50)), (vec![100, 10], Vec::new()));
}
