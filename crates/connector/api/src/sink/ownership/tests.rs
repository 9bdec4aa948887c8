use daybook_types::{Lsn, TimestampMs};
use futures::FutureExt;

use super::*;
use crate::sink::record_schema;

/// The sink `s` of a cluster that was restored at each of `restores`. It has the option `overwrite`.
fn sink(first: u64, restores: &[i64], take_over: u64) -> TargetSpec {
    let mut timelines = Timelines { first: TimelineId(first), branches: Vec::new() };
    for time in restores {
        timelines.branch(time.unsigned_abs() * 1000 + first, Lsn(1), TimestampMs(*time));
    }

    TargetSpec {
        id: uuid::Uuid::nil(),
        name: "s".to_owned(),
        is_new: false,
        mode: SinkMode::Upsert,
        schema: record_schema(),
        key: Vec::new(),
        is_multiset: false,
        table: crate::sink::TableDescription::default(),
        json_shapes: Default::default(),
        is_records: false,
        options: [("overwrite", "true")].into_iter().collect(),
        files_directory: None,
        claimed_elsewhere: None,
        may_use_aws_role: false,
        active_sinks: Vec::new(),
        cluster: SinkCluster::new(&timelines, take_over),
        scratch_directory: std::path::PathBuf::new(),
    }
}

fn check(spec: &TargetSpec, owner: &str) -> Result<(), String> {
    let checked = check_owner(spec, "the table", Some(owner), async { Ok(true) });
    checked.now_or_never().unwrap().map_err(|error| error.to_string())
}

#[test]
fn the_latest_restore_continues_and_other_clusters_must_ask() {
    let [original, restored, restored_again] = [&[][..], &[50], &[60]].map(|restores| sink(1, restores, 0));
    assert_eq!(original.owner(), "s (timeline 0000000000000001 of 0000000000000001, rank 0)");
    assert_eq!(check(&restored, &original.owner()), Ok(()));
    assert_eq!(check(&restored_again, &restored.owner()), Ok(()));

    assert!(check(&original, &restored.owner()).unwrap_err().contains("take_over = '51'"));
    assert_eq!(check(&sink(1, &[], 51), &restored.owner()), Ok(()));

    assert!(check(&sink(2, &[70], 0), &original.owner()).unwrap_err().contains("of another cluster"));
    assert_eq!(check(&sink(2, &[], 1), &original.owner()), Ok(()));
}

#[test]
fn two_timelines_never_take_a_target_from_each_other() {
    let mut sinks = Vec::new();
    for restores in [&[][..], &[50], &[60], &[50, 40]] {
        for take_over in [0, 1, 51, 100] {
            sinks.extend([1, 2].map(|first| sink(first, restores, take_over)));
        }
    }

    for one in &sinks {
        for other in &sinks {
            let take_turns = check(one, &other.owner()).is_ok() && check(other, &one.owner()).is_ok();
            assert_eq!(take_turns, one.cluster.timeline.id == other.cluster.timeline.id, "{one:?} {other:?}");
        }
    }
}

#[test]
fn only_a_sink_with_upserts_owns_all_rows() {
    let mut spec = sink(1, &[], 9);
    spec.options.0.clear();
    assert_eq!(check(&spec, &spec.owner()), Ok(()));

    let appending = TargetSpec { mode: SinkMode::Append, ..spec.clone() };
    assert!(check(&spec, &appending.owner()).unwrap_err().contains("would delete"));
}

#[test]
fn a_new_sink_does_not_own_the_rows_of_a_dropped_one_with_its_name() {
    let dropped = sink(1, &[], 0);
    let mut new = TargetSpec { is_new: true, ..dropped.clone() };
    assert_eq!(check(&new, &dropped.owner()), Ok(()));

    new.options.0.clear();
    assert!(check(&new, &dropped.owner()).unwrap_err().contains("would delete"));
    assert_eq!(check(&TargetSpec { mode: SinkMode::Append, ..new.clone() }, &dropped.owner()), Ok(()));

    let moved = TargetSpec { cluster: sink(2, &[], 1).cluster, ..new };
    assert_eq!(check(&moved, &dropped.owner()), Ok(()));
}
