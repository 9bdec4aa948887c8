//! Several shards on one disk.

use daybook_command::{PlaceDecisions, StageBatch};
use daybook_test_harness::disk::FaultDisk;
use daybook_types::{DecisionNumber, PartitionId, PartitionIndex, TopicId};

use super::*;

#[test]
fn a_shard_leaves_room_for_the_others_and_still_places() {
    let disk = FaultDisk::new();
    disk.set_capacity(Some(100 * MIB));
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let total = PendingBytes::default();
    let [mut one, mut other] = ["one", "other"].map(|dir| DiskSpace::new(&disk, Path::new(dir), total.new_part()));

    let partition = PartitionId { topic: TopicId::default(), index: PartitionIndex(0) };
    let stage = [StageBatch { partition, transaction: None, batch: Default::default() }.into()];
    let decisions = [PlaceDecisions { from: DecisionNumber(0), decisions: Vec::new() }.into()];

    other.measure(40 * MIB);
    one.measure(40 * MIB);
    assert!(one.refuses(&stage));
    assert!(!one.refuses(&decisions) && one.fits_checkpoint());

    drop(other);
    one.measure(40 * MIB);
    assert!(!one.refuses(&stage));
}

#[test]
fn a_full_follower_uses_its_margin_only_if_the_shard_needs_it() {
    let disk = FaultDisk::new();
    disk.set_capacity(Some(100 * MIB));
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let mut space = DiskSpace::new(&disk, Path::new("one"), PendingBytes::default());
    let admission = Arc::clone(&space.admission);

    let partition = PartitionId { topic: TopicId::default(), index: PartitionIndex(0) };
    let records: Command = StageBatch { partition, transaction: None, batch: vec![0; MIB as usize].into() }.into();
    let other: Command = PlaceDecisions { from: DecisionNumber(0), decisions: Vec::new() }.into();

    admission.is_dispensable.store(true, Ordering::Relaxed);
    space.measure(0);
    assert!(admission.admits(&[&records]));

    space.measure(80 * MIB);
    assert!(!admission.admits(&[&other, &records]));
    assert!(admission.admits(&[&other]));

    // 12 MiB can be used, and each record counts twice.
    admission.is_dispensable.store(false, Ordering::Relaxed);
    assert_eq!((0..20).filter(|_| admission.admits(&[&records])).count(), 6);
    assert!(admission.admits(&[&other]));

    admission.is_dispensable.store(true, Ordering::Relaxed);
    assert!(!admission.admits(&[&other]));
}
