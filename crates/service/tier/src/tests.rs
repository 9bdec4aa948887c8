//! The orders of events that tests with real processes cannot arrange, with a bucket in memory.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use daybook_bucket::{Bucket, BucketUrl, Provider};
use daybook_types::{LeaderEpoch, Lsn, Offset, ShardId, Term, TimestampMs};
use daybook_upkeep::rewrite::Stop;
use daybook_wal::Record;
use daybook_world::Disk;
use object_store::memory::InMemory;
use tempfile::TempDir;

use crate::cache::ChunkCache;
use crate::chunk::{Chunk, encode_list};
use crate::delete_expired::{expire, expire_before, garbage, stored_chunks};
use crate::disk::{DamagedChunks, TieredDisk};
use crate::history::{LogPart, Restorable};
use crate::local_files::{OWNERSHIP_FILES, TAKE_OVER_FILE};
use crate::positions;
use crate::references::{Listing, PointId, RestorePoint};
use crate::split::{CHUNK_BYTES_MIN, split_batches, split_growing_end};
use crate::upload::{SplitFile, Uploader};

const LIST: &str = "partitions/file.chunks";

pub(crate) struct Member {
    pub uploader: Uploader,
    dir: TempDir,
}

impl Member {
    pub fn new(bucket: &Bucket, node: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for name in ["tier", "partitions", "pins", "incoming"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        Self { uploader: open(bucket, node, dir.path()), dir }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Does not publish the new chunks.
    fn store(&mut self, content: &[u8]) -> Vec<Chunk> {
        fs::write(self.path("input"), content).unwrap();
        let files = [SplitFile::read(self.path("input"), content.len() as u64, &Stop::default()).unwrap()];
        let chunks = self.uploader.begin(&files, None, &|_| false).unwrap().file(&files[0]).unwrap().unwrap();
        fs::write(self.path(LIST), encode_list(&chunks)).unwrap();
        chunks
    }

    fn publish(&mut self) {
        self.uploader.publish(BTreeSet::new()).unwrap();
    }

    fn release(&mut self, list: &str) {
        fs::remove_file(self.path(list)).unwrap();
        self.publish();
    }
}

fn open(bucket: &Bucket, node: u32, dir: &Path) -> Uploader {
    Uploader::open(bucket.clone(), node, dir, dir.join("incoming")).unwrap()
}

pub(crate) fn bucket() -> Bucket {
    let url = BucketUrl { provider: Provider::S3, bucket: "test".into(), prefix: String::new() };
    Bucket::over(Arc::new(InMemory::new()), url).unwrap()
}

fn unneeded(bucket: &Bucket) -> Vec<Chunk> {
    garbage(bucket, stored_chunks(bucket).unwrap(), &[]).unwrap().into_iter().collect()
}

fn entry(term: u64, lsn: u64) -> (Term, Lsn) {
    (Term(term), Lsn(lsn))
}

#[test]
fn a_chunk_is_kept_at_every_step_from_its_upload_to_its_last_use() {
    let bucket = bucket();
    let [mut first, mut second, mut third] = [1, 2, 3].map(|node| Member::new(&bucket, node));
    let chunks = first.store(b"records");
    assert!(unneeded(&bucket).is_empty(), "it is not published yet");
    first.publish();
    assert_eq!(second.store(b"records"), chunks);
    first.release(LIST);
    assert!(unneeded(&bucket).is_empty(), "it is wanted");
    fs::hard_link(second.path(LIST), second.path("pins/file.chunks")).unwrap();
    second.release(LIST);
    assert!(unneeded(&bucket).is_empty(), "it is pinned");
    fs::write(third.path("incoming/file.chunks"), encode_list(&chunks)).unwrap();
    third.publish();
    second.release("pins/file.chunks");
    assert!(unneeded(&bucket).is_empty(), "it is in a snapshot");
    third.release("incoming/file.chunks");
    assert_eq!(unneeded(&bucket), chunks);
    assert!(garbage(&bucket, HashSet::new(), &[4]).is_err(), "the references of a member are unknown");
}

/// Two leaders must not use one name.
#[test]
fn redpanda_3272_a_late_deletion_by_a_deposed_leader_does_not_affect_a_new_upload() {
    let bucket = bucket();
    let mut members = [1, 2].map(|node| Member::new(&bucket, node));
    let old = members[0].store(b"records");
    members[0].release(LIST);
    assert_eq!(unneeded(&bucket), old);
    let new = members.each_mut().map(|member| member.store(b"records")[0]);
    bucket.delete(old.iter().map(Chunk::name)).unwrap();
    for chunk in new {
        assert_eq!(chunk.download(&bucket).unwrap(), "records");
    }
}

#[test]
fn an_old_image_of_the_disk_writes_only_after_it_takes_over() {
    let other_bucket = bucket();
    let bucket = bucket();
    let mut member = Member::new(&bucket, 1);
    member.store(b"records");
    let image = fs::read(member.path(OWNERSHIP_FILES[0])).unwrap();
    member.publish();
    assert!(open(&other_bucket, 1, member.dir.path()).publish(BTreeSet::new()).is_err());

    // One old file is damage, and two are an old image.
    fs::write(member.path(OWNERSHIP_FILES[0]), &image).unwrap();
    member.uploader = open(&bucket, 1, member.dir.path());
    member.publish();
    OWNERSHIP_FILES.iter().for_each(|name| fs::write(member.path(name), &image).unwrap());
    let mut copy = open(&bucket, 1, member.dir.path());
    assert!(copy.publish(BTreeSet::new()).is_err());
    fs::write(member.path(TAKE_OVER_FILE), "").unwrap();
    copy.publish(BTreeSet::new()).unwrap();
    assert!(member.uploader.publish(BTreeSet::new()).is_err());
}

#[test]
fn expiry_keeps_the_point_and_the_log_that_reach_the_start_of_the_window() {
    let bucket = bucket();
    for lsn in [10, 20, 30] {
        let point = PointId { entry: entry(1, lsn), time: TimestampMs(lsn as i64) };
        point.write(&bucket, &RestorePoint::default()).unwrap();
    }
    for (after, last) in [(10, 18), (18, 22), (21, 27), (29, 35)] {
        LogPart { after: entry(1, after), last: entry(1, last) }.write(&bucket, &[]).unwrap();
    }
    for (since, ranges, count) in [(25, vec![(20, 27), (30, 35)], 3), (i64::MAX, vec![(30, 35)], 1)] {
        expire(&bucket, TimestampMs(since)..=TimestampMs(i64::MAX), &|_| false).unwrap();
        let points = Listing::read(&bucket).unwrap().points;
        let parts = LogPart::list(&bucket).unwrap();
        let found = points.iter().map(|point| Restorable::of(point, &parts)).map(|range| (range.first.0, range.last.0));
        assert_eq!((found.collect::<Vec<_>>(), parts.len()), (ranges, count));
    }
}

#[test]
fn a_point_that_is_damaged_or_has_a_wrong_time_does_not_replace_earlier_ones() {
    let bucket = bucket();
    let point = |lsn, time| PointId { entry: entry(1, lsn), time: TimestampMs(time) };
    let kept = |since| {
        expire(&bucket, TimestampMs(since)..=TimestampMs(100), &|_| false).unwrap();
        Listing::read(&bucket).unwrap().points.iter().map(|point| point.entry.1.0).collect::<Vec<_>>()
    };
    for (lsn, time) in [(1, 5000), (2, 20), (3, 30), (4, 0), (6, 60)] {
        point(lsn, time).write(&bucket, &RestorePoint::default()).unwrap();
    }
    bucket.put(&point(5, 50).name(), "damaged".into()).unwrap();
    assert_eq!([25, 55, 65].map(kept), [vec![2, 3, 4, 5, 6], vec![2, 3, 4, 5, 6], vec![6]]);
}

#[test]
fn foreign_objects_are_not_taken_for_points_entries_or_chunks() {
    let bucket = bucket();
    let chunk = Member::new(&bucket, 1).store(b"records")[0];
    let point = |lsn| PointId { entry: entry(1, lsn), time: TimestampMs(0) }.name();
    let part = LogPart { after: entry(1, 1), last: entry(1, u64::MAX) }.name();
    let moved = point(1).replace('/', "/old/");
    for name in ["references/point-9-9-0", &moved, &point(u64::MAX), "log/9-9-9-1", &part, &chunk.name()] {
        bucket.put(name, "something else".into()).unwrap();
    }
    let listing = Listing::read(&bucket).unwrap();
    assert_eq!((listing.points, listing.unknown.len(), LogPart::list(&bucket).unwrap()), (vec![], 3, vec![]));
    assert!(chunk.download(&bucket).unwrap_err().to_string().contains("more than 7 bytes"));
}

#[test]
fn a_part_of_the_log_continues_only_its_own_history() {
    let bucket = bucket();
    let part = LogPart { after: entry(1, 4), last: entry(2, 6) };
    let records = [5, 6].map(|lsn| Record { term: Term(2), lsn: Lsn(lsn), kind: 1, payload: Bytes::from("entry") });
    part.write(&bucket, &records).unwrap();
    assert_eq!(part.read_after(&bucket, entry(1, 4)).unwrap(), records);
    assert_eq!(part.read_after(&bucket, entry(2, 5)).unwrap(), records[1..]);
    assert!(part.read_after(&bucket, entry(1, 5)).unwrap().is_empty());
}

#[test]
fn segments_that_begin_at_different_offsets_have_mostly_the_same_chunks() {
    let split = |bytes: &[u8]| split_batches(&mut &*bytes, bytes.len() as u64, 500, &Stop::default());
    let batch = |offset: i64| daybook_record::empty_batch(Offset(offset), LeaderEpoch(0)).1;
    let [mut whole, later] = [0, 7].map(|first| (first..3000).flat_map(batch).collect::<Vec<u8>>());
    let ours = split(&whole).unwrap();
    let theirs = split(&later).unwrap();
    assert_eq!(ours.iter().map(|content| content.bytes as usize).sum::<usize>(), whole.len());
    assert!(ours.len() > 50 && theirs.iter().filter(|content| !ours.contains(content)).count() <= 3);
    whole[30] ^= 1;
    assert!(split(&whole).is_err(), "damage is not uploaded");
}

#[test]
fn the_end_of_a_growing_segment_keeps_most_of_its_pieces() {
    let batch = |offset: i64| daybook_record::empty_batch(Offset(offset), LeaderEpoch(0)).1;
    let [earlier, later] = [61_000, 62_000].map(|count| (0..count).flat_map(batch).collect::<Vec<u8>>());
    let earlier_pieces = split_growing_end(&earlier, true).unwrap();
    let pieces = split_growing_end(&later, true).unwrap();

    let sizes = || pieces.iter().map(|piece| piece.bytes as usize);
    assert_eq!(sizes().sum::<usize>(), later.len());
    assert!(sizes().all(|bytes| bytes % batch(0).len() == 0), "a piece ends within a batch");
    let new_bytes: u32 = pieces.iter().filter(|piece| !earlier_pieces.contains(piece)).map(|piece| piece.bytes).sum();
    assert!((new_bytes as usize) < later.len() / 10);
}

#[test]
fn reads_cross_chunks_and_the_cache_stays_within_its_limit() {
    let bucket = bucket();
    let mut member = Member::new(&bucket, 1);
    let content: Vec<u8> = (0..251).collect::<Vec<u8>>().repeat(3 * CHUNK_BYTES_MIN / 250);
    let chunks = member.store(&content);
    let cache = |name: &str| {
        ChunkCache::open(bucket.clone(), member.path(name), 2 * CHUNK_BYTES_MIN as u64, Default::default()).unwrap()
    };
    let disk = TieredDisk::open(member.dir.path(), cache("of-disk"), DamagedChunks::Fail).unwrap();
    let mut read = vec![0; content.len()];
    let count = Disk::open(&disk, Path::new("partitions/file")).unwrap().read_at(&mut read, 5).unwrap();
    assert!(read[..count] == content[5..]);

    let cache = cache("direct");
    for chunk in &chunks[..3] {
        cache.read(*chunk, &mut [0], 0).unwrap();
    }
    bucket.delete(chunks.iter().map(Chunk::name)).unwrap();
    assert_eq!([0, 1, 2].map(|number: usize| cache.read(chunks[number], &mut [0], 0).is_ok()), [false, true, true]);
    assert_eq!(fs::read_dir(member.path("direct")).unwrap().count(), 2);
}

#[test]
fn a_data_shard_keeps_what_the_oldest_restore_point_of_shard_0_needs() {
    let main = bucket();
    let data = bucket();
    let shard = ShardId(3);
    let point = |lsn| PointId { entry: entry(1, lsn), time: TimestampMs(0) };
    for lsn in [10, 20, 30] {
        point(lsn).write(&data, &RestorePoint::default()).unwrap();
        LogPart { after: entry(1, lsn), last: entry(1, lsn + 10) }.write(&data, &[]).unwrap();
        point(lsn).write(&main, &RestorePoint::default()).unwrap();
    }
    positions::write(&main, &point(20), &[(shard, Lsn(25))].into()).unwrap();
    positions::write(&main, &point(30), &[(shard, Lsn(30))].into()).unwrap();

    // The first point is from before the shard was created.
    for oldest in [10, 20, 30] {
        positions::expire(&main).unwrap();
        expire_before(&data, positions::oldest_needed(&main, shard).unwrap(), &|_| false).unwrap();

        let restores = |first, last| positions::is_restorable(&data, Lsn(first)..=Lsn(last)).unwrap();
        assert_eq!([restores(oldest, 40), restores(oldest - 1, 40), restores(oldest, 41)], [true, false, false]);
        main.delete([point(oldest).name()]).unwrap();
    }
    assert_eq!(main.list("positions").unwrap().len(), 1);
}
