use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use daybook_bucket::Bucket;
use daybook_kv::pages::Entry;
use daybook_types::{Lsn, Term, TimestampMs};
use daybook_upkeep::rewrite::Stop;

use super::{HashCache, PAGES_MAX, Part, PartWriter};
use crate::chunk::{Chunk, Content};
use crate::delete_expired::stored_chunks;
use crate::references::{PointId, RestorePoint};
use crate::tests::{Member, bucket};

const ROWS: u64 = 10_000;
const PATCH_AGE_MS_MAX: u64 = 1000;

/// A table with random keys, and its restore points.
struct History {
    bucket: Bucket,
    leader: Member,
    hashes: HashCache,
    rows: BTreeMap<Bytes, Bytes>,
    now: TimestampMs,
    last: Option<(PointId, RestorePoint)>,
}

fn random(number: u64) -> Bytes {
    Content::of(&number.to_be_bytes()).hash.to_be_bytes().to_vec().into()
}

impl History {
    fn new() -> Self {
        let bucket = bucket();
        let rows = (0..ROWS).map(|row| (random(row), random(ROWS + row))).collect();
        Self {
            leader: Member::new(&bucket, 1),
            bucket,
            hashes: HashCache::default(),
            rows,
            now: TimestampMs(0),
            last: None,
        }
    }

    fn elect(&mut self, node: u32) {
        self.leader = Member::new(&self.bucket, node);
        self.hashes = HashCache::default();
    }

    fn change(&mut self, round: u64, count: u64) {
        for row in round * count..(round + 1) * count {
            self.rows.insert(random(row % ROWS), random(2 * ROWS + row));
        }
    }

    fn parts(&self) -> &[Part] {
        self.last.as_ref().map_or(&[], |(_, point)| &point.views)
    }

    /// Checks that the new restore point has the rows. Returns the number of bytes that it has uploaded.
    fn take_point(&mut self, may_patch: bool) -> u64 {
        let before = stored_chunks(&self.bucket).unwrap();
        let entry =
            |(key, value): (&Bytes, &Bytes)| Entry { section: "t".into(), key: key.clone(), value: value.clone() };
        let entries = Vec::from_iter(self.rows.iter().map(entry));
        let earlier_parts = self.parts().to_vec();

        let mut hashes = self.hashes.successor(&self.leader.path("tier/temporary"));
        let upload = &self.leader.uploader.begin(&[], self.last.as_ref(), &|_| true).unwrap();
        let stop = &Stop::default();
        let bucket = &self.bucket;
        let mut writer = PartWriter {
            upload,
            bucket,
            may_patch,
            now: self.now,
            patch_age_ms_max: PATCH_AGE_MS_MAX,
            earlier_hashes: &self.hashes,
            hashes: &mut hashes,
            stop,
        };
        let views = writer.write(entries.iter().cloned().map(Ok), &earlier_parts).unwrap();
        self.hashes = hashes;
        assert!(Vec::from_iter(views.iter().flat_map(|part| part.read(bucket).unwrap())) == entries);

        let lsn = self.last.as_ref().map_or(Lsn(1), |(id, _)| id.entry.1.next());
        let id = PointId { entry: (Term(1), lsn), time: TimestampMs(0) };
        let point = RestorePoint { views, ..RestorePoint::default() };
        id.write(bucket, &point).unwrap();
        self.last = Some((id, point));
        stored_chunks(bucket).unwrap().difference(&before).map(Chunk::bytes).sum()
    }

    fn has_bytes(&self, text: &[u8]) -> bool {
        let pages = self.parts().iter().flat_map(|part| &part.pages);
        let mut contents = pages.map(|page| daybook_kv::decompressed(&page.download(&self.bucket).unwrap()));
        contents.any(|content| content.windows(text.len()).any(|window| window == text))
    }
}

#[test]
fn restore_points_upload_only_the_changes_also_after_an_election() {
    let mut history = History::new();
    let first = history.take_point(true);
    assert_eq!(history.take_point(true), 0);

    for round in 0..10 {
        if round == 5 {
            history.elect(2);
        }
        history.change(round, ROWS / 100);
        assert!(history.take_point(true) < first / 30);
    }
}

#[test]
fn a_chain_is_limited_in_length_and_size() {
    let mut history = History::new();
    history.take_point(true);

    let mut lengths = HashSet::new();
    for round in 0..80 {
        history.change(round, ROWS / 100);
        history.take_point(true);
        for part in history.parts() {
            assert!(2 * part.bytes() <= 3 * part.pages[0].bytes());
            lengths.insert(part.pages.len());
        }
    }
    assert_eq!(lengths, HashSet::from_iter(1..=PAGES_MAX));
}

#[test]
fn parts_follow_a_table_that_grows_and_shrinks() {
    let mut history = History::new();
    history.take_point(true);
    let count = history.parts().len();

    history.rows.extend((3 * ROWS..7 * ROWS).map(|row| (random(row), random(0))));
    history.take_point(true);
    assert!(history.parts().len() >= 4 * count);

    history.rows.retain(|key, _| key[15] == 0);
    history.take_point(true);
    assert!(history.parts().len() <= 3);

    history.rows.clear();
    history.take_point(true);
    assert!(history.parts().is_empty());
}

#[test]
fn a_point_without_patches_has_no_removed_value() {
    let mut history = History::new();
    let first = history.take_point(true);
    let erased = history.rows.remove(&random(0)).unwrap();
    history.take_point(true);
    assert!(history.has_bytes(&erased));

    assert!(history.take_point(false) < first / 4);
    assert!(!history.has_bytes(&erased));
}

#[test]
fn a_deleted_row_leaves_when_the_first_patch_of_its_part_is_too_old() {
    let mut history = History::new();
    let first = history.take_point(true);
    let deleted = history.rows.pop_first().unwrap().1;
    history.take_point(true);

    // A later patch of the same part does not extend the time.
    history.now = TimestampMs(999);
    history.rows.pop_first();
    history.take_point(true);
    assert!(history.has_bytes(&deleted));

    history.now = TimestampMs(1000);
    assert!(history.take_point(true) < first / 4);
    assert!(!history.has_bytes(&deleted));
}

#[test]
fn a_damaged_page_is_not_continued() {
    let mut history = History::new();
    history.take_point(true);
    history.bucket.put(&history.parts()[0].pages[0].name(), "damaged".into()).unwrap();

    history.elect(2);
    history.change(0, ROWS / 100);
    history.take_point(true);
    assert_eq!(history.parts()[0].pages.len(), 1);
}

#[test]
fn the_pages_of_a_point_that_has_expired_meanwhile_are_not_used() {
    let mut history = History::new();
    let first = history.take_point(true);
    history.bucket.delete(history.last.iter().map(|(id, _)| id.name())).unwrap();

    history.elect(2);
    assert_eq!(history.take_point(true), first);
}
