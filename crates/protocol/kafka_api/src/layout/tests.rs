use bytes::{BufMut, Bytes, BytesMut};
use proptest::prelude::*;

use super::*;
use crate::handlers::layout_of;
use crate::sample_requests;
use crate::supported_apis::TABLE;
use crate::wire::{Request, messages};

fn check_request(api: ApiKey, version: i16, body: &[u8]) -> Result<usize, LayoutError> {
    check(layout_of(api).unwrap(), api, version, body)
}

/// Writes a value of this kind in which every field of the version is present and every list has two items.
fn generate(kind: &Kind, version: i16, flexible: bool, out: &mut Vec<u8>) {
    let mut length = |length: u8, width: usize| {
        if flexible { out.put_u8(length + 1) } else { out.put_uint(length.into(), width) }
    };
    match kind {
        // Not zero, so that a decoder that is out of step does not read these bytes as empty strings or lists.
        Fixed(bytes) => out.put_bytes(0xfe, *bytes),
        Text | TextUpTo(_) | Blob => {
            length(3, if matches!(kind, Blob) { 4 } else { 2 });
            out.put_slice(b"abc");
        }
        List(item) => {
            length(2, 4);
            (0..2).for_each(|_| generate(item, version, flexible, out));
        }
        MaybeStruct(fields) => {
            out.put_u8(1);
            generate(&Struct(fields), version, flexible, out);
        }
        Struct(fields) => {
            let present = fields.iter().filter(|field| (field.first_version..=field.last_version).contains(&version));
            let (with_tag, in_order): (Vec<_>, Vec<_>) = present.partition(|field| field.tag.is_some());
            in_order.iter().for_each(|field| generate(&field.kind, version, flexible, out));
            if flexible {
                out.put_u8(with_tag.len() as u8);
            }
            for field in with_tag {
                let mut value = Vec::new();
                generate(&field.kind, version, flexible, &mut value);
                out.extend([field.tag.unwrap() as u8, value.len() as u8]);
                out.extend(value);
            }
        }
    }
}

#[test]
fn the_message_library_reads_exactly_what_each_layout_describes() {
    fn compare<R: Request>(api: ApiKey, first: i16, last: i16) {
        for version in first..=last {
            let mut body = Vec::new();
            generate(&Struct(layout_of(api).unwrap()), version, api.request_header_version(version) >= 2, &mut body);
            let mut body = Bytes::from(body);
            let error = R::decode(&mut body, version).err();
            assert!(error.is_none() && body.is_empty(), "{api:?} {version}: {error:?}, {} bytes left", body.len());
        }
    }
    macro_rules! compare_rows {
        ($($api:ident($request:ident) $first:literal..=$last:literal => $module:ident, $style:ident, $rule:expr;)*) => {
            $(compare::<messages::$request>(ApiKey::$api, $first, $last);)*
        };
    }
    crate::kafka_apis!(compare_rows);
}

#[test]
fn walks_every_request_to_its_last_byte() {
    for row in TABLE {
        for version in row.first_version..=row.last_version {
            let body = sample_requests::body(row.api, version);
            assert_eq!(check_request(row.api, version, &body), Ok(0), "{} {version}", row.name);
        }
    }
}

#[test]
fn refuses_every_request_cut_short() {
    for row in TABLE {
        for version in [row.first_version, row.last_version] {
            let body = sample_requests::body(row.api, version);
            for end in 0..body.len() {
                let outcome = check_request(row.api, version, &body[..end]);
                assert!(outcome.is_err(), "{} {version} cut at {end} of {}", row.name, body.len());
            }
        }
    }
}

#[test]
fn refuses_a_list_that_only_claims_its_items() {
    // Metadata 0: a list of names, said to have 2^31 - 1.
    let body = [0x7f, 0xff, 0xff, 0xff, 0, 1, b'a'];
    assert_eq!(check_request(ApiKey::Metadata, 0, &body), Err(LayoutError::Items { items_max: ITEMS_MAX }));
    let body = [0, 0, 0, 9, 0, 1, b'a'];
    assert_eq!(check_request(ApiKey::Metadata, 0, &body), Err(LayoutError::Short { field: "name" }));
}

#[test]
fn counts_the_items_of_all_lists_together() {
    // Fetch 4: many topics without a name, each with one partition less than there may be.
    let mut body = BytesMut::new();
    body.put_bytes(0, 17);
    body.put_i32(2);
    for _ in 0..2 {
        let partitions = ITEMS_MAX / 2;
        body.put_i16(0);
        body.put_i32(partitions as i32);
        body.put_bytes(0, partitions * 16);
    }
    assert_eq!(check_request(ApiKey::Fetch, 4, &body), Err(LayoutError::Items { items_max: ITEMS_MAX }));
}

#[test]
fn holds_known_tagged_fields_to_their_size() {
    let body = sample_requests::body(ApiKey::Fetch, 12);
    // The tagged field at the end: cluster id, tag 0, 8 bytes.
    let tagged = b"\x01\x00\x08\x08cluster";
    assert!(body.ends_with(tagged), "{body:?}");
    let mut longer = body[..body.len() - tagged.len()].to_vec();
    longer.extend_from_slice(b"\x01\x00\x09\x08cluster\x00");
    assert_eq!(check_request(ApiKey::Fetch, 12, &longer), Err(LayoutError::TaggedSize { field: "cluster_id" }));
}

#[test]
fn a_struct_is_null_for_the_same_bytes_as_in_the_message_library() {
    fn bytes_left<R: Request>(body: &[u8]) -> usize {
        let mut body = Bytes::copy_from_slice(body);
        R::decode(&mut body, 0).unwrap();
        body.len()
    }
    for marker in 0..=u8::MAX {
        // No topics, a limit, and the marker. The rest is valid both as a cursor and as one tagged field.
        let body = [1, 0, 0, 0, 9, marker, 1, 0, 0, 0, 0, 0, 0];
        let left = bytes_left::<messages::DescribeTopicPartitionsRequest>(&body);
        assert_eq!(check_request(ApiKey::DescribeTopicPartitions, 0, &body), Ok(left), "marker {marker}");
    }
}

#[test]
fn refuses_a_string_above_its_limit() {
    const LAYOUT: Layout = &[always("name", TextUpTo(2))];
    assert_eq!(check(LAYOUT, ApiKey::Metadata, 12, b"\x03xy\0"), Ok(0));
    let error = LayoutError::Long { field: "name", bytes: 3, bytes_max: 2 };
    assert_eq!(check(LAYOUT, ApiKey::Metadata, 12, b"\x04xyz\0"), Err(error));
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_an_error_or_a_request(row in 0..TABLE.len(), version in 0i16..20, body: Vec<u8>) {
        let row = &TABLE[row];
        if let Ok(left) = check_request(row.api, version.clamp(row.first_version, row.last_version), &body) {
            prop_assert!(left <= body.len());
        }
    }

    /// Decoding a request that passed the check allocates nothing for missing items.
    #[test]
    fn a_damaged_request_never_panics(
        row in 0..TABLE.len(),
        newest: bool,
        damage in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let row = &TABLE[row];
        let version = if newest { row.last_version } else { row.first_version };
        let mut request = sample_requests::frame(row.api, version, 1).slice(4..).to_vec();
        for (at, value) in damage {
            let at = at.index(request.len());
            request[at] = value;
        }
        let _ = crate::decode_request(&Bytes::from(request));
    }
}
