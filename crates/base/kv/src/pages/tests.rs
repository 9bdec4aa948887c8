use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::PatchStep;
use super::{
    Entry, HashKey, apply_patch, compress, decode_page, digest, encode, encode_page, encode_patch, take_entries,
};

const KEY: HashKey = HashKey(7);

fn entry(section: u8, key: u64, value: u64) -> Entry {
    let field = |number: u64| Bytes::from(number.to_be_bytes().to_vec());
    Entry { section: vec![section].into(), key: field(key), value: field(value) }
}

/// Few values, so that two lists share entries. They can repeat an entry, and need not be sorted.
fn any_entries() -> impl Strategy<Value = Vec<Entry>> {
    vec((0..2_u8, 0..6_u64, 0..2_u64).prop_map(|(section, key, value)| entry(section, key, value)), 0..30)
}

fn patch(earlier: &[Entry], entries: &[Entry]) -> Bytes {
    encode_patch(entries, &KEY.hashes(entries), &KEY.hashes(earlier))
}

proptest! {
    #[test]
    fn a_page_returns_its_entries(entries in any_entries()) {
        prop_assert_eq!(decode_page(&encode_page(&entries)).unwrap(), entries);
    }

    #[test]
    fn a_patch_makes_its_entries_from_any_earlier_ones(earlier in any_entries(), entries in any_entries()) {
        prop_assert_eq!(digest(&earlier) == digest(&entries), earlier == entries);
        prop_assert_eq!(apply_patch(&patch(&earlier, &entries), earlier).unwrap(), entries);
    }

    #[test]
    fn any_content_with_a_valid_checksum_is_decoded_or_refused(
        entries in any_entries(),
        changes in vec(any::<(usize, u8)>(), 1..4),
    ) {
        let mut content = crate::decompressed(&patch(&entries[entries.len() / 2..], &entries));
        for (at, byte) in changes {
            let at = at % content.len();
            content[at] = byte;
        }

        let page = compress(&content);
        if let Ok(decoded) = apply_patch(&page, entries) {
            prop_assert_eq!(decode_page(&encode_page(&decoded)).unwrap(), decoded);
        }
    }

    #[test]
    fn a_changed_or_shortened_page_is_refused(entries in any_entries(), at: usize, change in 1..=u8::MAX) {
        let mut page = encode_page(&entries).to_vec();
        let at = at % page.len();
        prop_assert!(decode_page(&page[..at]).is_err());
        page[at] ^= change;
        prop_assert!(decode_page(&page).is_err());
    }
}

#[test]
fn the_size_of_a_patch_follows_the_change() {
    let random = |number: u64| xxhash_rust::xxh3::xxh3_64(&number.to_be_bytes());
    let earlier = Vec::from_iter((0..10_000).map(|key| entry(0, key, random(key))));
    let mut entries = earlier.clone();
    for key in (0..10_000).step_by(100) {
        entries[key].value = "new".into();
    }
    entries.drain(5000..6000);

    assert!(patch(&earlier, &entries).len() < encode_page(&entries).len() / 50);
}

#[test]
fn steps_that_need_more_entries_than_exist_are_refused() {
    let one = entry(0, 0, 0);
    for (skipped, kept, added) in [(1, 1, 1), (usize::MAX, 1, 1), (0, 0, 2), (0, 0, 0)] {
        assert!(apply_patch(&encode(&[PatchStep { skipped, kept, added }], &[&one]), vec![one.clone()]).is_err());
    }
}

#[test]
fn entries_are_taken_up_to_a_name_or_a_size() {
    let all = [entry(0, 5, 0), entry(1, 1, 0), entry(1, 2, 0), entry(1, 3, 0)];
    let mut entries = all.iter().cloned().map(Ok::<_, ()>).peekable();

    assert_eq!(take_entries(&mut entries, Some(&all[1].name()), usize::MAX).unwrap(), all[..2]);
    assert_eq!(take_entries(&mut entries, None, 1).unwrap(), all[2..3]);
}
