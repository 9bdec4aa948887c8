use super::decode;
use crate::wire::reader::Reader;

/// Member `m` joins group `g`. Subtopology `0` joins the source `s` with the repartition topic `r`.
const JOIN: &[u8] = b"\x02g\x02m\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\
    \x01\0\0\0\0\x02\x020\x02\x02s\x01\x01\x01\x02\x02r\0\0\0\x03\0\0\x02\x02k\x02v\0\0\x02\x02\0\0\x01\x02\0\0\0\0\0\
    \x01\x01\x01\x02p\x01\x02h\xff\xff\0\0\0\0\x01\0";

#[test]
fn reads_a_join() {
    let heartbeat = Reader::new(JOIN).fields(decode).unwrap().heartbeat;
    let topology = heartbeat.topology.unwrap();
    assert_eq!(topology.0["0"].copartitioned, [["r".into(), "s".into()].into()].into());
    assert_eq!(topology.0["0"].repartition_sources["r"].partitions, 3);
    assert_eq!((heartbeat.endpoint.unwrap().port, heartbeat.shutdown), (65_535, true));
}

#[test]
fn a_short_request_is_an_error_and_a_damaged_one_does_not_panic() {
    for at in 0..JOIN.len() {
        assert!(Reader::new(&JOIN[..at]).fields(decode).is_err(), "cut at {at}");
        for byte in 0..=u8::MAX {
            let _ = Reader::new(&[&JOIN[..at], &[byte], &JOIN[at + 1..]].concat()).fields(decode);
        }
    }
}
