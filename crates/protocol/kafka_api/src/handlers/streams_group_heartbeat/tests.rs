use bytes::Bytes;

use super::{LAYOUT, convert};
use crate::wire::decode;
use crate::wire::messages::StreamsGroupHeartbeatRequest;

/// Member `m` joins group `g`. Subtopology `0` joins the source `s` with the repartition topic `r`.
const JOIN: &[u8] = b"\x02g\x02m\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\
    \x01\0\0\0\0\x02\x020\x02\x02s\x01\x01\x01\x02\x02r\0\0\0\x03\0\0\x02\x02k\x02v\0\0\x02\x02\0\0\x01\x02\0\0\0\0\0\
    \x01\x01\x01\x02p\x01\x02h\xff\xff\0\0\0\0\x01\0";

fn join() -> StreamsGroupHeartbeatRequest {
    decode(LAYOUT, 0, Bytes::from_static(JOIN)).unwrap()
}

#[test]
fn reads_a_join() {
    let heartbeat = convert(join()).heartbeat;
    let topology = heartbeat.topology.unwrap();
    assert_eq!(topology.0["0"].copartitioned, [["r".into(), "s".into()].into()].into());
    assert_eq!(topology.0["0"].repartition_sources["r"].partitions, 3);
    assert_eq!((heartbeat.endpoint.unwrap().port, heartbeat.shutdown), (65_535, true));
}

#[test]
fn refuses_a_topic_index_that_is_out_of_range() {
    for index in [-1, 0, 1] {
        let mut request = join();
        request.topology.as_mut().unwrap().subtopologies[0].copartition_groups[0].source_topics = vec![index];
        assert_eq!(convert(request).refusal.is_some(), index != 0, "index {index}");
    }
}

#[test]
fn a_damaged_request_does_not_panic() {
    for at in 0..JOIN.len() {
        for byte in 0..=u8::MAX {
            let mut body = JOIN.to_vec();
            body[at] = byte;
            let _ = decode::<StreamsGroupHeartbeatRequest>(LAYOUT, 0, body.into()).map(convert);
        }
    }
}
