//! After a power failure at any moment, the data of the last committed checkpoint is intact.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use daybook_segment::{FileEnds, PartitionStore, Roll};
use daybook_test_harness::disk::{FaultDisk, FaultPoint};
use daybook_types::Offset;
use daybook_world::Disk;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::fixture::{ROLL, add, open, partition, read_all, stamped, stored};

/// What a checkpoint does to one partition.
#[derive(Clone, Debug)]
struct Checkpoint {
    partition: i32,
    batches: usize,
    trims: bool,
}

/// The last step completed before the power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastStep {
    Append,
    Sync,
    Commit,
    Publish,
}

fn checkpoint() -> impl Strategy<Value = Checkpoint> {
    (0..3_i32, 1..25_usize, prop::bool::weighted(0.3)).prop_map(|(partition, batches, trims)| Checkpoint {
        partition,
        batches,
        trims,
    })
}

/// Models the index store: the committed state of each partition.
type Committed = [(FileEnds, Vec<Bytes>); 3];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn committed_data_survives(
        rounds in vec((vec(checkpoint(), 0..6), checkpoint(), 0..4_usize, any::<u64>()), 1..4),
    ) {
        let mut disk = FaultDisk::new();
        let mut committed = Committed::default();
        for (whole, last, reaches, seed) in rounds {
            let store = restored(&disk, &committed)?;
            for checkpoint in &whole {
                run(&store, checkpoint, LastStep::Publish, &mut committed);
            }
            let reaches = [LastStep::Append, LastStep::Sync, LastStep::Commit, LastStep::Publish][reaches];
            run(&store, &last, reaches, &mut committed);
            disk = disk.power_cut(seed);
        }
        restored(&disk, &committed)?;
    }

    /// The disk fails at a random moment, the checkpoint is rolled back and repeated, and then power fails.
    #[test]
    fn a_checkpoint_that_failed_can_be_made_again(
        before in vec(checkpoint(), 0..4),
        failing in checkpoint(),
        point in prop::sample::select(vec![FaultPoint::Write, FaultPoint::Sync, FaultPoint::Name]),
        successes in 0..4_u64,
        seed in any::<u64>(),
    ) {
        let disk = FaultDisk::new();
        let mut committed = Committed::default();
        let store = restored(&disk, &committed)?;
        for checkpoint in &before {
            run(&store, checkpoint, LastStep::Publish, &mut committed);
        }
        disk.fail_after(point, successes, ErrorKind::StorageFull);
        let files = store.get_or_create(partition(failing.partition));
        let batches = batches(&committed, &failing);
        let given: Vec<_> = batches.iter().map(stamped).collect();
        if files.append(&given, ROLL).and_then(|()| files.sync()).is_err() {
            prop_assert_eq!(&read_all(&files, 2_000), &committed[failing.partition as usize].1);
            files.discard_unpublished().unwrap();
            prop_assert_eq!(&files.ends(), &committed[failing.partition as usize].0);
            files.append(&given, ROLL).unwrap();
            files.sync().unwrap();
        }
        let slot = &mut committed[failing.partition as usize];
        slot.0 = files.ends();
        slot.1.extend(batches);
        restored(&disk.power_cut(seed), &committed)?;
    }
}

#[test]
fn a_long_append_is_synced_in_parts() {
    let disk = FaultDisk::new();
    let files = open(&(Arc::new(disk.clone()) as Arc<dyn Disk>)).get_or_create(partition(0));
    add(&files, &[stored(0, 1, 1_000, 0)]);
    let given: Vec<_> = (1..=40).map(|base| stamped(&stored(base, 1, 1_000, base))).collect();

    let before = disk.syncs();
    files.append_syncing(&given, Roll { segment_bytes: 1_000_000, ..ROLL }, Some(4_000)).unwrap();
    assert_eq!(disk.syncs() - before, 10);
}

fn batches(committed: &Committed, checkpoint: &Checkpoint) -> Vec<Bytes> {
    let from = committed[checkpoint.partition as usize].0.next_offset().map_or(0, |offset| offset.0);
    (0..checkpoint.batches as i64).map(|number| stored(from + number, 1, 90, from + number)).collect()
}

fn run(store: &PartitionStore, checkpoint: &Checkpoint, reaches: LastStep, committed: &mut Committed) {
    let files = store.get_or_create(partition(checkpoint.partition));
    let batches = batches(committed, checkpoint);
    let given: Vec<_> = batches.iter().map(stamped).collect();
    files.append(&given, ROLL).unwrap();
    if reaches == LastStep::Append {
        return;
    }
    files.sync().unwrap();
    if reaches == LastStep::Sync {
        return;
    }
    let (ends, records) = &mut committed[checkpoint.partition as usize];
    records.extend(batches);
    let all = files.ends();
    let middle = all.segments[all.segments.len() / 2].base_offset;
    let start = if checkpoint.trims { middle } else { Offset(0) };
    *ends = all.trimmed(start);
    let first = ends.segments[0].base_offset;
    records.retain(|batch| daybook_record::verify(batch).unwrap().base_offset >= first);
    if reaches == LastStep::Publish {
        files.publish();
        files.trim(start).unwrap();
    }
}

/// Recovers, and checks that exactly what was committed is there.
fn restored(disk: &FaultDisk, committed: &Committed) -> Result<PartitionStore, TestCaseError> {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let store = open(&disk);
    for (index, (ends, batches)) in committed.iter().enumerate() {
        if ends.segments.is_empty() {
            continue;
        }
        let files = store.restore(partition(index as i32), ends).unwrap();
        prop_assert_eq!(&read_all(&files, 2_000), batches);
        files.verify(|_| {}).unwrap();
    }
    store.sweep().unwrap();
    Ok(store)
}
