use bytes::Bytes;
use daybook_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use crate::header::set_crc;
use crate::{
    BatchBuilder, BatchMerger, Compression, HEADER_BYTES, Record, TopicCompression, batch_from, decode, verify,
    with_log_append_time,
};

const BYTES_MAX: usize = 10_000;

fn at(offset: i64) -> BatchBuilder {
    let mut batch = BatchBuilder::new(Compression::ALL[offset as usize % 5]).base_offset(Offset(offset));
    let headers = [(Bytes::from("name"), None)];
    batch.push(TimestampMs(offset * 37 % 101), Some(&offset.to_be_bytes()), Some(&[7; 100]), &headers);
    batch
}

fn merged(batches: &[Bytes]) -> Vec<Bytes> {
    let mut merger = BatchMerger::new(TopicCompression::default(), BYTES_MAX);
    let mut merged = Vec::from_iter(batches.iter().flat_map(|batch| merger.push(batch.clone()).unwrap()));
    merged.extend(merger.finish().unwrap());
    merged
}

fn records_of(batches: &[Bytes]) -> Vec<Record> {
    batches.iter().flat_map(|batch| decode(batch).unwrap().records).collect()
}

#[test]
fn merged_batches_have_the_same_records_and_a_limited_size() {
    let small = Vec::from_iter((0..200).map(|number| at(3 * number).build().unwrap()));
    let large = merged(&small);
    assert_eq!(large.len(), 3);
    assert_eq!(records_of(&large), records_of(&small));

    for batch in &large {
        let header = verify(batch).unwrap();
        let records = decode(batch).unwrap().records;
        assert_eq!(header.compression(), Compression::Gzip);
        assert_eq!(header.last_offset(), records.last().unwrap().offset);
        assert_eq!(Some(header.max_timestamp), records.iter().map(|record| record.timestamp).max());
    }
}

#[test]
fn a_batch_stays_if_its_header_matters_or_its_records_are_invalid() {
    let mut invalid = at(1).build().unwrap().to_vec();
    invalid[HEADER_BYTES] ^= 0xff;
    set_crc(&mut invalid);

    for middle in [
        at(1).producer(ProducerId(1), ProducerEpoch(0), 0).build().unwrap(),
        at(1).control(true).build().unwrap(),
        at(1).leader_epoch(LeaderEpoch(2)).build().unwrap(),
        with_log_append_time(&at(1).build().unwrap(), TimestampMs(5)),
        invalid.into(),
    ] {
        let batches = [at(0).build().unwrap(), middle, at(2).build().unwrap()];
        assert_eq!(merged(&batches), batches);
    }

    let distant = [0, 1 << 31].map(|offset| at(offset).build().unwrap());
    assert_eq!(merged(&distant), distant);
}

#[test]
fn a_merged_batch_can_be_divided_again() {
    let small = [10, 12, 14].map(|offset| at(offset).build().unwrap());
    let part = batch_from(&merged(&small)[0], Offset(11)).unwrap();

    let header = verify(&part).unwrap();
    assert_eq!(header.base_offset..header.next_offset(), Offset(11)..Offset(15));
    assert_eq!(records_of(&[part]), records_of(&small[1..]));
}
