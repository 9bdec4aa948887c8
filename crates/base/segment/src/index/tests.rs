use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use daybook_world::{Disk, DiskFile, RealDisk};
use proptest::prelude::*;
use tempfile::TempDir;

use super::{Blocks, ENTRY_BYTES, Entry, Heads, Index, IndexSearchResult};
use crate::file_names::{FileKind, SegmentName};
use crate::open_file_cache::Key;

fn entry(number: u64) -> Entry {
    Entry {
        offset: Offset(number as i64 * 3),
        at: number as u32 * 100,
        max_timestamp_before: TimestampMs(number as i64 / 2),
    }
}

/// Searches the first `entries` of a file.
fn index<'a>(file: &'a dyn DiskFile, entries: u64, heads: &'a Heads, blocks: &'a Blocks) -> Index<'a> {
    let partition = PartitionId { topic: TopicId::from_bytes([0; 16]), index: PartitionIndex(0) };
    let key = Key { partition, segment: SegmentName { base: Offset(0), generation: 0 }, kind: FileKind::Index };
    Index { key, file, bytes: entries * ENTRY_BYTES as u64, heads, blocks }
}

fn file(dir: &TempDir, entries: u64) -> Arc<dyn DiskFile> {
    let file = RealDisk::open(dir.path()).unwrap().create(Path::new("index")).unwrap();
    let bytes: Vec<u8> = (0..entries).flat_map(|number| entry(number).to_bytes()).collect();
    file.write_all_at(&[IoSlice::new(&bytes)], 0).unwrap();
    file
}

proptest! {
    #[test]
    fn an_entry_round_trips(offset: i64, at: u32, timestamp: i64, flipped in 0..ENTRY_BYTES * 8) {
        let entry = Entry { offset: Offset(offset), at, max_timestamp_before: TimestampMs(timestamp) };
        let mut bytes = entry.to_bytes();
        prop_assert_eq!(Entry::from_bytes(&bytes), Some(entry));
        bytes[flipped / 8] ^= 1 << (flipped % 8);
        prop_assert_eq!(Entry::from_bytes(&bytes), None);
    }

    /// Uses sizes around one and two blocks, with repeated searches while the file grows.
    #[test]
    fn the_last_entry_below_is_found(
        entries in prop_oneof![0..5_u64, 165..175_u64, 335..345_u64, 1_000..2_000_u64],
        searches in prop::collection::vec((0.0..=1.0_f64, 0.0..1.1_f64), 1..8),
    ) {
        let dir = TempDir::new().unwrap();
        let file = file(&dir, entries);
        let heads = Heads::default();
        let blocks = Blocks::default();
        for (grown, part) in searches {
            let there = (entries as f64 * grown) as u64;
            let bound = Offset((there as f64 * part * 3.0) as i64);
            let found = index(&*file, there, &heads, &blocks).last_where(|entry| entry.offset < bound).unwrap();
            let expected = (0..there).map(entry).rfind(|entry| entry.offset < bound);
            prop_assert_eq!(found, expected.map_or(IndexSearchResult::Before, IndexSearchResult::Entry));
        }
    }
}

#[test]
fn an_index_shorter_than_noted_is_unreadable() {
    let dir = TempDir::new().unwrap();
    let file = file(&dir, 1_000);
    for entries in [1_001, 4_000] {
        let found = index(&*file, entries, &Heads::default(), &Blocks::default()).last_where(|_| true).unwrap();
        assert_eq!(found, IndexSearchResult::Unreadable);
    }
}
