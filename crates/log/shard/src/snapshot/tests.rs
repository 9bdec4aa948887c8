//! Transfers between directories. The tests of the `daybook` program cover backups of real servers.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use daybook_kv::{Op, Options, Space, Store};
use daybook_record::{BatchBuilder, Compression};
use daybook_segment::{FileEnds, PartitionStore, SegmentEnds};
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use daybook_world::RealDisk;
use tempfile::{TempDir, tempdir};

use crate::snapshot::message::{CHUNK_BYTES, Request};
use crate::snapshot::{OldState, PinId, Pins, SnapshotError, Transferred, pull};

struct Sender {
    pins: Pins,
    kv: Arc<Store>,
    dir: TempDir,
}

impl Sender {
    fn new() -> Self {
        let dir = tempdir().unwrap();
        let kv = Arc::new(Store::open(&dir.path().join("index"), Options::default()).unwrap());
        Self { pins: Pins::new(dir.path(), &kv), kv, dir }
    }

    /// Commits a checkpoint with one segment, and returns the segment's path.
    fn checkpoint(&self, generation: u32, value: &[u8]) -> PathBuf {
        let content = &batch(value)[..];
        let id = PartitionId { topic: TopicId::from_bytes([7; 16]), index: PartitionIndex(0) };
        let segment = SegmentEnds {
            base_offset: Offset(0),
            generation,
            next_offset: Offset(1),
            data_bytes: content.len() as u64,
            index_bytes: 0,
            max_timestamp: TimestampMs(0),
        };
        let ends = FileEnds { segments: vec![segment], compacted_to: Offset(0) };
        let (path, _) = ends.files(id).next().unwrap();
        crate::snapshot::file::create_parent(&self.dir.path().join(&path)).unwrap();
        fs::write(self.dir.path().join(&path), [content, b"not committed"].concat()).unwrap();
        let ends = Op::Put { space: Space::Partitions, key: FileEnds::key(id), value: ends.encode().into() };
        let other = Op::Put { space: Space::Streams, key: "key".into(), value: generation.to_string().into() };
        self.kv.commit(vec![ends, other]).unwrap();
        path
    }

    fn pull(&self, pin: PinId, to: &Path, local: Option<&Path>, requests: usize) -> Result<Transferred, SnapshotError> {
        self.pull_over(pin, to, local.map(|dir| old_state(dir, true, &|| 1 << 40)).as_ref(), requests)
    }

    fn pull_over(
        &self,
        pin: PinId,
        to: &Path,
        old: Option<&OldState<'_>>,
        requests: usize,
    ) -> Result<Transferred, SnapshotError> {
        let mut allowed = 0..requests;
        let mut exchange = |request: Bytes| {
            allowed.next().ok_or("disconnected")?;
            self.pins.answer(request).map_err(|error| error.to_string())
        };
        pull(pin, &mut exchange, to, old, Options::default(), None)
    }
}

fn old_state<'a>(dir: &'a Path, is_open: bool, free_bytes: &'a dyn Fn() -> u64) -> OldState<'a> {
    OldState { dir, is_open, must_shrink: false, check: &|_| Ok(()), free_bytes, on_fit: &|| {} }
}

fn inode(path: &Path) -> u64 {
    path.metadata().unwrap().ino()
}

fn batch(value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(TimestampMs(0), None, Some(value), &[]);
    builder.build().unwrap()
}

#[test]
fn a_damaged_segment_is_refused_and_its_sender_learns_of_it() {
    let mut sender = Sender::new();
    let to = tempdir().unwrap();
    let path = sender.dir.path().join(sender.checkpoint(0, b"100"));
    let disk = Arc::new(RealDisk::open(sender.dir.path()).unwrap());
    let files = Arc::new(PartitionStore::open(disk, Path::new("")).unwrap());
    let (key, ends) = sender.kv.scan(Space::Partitions, &[]).next().unwrap().unwrap();
    files.restore(FileEnds::partition_of(&key).unwrap(), &FileEnds::decode(&ends).unwrap()).unwrap();
    sender.pins = sender.pins.reporting_to(&files);
    fs::write(path, [&batch(b"100")[..61], &batch(b"110")[61..]].concat()).unwrap();

    let pulled = sender.pull(sender.pins.pin(()).unwrap(), to.path(), None, 100);
    assert!(matches!(pulled, Err(SnapshotError::Records { .. })));
    assert_eq!(files.damage().len(), 1);
}

