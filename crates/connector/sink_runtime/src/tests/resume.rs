//! Tests where a sink continues after a fault or a restore, when the progress in the log and the position in the target
//! disagree.

use std::time::{Duration, Instant};

use daybook_connector_api::sink::{Epoch, Origin, ParkedAppend, SinkPosition, WriteVersion};
use daybook_types::{Lsn, Offset, PartitionIndex, TimestampMs};

use crate::parking::{Parked, Parking};
use crate::progress::DeliveryProgress;
use crate::table_progress::{LoadState, TableProgress};

fn at(step: u64) -> SinkPosition {
    SinkPosition {
        generation: 1,
        version: WriteVersion(step),
        lsn: Lsn(step),
        offsets: vec![step as i64; 2],
        ..Default::default()
    }
}

fn progress() -> DeliveryProgress {
    DeliveryProgress { generation: 1, committed: Some(at(5)), sent: Lsn(6), ..DeliveryProgress::default() }
}

#[test]
fn upserts_continue_only_from_the_last_or_the_announced_commit() {
    let resume = |step| {
        let mut table = TableProgress {
            basis: None,
            version: WriteVersion(5),
            lsn: Lsn(5),
            load: LoadState::Complete,
            is_behind: false,
        };
        (!progress().is_behind(&at(step)) && table.continue_at(&at(step))).then_some(table.lsn.0)
    };
    assert_eq!([4, 5, 6, 7].map(resume), [None, Some(5), Some(6), None]);
}

#[test]
fn a_part_of_a_load_is_not_taken_for_its_end() {
    let running = LoadState::Running { version: WriteVersion(5), cursor: None };
    for (is_loading, expected) in [(true, running.clone()), (false, LoadState::Complete)] {
        let mut table = TableProgress {
            basis: None,
            version: WriteVersion(0),
            lsn: Lsn(0),
            load: running.clone(),
            is_behind: false,
        };
        assert!(table.continue_at(&SinkPosition { is_loading, ..at(6) }));
        assert_eq!(table.load, expected);
    }
}

#[test]
fn the_pauses_between_the_retries_of_a_parked_row_double() {
    let origin = Origin { partition: PartitionIndex(0), offset: Offset(0), ordinal: 0 };
    let row = Parked::lost(ParkedAppend { origin, order_key: None, is_waiting: false }, Lsn(1), TimestampMs(1));
    let mut parking = Parking::default();
    parking.park(row.clone(), &mut 0).unwrap();
    parking.take_changes();

    let start = Instant::now();
    let mut retried = Vec::new();
    for second in 0..800 {
        parking.end_pauses(start + Duration::from_secs(second));
        if !parking.due().is_empty() {
            retried.push(second);
            parking.park(row.clone(), &mut 1).unwrap();
        }
    }
    assert_eq!(retried, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 768]);
    assert!(!parking.has_changes());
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
