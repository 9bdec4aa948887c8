use bytes::Bytes;
use daybook_types::{Offset, TimestampMs};

use crate::header::set_crc;
use crate::{
    BatchBuilder, BatchError, Compression, HEADER_BYTES, check_records, decode, filter_batch, latest_record,
    offset_for_timestamp, records_for_apply, records_within, with_max_timestamp,
};

/// Without headers and compression, each record has 7 bytes.
fn empty_records(compression: Compression, count: usize, headers: usize) -> Bytes {
    let mut builder = BatchBuilder::new(compression).base_offset(Offset(10));
    for _ in 0..count {
        builder.push(TimestampMs(5), None, None, &vec![(Bytes::new(), None); headers]);
    }
    builder.build().unwrap()
}

fn with_byte(batch: &Bytes, at: usize, byte: u8) -> Bytes {
    let mut changed = batch.to_vec();
    changed[HEADER_BYTES + at] = byte;
    set_crc(&mut changed);
    changed.into()
}

#[test]
fn empty_records_and_headers_count_with_their_memory_in_every_reader() {
    for compression in Compression::ALL {
        for batch in [empty_records(compression, 1000, 0), empty_records(compression, 1, 2000)] {
            let bytes = decode(&batch).unwrap().expanded_bytes;
            assert!(bytes > 100_000, "{bytes}");
            assert_eq!(check_records(&batch, bytes).unwrap().expanded_bytes, bytes);

            for bytes_max in [100, bytes - 1] {
                let read = records_within(&batch, bytes_max).and_then(Iterator::collect::<Result<Vec<_>, _>>);
                assert_eq!(read, Err(BatchError::TooLarge { bytes_max }), "{compression}");
                assert_eq!(check_records(&batch, bytes_max), Err(BatchError::TooLarge { bytes_max }));
            }
        }
    }
}

#[test]
fn a_batch_is_invalid_as_a_whole_unless_it_is_damaged() {
    let plain = empty_records(Compression::None, 2, 0);
    let not_gzip = with_byte(&empty_records(Compression::Gzip, 2, 0), 0, 0);
    let wrong_length = with_byte(&plain, 7, 2);
    let repeated_offset = with_byte(&plain, 10, 0);

    for batch in [not_gzip, wrong_length, repeated_offset, with_byte(&plain, 10, 4)] {
        let decoded = decode(&batch).unwrap();
        assert_eq!((decoded.records.len(), decoded.count(), decoded.next_offset()), (0, 2, Some(Offset(12))));
        assert!(filter_batch::<BatchError>(&batch, |_| panic!("a filter sees no record of it")).is_err());

        let mut damaged = batch.to_vec();
        damaged[HEADER_BYTES + 1] ^= 1;
        assert!(matches!(decode(&damaged.into()), Err(BatchError::Crc { .. })));
    }
}

#[test]
fn apply_reads_what_it_has_always_read() {
    let repeated_offset = with_byte(&empty_records(Compression::None, 2, 0), 10, 0);
    for batch in [repeated_offset, empty_records(Compression::None, 2, 1_100_000)] {
        assert!(decode(&batch).unwrap().invalid.is_some());
        assert_eq!(records_for_apply(&batch).unwrap().filter(Result::is_ok).count(), 2);
    }
}

#[test]
fn a_lookup_by_time_ends_at_the_first_batch_that_claims_the_time() {
    let claiming = with_max_timestamp(&empty_records(Compression::Gzip, 2, 0), TimestampMs(9));
    let invalid = with_byte(&claiming, 0, 0);
    let start = Ok(Some((Offset(10), TimestampMs(9))));

    assert_eq!(offset_for_timestamp(&claiming, TimestampMs(7), Offset(0)), start);
    assert_eq!(offset_for_timestamp(&invalid, TimestampMs(7), Offset(0)), start);
    assert_eq!(latest_record(&invalid), start);
}

#[test]
fn pieces_have_each_record_once_with_its_batch() {
    let mut whole = decode(&empty_records(Compression::None, 5, 0)).unwrap();
    whole.batches = vec![(Offset(10), None), (Offset(11), None), (Offset(14), None)];
    whole.invalid =
        Some(super::InvalidRecords { offsets: Offset(15)..Offset(17), timestamp: TimestampMs(5), reason: "x".into() });
    let bytes = whole.expanded_bytes;

    let described = whole.into_pieces(2).map(|piece| {
        let bases = Vec::from_iter(piece.batches.iter().map(|(base, _)| base.0));
        (piece.count(), piece.next_offset().unwrap().0, bases, piece.expanded_bytes)
    });
    assert_eq!(Vec::from_iter(described), [(2, 12, vec![10, 11], bytes), (2, 14, vec![11], 0), (3, 17, vec![14], 0)]);
}
