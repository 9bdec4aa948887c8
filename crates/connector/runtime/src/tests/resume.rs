//! Where a sink continues when the log and the target disagree.

use daybook_sink_target::{Epoch, SinkPosition, WriteVersion};
use daybook_types::{Lsn, Offset};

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
