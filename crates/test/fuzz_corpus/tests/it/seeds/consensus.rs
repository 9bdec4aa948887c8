//! Messages of consensus, built from `docs/formats/consensus.md`.

use daybook_command::{AllocateProducerId, Entry};
use daybook_types::TimestampMs;

use super::Seed;

pub fn seeds() -> Vec<Seed> {
    let long = |value: u64| value.to_be_bytes().to_vec();
    let int = |value: usize| (value as u32).to_be_bytes().to_vec();
    let log_id = |lsn| [vec![1], long(2), long(lsn)].concat();
    let commands = Entry { time: TimestampMs(0), commands: vec![AllocateProducerId.into()] }.encode().concat();
    let members = [vec![1], int(1), int(1), long(1), int(1), long(1), int(0)].concat();
    let append = |lsn, kind, payload: &[u8]| {
        let entry = [long(2), long(lsn), vec![kind], int(payload.len()), payload.to_vec()].concat();
        [vec![0], long(1), long(2), log_id(7), log_id(6), int(1), entry].concat()
    };
    let bodies = [
        ("ok-append-commands", append(8, 0, &commands)),
        ("ok-append-members", append(8, 2, &members)),
        ("bad-append-gap", append(9, 1, &[])),
        ("ok-vote", [vec![3, 1], long(3), log_id(7), vec![0]].concat()),
        ("ok-forward", [vec![7], long(5), long(2), int(0), commands].concat()),
        ("ok-voted", [vec![19], long(3), long(2), log_id(7), vec![1]].concat()),
    ];
    let header = [vec![1], long(1), int(3), b"a:1".to_vec(), long(2), long(9)].concat();
    bodies.map(|(name, body)| Seed::new("consensus_message", name, [header.clone(), body].concat())).into()
}
