use bytes::Bytes;
use daybook_types::{ProducerEpoch, ProducerId, TimestampMs};

use crate::{BatchBuilder, Compression, TopicCompression, check, decode};

fn batch(codec: Compression, count: i64) -> Bytes {
    let mut batch = BatchBuilder::new(codec).transactional(true).producer(ProducerId(7), ProducerEpoch(1), 40);
    for number in 0..count {
        batch.push(TimestampMs(number), None, Some(b"a value that every record repeats"), &[]);
    }
    batch.build().unwrap()
}

#[test]
fn a_conversion_changes_only_the_codec() {
    for sent in Compression::ALL {
        assert_eq!(TopicCompression::default().enforce(batch(sent, 100)).unwrap(), batch(sent, 100));

        for stored in Compression::ALL {
            let topic = TopicCompression { codec: Some(stored), ..TopicCompression::default() };
            assert_eq!(topic.enforce(batch(sent, 100)).unwrap(), batch(stored, 100), "{sent} to {stored}");
        }
    }
}

#[test]
fn our_batches_get_gzip_unless_they_are_small_or_the_topic_names_a_codec() {
    for (codec, count, expected) in [
        (None, 1, Compression::None),
        (None, 100, Compression::Gzip),
        (Some(Compression::None), 100, Compression::None),
        (Some(Compression::Zstd), 1, Compression::Zstd),
    ] {
        let plain = batch(Compression::None, count);
        let stored = TopicCompression { codec, ..TopicCompression::default() }.compress_own(plain.clone()).unwrap();

        assert_eq!(check(&stored).unwrap().compression(), expected);
        assert_eq!(decode(&stored).unwrap().records, decode(&plain).unwrap().records);
    }
}
