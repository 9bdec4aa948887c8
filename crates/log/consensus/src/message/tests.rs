//! Messages survive encoding, and damaged ones are refused without a panic.

use daybook_command::AllocateProducerId;
use daybook_types::TimestampMs;
use proptest::prelude::*;

use super::*;
use crate::config::{Commands, Membership, RaftEntry};

fn entry() -> Entry {
    Entry { time: TimestampMs(5), commands: vec![AllocateProducerId.into()] }
}

fn message(body: Body) -> Message {
    Message { from: Member { id: MemberId::from_u64(1), address: "host:1".into() }, to: 2, call: 3, body }
}

fn append(term: u64, ids: [(u64, u64); 4]) -> Body {
    let [prev, ids @ ..] = ids.map(|(term, lsn)| log_id(Term(term), Lsn(lsn)));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Membership(Membership::new_with_defaults(vec![[1].into()], [2])),
        EntryPayload::Normal(Commands::new(entry())),
    ];
    let entries = ids.into_iter().zip(payloads).map(|(log_id, payload)| RaftEntry { log_id, payload }).collect();
    let request = AppendEntriesRequest {
        vote: Vote::new_committed(term, 1),
        prev_log_id: Some(prev),
        entries,
        leader_commit: None,
    };
    Body::Append { purpose: Purpose::Replicate, number: 9, request }
}

fn every_kind(term: u64, lsn: u64, flag: bool) -> impl Iterator<Item = Message> {
    let vote = Vote::new(term, 1);
    let last = flag.then(|| log_id(Term(term), Lsn(lsn)));
    let requests = [
        append(term, [0, 1, 2, 3].map(|step| (term, lsn + step))),
        Body::Vote { is_pre_vote: flag, overrides_lease: !flag, request: VoteRequest::new(vote, last) },
        Body::Transfer(TransferLeaderRequest::new(Vote::new_committed(term, 1), 2, last)),
        Body::Resigned,
        Body::Probe,
        Body::ReadIndex,
        Body::Forward(Forward { session: lsn, term: Term(term), replicas: 3, entry: entry() }),
    ];
    let answers = [
        Answer::Appended { number: lsn },
        Answer::Conflict { number: lsn },
        Answer::HigherVote(vote),
        Answer::Voted(VoteResponse::new(vote, last, flag)),
        Answer::Probed(Probed {
            last,
            term: Term(term),
            has_lost_leader: flag,
            may_have_lost_writes: !flag,
            is_log_incomplete: flag,
            is_fit: !flag,
            clock: Reading { time_ms: lsn as i64, is_confirmed: flag },
            voters: vec![message(Body::Probe).from],
        }),
        Answer::Committed { lsn: Lsn(lsn), first: 4 },
        Answer::Refused,
        Answer::Unknown,
        Answer::ReadIndex(Lsn(lsn)),
    ];
    requests.into_iter().chain(answers.map(Body::Answer)).map(message)
}

proptest! {
    #[test]
    fn messages_round_trip(term in 0..POSITION_MAX, lsn in 0..POSITION_MAX, flag: bool) {
        for message in every_kind(term, lsn, flag) {
            let decoded = Message::decode(message.encode().concat().into()).unwrap();
            prop_assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
        }
    }
}

#[test]
fn truncated_messages_are_refused_and_no_changed_byte_causes_a_panic() {
    for message in every_kind(2, 7, true) {
        let bytes = message.encode().concat();
        for at in 0..bytes.len() {
            assert!(Message::decode(bytes[..at].to_vec().into()).is_err());
            for value in (0..32).chain([127, 128, 255]) {
                let mut changed = bytes.clone();
                changed[at] = value;
                let _ = Message::decode(changed.into());
            }
        }
    }
}

#[test]
fn appends_that_would_damage_the_log_are_refused() {
    let gap = [(1, 1), (1, 3), (1, 4), (1, 5)];
    let falling_term = [(2, 1), (2, 2), (1, 3), (2, 4)];
    let future_term = [(2, 1), (2, 2), (2, 3), (3, 4)];
    let overflow = [(2, u64::MAX), (2, 0), (2, 1), (2, 2)];
    for ids in [gap, falling_term, future_term, overflow] {
        assert!(Message::decode(message(append(2, ids)).encode().concat().into()).is_err(), "{ids:?}");
    }
}