#[test]
fn a_pin_is_not_affected_by_later_checkpoints() {
    let sender = Sender::new();
    let to = tempdir().unwrap();
    let path = sender.checkpoint(0, b"first");
    let hold = Arc::new(());
    let pin = sender.pins.pin(Arc::clone(&hold)).unwrap();
    sender.checkpoint(1, b"second");
    fs::remove_file(sender.dir.path().join(&path)).unwrap();
    for (file, range) in [(1, 0..1), (0, 0..batch(b"first").len() as u64 + 1), (0, 3..3), (u64::MAX, 0..u64::MAX)] {
        let answer = sender.pins.answer(Request::Read { file, range }.encode(pin));
        assert!(matches!(answer, Err(SnapshotError::Decode(_))));
    }

    sender.pull(pin, to.path(), None, 100).unwrap();
    assert_eq!(fs::read(to.path().join(path)).unwrap(), batch(b"first"));
    let copy = Store::open(&to.path().join("index"), Options::default()).unwrap();
    assert_eq!(copy.get(Space::Streams, b"key").unwrap().unwrap(), "0");
    assert_eq!(Arc::strong_count(&hold), 1);
    assert_eq!(fs::read_dir(sender.dir.path().join("pins")).unwrap().count(), 0);
}

#[test]
fn an_interrupted_pull_resumes() {
    let sender = Sender::new();
    let to = tempdir().unwrap();
    let content: Vec<u8> = (0..3 * CHUNK_BYTES).map(|at| (at % 251) as u8).collect();
    let path = sender.checkpoint(0, &content);
    // Three requests for the index store, and two chunks.
    sender.pull(sender.pins.pin(()).unwrap(), to.path(), None, 5).unwrap_err();
    let transferred = sender.pull(sender.pins.pin(()).unwrap(), to.path(), None, 100).unwrap();
    assert_eq!(transferred.bytes_reused, 2 * CHUNK_BYTES);
    assert!(fs::read(to.path().join(path)).unwrap() == batch(&content));
}

#[test]
fn a_local_file_is_used_only_if_its_content_matches() {
    let sender = Sender::new();
    let local = Sender::new();
    let path = sender.checkpoint(0, b"content");
    for (content, reused) in [(b"content", batch(b"content").len() as u64), (b"differs", 0)] {
        local.checkpoint(0, content);
        let to = tempdir().unwrap();
        let transferred = sender.pull(sender.pins.pin(()).unwrap(), to.path(), Some(local.dir.path()), 100).unwrap();
        assert_eq!(transferred.bytes_reused, reused);
        assert!(fs::read(to.path().join(&path)).unwrap().starts_with(&batch(b"content")));
        assert_eq!(inode(&to.path().join(&path)) == inode(&local.dir.path().join(&path)), reused > 0);
    }
}

#[test]
fn a_shorter_file_is_extended_only_while_its_shard_is_closed() {
    let sender = Sender::new();
    let local = Sender::new();
    let content = vec![7; 3 * CHUNK_BYTES as usize];
    let path = sender.checkpoint(0, &content);
    let old_file = local.dir.path().join(local.checkpoint(0, b""));
    fs::write(&old_file, &batch(&content)[..2 * CHUNK_BYTES as usize]).unwrap();

    let attempt = |is_open, free_mib: u64| {
        let to = tempdir().unwrap();
        let free_bytes = || free_mib << 20;
        let old = old_state(local.dir.path(), is_open, &free_bytes);
        sender.pull_over(sender.pins.pin(()).unwrap(), to.path(), Some(&old), 100)?;
        assert!(fs::read(to.path().join(&path)).unwrap() == batch(&content));
        Ok::<_, SnapshotError>(inode(&to.path().join(&path)) == inode(&old_file))
    };

    assert!(matches!(attempt(true, 100), Ok(false)));
    assert!(matches!(attempt(true, 34), Err(SnapshotError::OldStateInUse)));
    assert!(matches!(attempt(false, 10), Err(SnapshotError::NoRoom { .. })));
    assert_eq!(old_file.metadata().unwrap().len(), 2 * CHUNK_BYTES);
    assert!(matches!(attempt(false, 34), Ok(true)));
}

#[test]
fn obsolete_files_are_deleted_only_for_a_usable_snapshot_that_needs_their_space() {
    let sender = Sender::new();
    let local = Sender::new();
    let to = tempdir().unwrap();
    sender.checkpoint(1, &vec![1; 2 * CHUNK_BYTES as usize]);
    let old_file = local.dir.path().join(local.checkpoint(0, &vec![0; 8 * CHUNK_BYTES as usize]));
    let attempt = |old: OldState<'_>| sender.pull_over(sender.pins.pin(()).unwrap(), to.path(), Some(&old), 100);
    let free_bytes = || if old_file.exists() { 6_u64 << 20 } else { 14 << 20 };
    let old = |is_open| old_state(local.dir.path(), is_open, &free_bytes);

    assert!(matches!(attempt(old(true)), Err(SnapshotError::OldStateInUse)));
    attempt(OldState { check: &|_| Err("too old".to_owned()), ..old(false) }).unwrap_err();
    attempt(OldState { free_bytes: &|| 1 << 30, ..old(false) }).unwrap();
    assert!(old_file.exists());

    attempt(old(false)).unwrap();
    assert!(!old_file.exists() && local.dir.path().join("index").exists());
}
