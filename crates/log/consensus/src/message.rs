//! The messages that the members of a shard exchange, and their encoding (`docs/formats/consensus.md`). They carry
//! Raft's appends and votes, and our additions such as forwarded commands and probes.
//!
//! Decoding checks what openraft and the WAL assume without checking: consecutive LSNs, terms that do not decrease, votes
//! that belong to their sender, and numbers that cannot overflow.
//!
//! A *probe* asks a voter where its log ends, whether it is *fit* to lead, and what time it has. A follower *forwards*
//! the commands of its clients to the leader, and `replicas` is how many members must then have the entry. A vote that
//! `overrides_lease` is considered although the voter has recently heard from a leader.

use bytes::Bytes;
use daybook_command::{Entry, Member, MemberId};
use daybook_types::codec::{DecodeError, Reader, Writer};
use daybook_types::{Lsn, Term};
use daybook_wal::Record;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use crate::clock::Reading;
use crate::config::{LogId, Types, Vote, log_id, lsn_of, term_of};
use crate::log_store::{decode_record, encode_payload};

/// The largest message. Most are below 2 MiB, but an entry is never split.
pub const MESSAGE_BYTES_MAX: usize = daybook_wal::PAYLOAD_BYTES_MAX;
pub(crate) const ADDRESS_BYTES_MAX: usize = 1024;
/// Entries in one append at most.
pub(crate) const APPEND_ENTRIES_MAX: u32 = 256;
/// The largest term or LSN.
pub(crate) const POSITION_MAX: u64 = 1 << 62;
const FORMAT_VERSION: u8 = 1;

#[derive(Debug)]
pub(crate) struct Message {
    pub from: Member,
    pub to: u64,
    /// Chosen by the requester and repeated in the answer.
    pub call: u64,
    pub body: Body,
}

#[derive(Debug)]
pub(crate) enum Body {
    /// `number` counts the appends of one call.
    Append {
        purpose: Purpose,
        number: u64,
        request: AppendEntriesRequest<Types>,
    },
    /// An append with an entry that this program cannot read. It is never sent as such.
    Unreadable {
        cause: String,
    },
    Vote {
        is_pre_vote: bool,
        /// Sent instead of the request's `leadership_transfer_from`.
        overrides_lease: bool,
        request: VoteRequest<Types>,
    },
    Transfer(TransferLeaderRequest<Types>),
    /// The sender no longer leads.
    Resigned,
    Probe,
    Forward(Forward),
    /// Asks the leader which entry a read must wait for.
    ReadIndex,
    Answer(Answer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Replicate = 0,
    Heartbeat = 1,
    /// The leader's log begins after the previous entry. A member that lacks that entry needs a snapshot.
    LogStart = 2,
}

#[derive(Debug)]
pub(crate) struct Forward {
    /// Identifies one run of the sender. Within it, call numbers increase.
    pub session: u64,
    pub term: Term,
    pub replicas: u32,
    pub entry: Entry,
}

#[derive(Debug)]
pub(crate) enum Answer {
    Appended {
        number: u64,
    },
    Conflict {
        number: u64,
    },
    HigherVote(Vote),
    Voted(VoteResponse<Types>),
    Probed(Probed),
    /// The forwarded commands begin at index `first` of the committed entry at `lsn`.
    Committed {
        lsn: Lsn,
        first: u32,
    },
    /// The forwarded commands were not appended, or the read index is not confirmed.
    Refused,
    /// The forwarded commands may have been appended.
    Unknown,
    /// The forwarded commands were not appended, because the leader's disk is full.
    DiskFull,
    /// No entry after this one was committed when the request arrived.
    ReadIndex(Lsn),
}

#[derive(Clone, Debug)]
pub(crate) struct Probed {
    pub last: Option<LogId>,
    pub term: Term,
    pub has_lost_leader: bool,
    pub may_have_lost_writes: bool,
    /// The cause of `may_have_lost_writes` is damage.
    pub is_log_incomplete: bool,
    pub is_fit: bool,
    pub clock: Reading,
    /// According to the sender's log.
    pub voters: Vec<Member>,
}

impl Message {
    /// Encodes the message as parts to send in order. Record batches become separate parts, so they are not copied.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut out = Writer::default();
        out.u8(FORMAT_VERSION);
        out.u64(self.from.id.to_u64());
        out.text(&self.from.address);
        out.u64(self.to);
        out.u64(self.call);
        write_body(&mut out, &self.body);
        out.finish()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        require(bytes.len() <= MESSAGE_BYTES_MAX)?;
        daybook_types::codec::decode(bytes, FORMAT_VERSION, |from| {
            let sender = from.u64()?;
            let address = from.text()?;
            let to = from.u64()?;
            let call = from.u64()?;
            require(sender != to && address.len() <= ADDRESS_BYTES_MAX)?;
            let body = read_body(from, sender)?;
            Ok(Self { from: Member { id: MemberId::from_u64(sender), address: address.into() }, to, call, body })
        })
    }
}

fn write_body(out: &mut Writer, body: &Body) {
    match body {
        Body::Append { purpose, number, request } => {
            out.u8(*purpose as u8);
            out.u64(*number);
            out.u64(request.vote.leader_id.term);
            write_log_id(out, request.prev_log_id);
            write_log_id(out, request.leader_commit);
            out.count(request.entries.len());
            for entry in &request.entries {
                let (kind, parts) = encode_payload(&entry.payload);
                out.u64(term_of(&entry.log_id).0);
                out.u64(lsn_of(&entry.log_id).0);
                out.u8(kind);
                out.sized(|out| parts.into_iter().for_each(|part| out.rest(part)));
            }
        }
        Body::Unreadable { .. } => unreachable!("only decoding produces it"),
        Body::Vote { is_pre_vote, overrides_lease, request } => {
            out.u8(3);
            out.bool(*is_pre_vote);
            out.u64(request.vote.leader_id.term);
            write_log_id(out, request.last_log_id);
            out.bool(*overrides_lease);
        }
        Body::Transfer(request) => {
            out.u8(4);
            out.u64(request.from_leader().leader_id.term);
            out.u64(*request.to_node_id());
            write_log_id(out, request.last_log_id().copied());
        }
        Body::Resigned => out.u8(5),
        Body::Probe => out.u8(6),
        Body::Forward(forward) => {
            out.u8(7);
            out.u64(forward.session);
            out.u64(forward.term.0);
            out.u32(forward.replicas);
            forward.entry.encode().into_iter().for_each(|part| out.rest(part));
        }
        Body::ReadIndex => out.u8(8),
        Body::Answer(answer) => write_answer(out, answer),
    }
}

fn read_body(from: &mut Reader, sender: u64) -> Result<Body, DecodeError> {
    Ok(match from.u8()? {
        0 => read_append(from, sender, Purpose::Replicate)?,
        1 => read_append(from, sender, Purpose::Heartbeat)?,
        2 => read_append(from, sender, Purpose::LogStart)?,
        3 => Body::Vote {
            is_pre_vote: from.bool()?,
            request: VoteRequest::new(Vote::new(read_position(from)?, sender), read_log_id(from)?),
            overrides_lease: from.bool()?,
        },
        4 => {
            let vote = Vote::new_committed(read_position(from)?, sender);
            Body::Transfer(TransferLeaderRequest::new(vote, from.u64()?, read_log_id(from)?))
        }
        5 => Body::Resigned,
        6 => Body::Probe,
        7 => Body::Forward(Forward {
            session: from.u64()?,
            term: Term(read_position(from)?),
            replicas: from.u32()?,
            entry: Entry::decode(from.rest())?,
        }),
        8 => Body::ReadIndex,
        tag => Body::Answer(read_answer(from, tag)?),
    })
}

fn read_append(from: &mut Reader, sender: u64, purpose: Purpose) -> Result<Body, DecodeError> {
    let number = from.u64()?;
    let leader_term = Term(read_position(from)?);
    let prev_log_id = read_log_id(from)?;
    let leader_commit = read_log_id(from)?;
    let count = from.u32()?;
    require(count <= if purpose == Purpose::Replicate { APPEND_ENTRIES_MAX } else { 0 })?;
    require(prev_log_id.iter().chain(&leader_commit).all(|id| term_of(id) <= leader_term))?;
    let (mut least_term, mut next) = prev_log_id.map_or((Term(0), Lsn(0)), |id| (term_of(&id), lsn_of(&id).next()));
    let mut entries = Vec::with_capacity(count as usize);
    for _ in 0..count {
        let record: Record = from.get()?;
        require(record.lsn == next && (least_term..=leader_term).contains(&record.term))?;
        least_term = record.term;
        next = next.next();
        let entry = match decode_record(record) {
            Ok(entry) => entry,
            Err(error) => {
                require(error.kind() == std::io::ErrorKind::Unsupported)?;
                from.rest();
                return Ok(Body::Unreadable { cause: error.to_string() });
            }
        };
        if let EntryPayload::Membership(membership) = &entry.payload {
            require(membership.voter_ids().next().is_some())?;
        }
        entries.push(entry);
    }
    let vote = Vote::new_committed(leader_term.0, sender);
    Ok(Body::Append { purpose, number, request: AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } })
}

fn write_answer(out: &mut Writer, answer: &Answer) {
    match answer {
        Answer::Appended { number } => {
            out.u8(16);
            out.u64(*number);
        }
        Answer::Conflict { number } => {
            out.u8(17);
            out.u64(*number);
        }
        Answer::HigherVote(vote) => {
            out.u8(18);
            write_vote(out, vote);
        }
        Answer::Voted(response) => {
            out.u8(19);
            write_vote(out, &response.vote);
            write_log_id(out, response.last_log_id);
            out.bool(response.vote_granted);
        }
        Answer::Probed(probed) => {
            out.u8(20);
            write_log_id(out, probed.last);
            out.u64(probed.term.0);
            out.bool(probed.has_lost_leader);
            out.bool(probed.may_have_lost_writes);
            out.bool(probed.is_log_incomplete);
            out.bool(probed.is_fit);
            out.i64(probed.clock.time_ms);
            out.bool(probed.clock.is_confirmed);
            out.count(probed.voters.len());
            for voter in &probed.voters {
                out.u64(voter.id.to_u64());
                out.text(&voter.address);
            }
        }
        Answer::Committed { lsn, first } => {
            out.u8(21);
            out.u64(lsn.0);
            out.u32(*first);
        }
        Answer::Refused => out.u8(22),
        Answer::Unknown => out.u8(23),
        Answer::DiskFull => out.u8(24),
        Answer::ReadIndex(lsn) => {
            out.u8(25);
            out.u64(lsn.0);
        }
    }
}

fn read_answer(from: &mut Reader, tag: u8) -> Result<Answer, DecodeError> {
    Ok(match tag {
        16 => Answer::Appended { number: from.u64()? },
        17 => Answer::Conflict { number: from.u64()? },
        18 => Answer::HigherVote(read_vote(from)?),
        19 => Answer::Voted(VoteResponse::new(read_vote(from)?, read_log_id(from)?, from.bool()?)),
        20 => Answer::Probed(Probed {
            last: read_log_id(from)?,
            term: Term(read_position(from)?),
            has_lost_leader: from.bool()?,
            may_have_lost_writes: from.bool()?,
            is_log_incomplete: from.bool()?,
            is_fit: from.bool()?,
            clock: Reading { time_ms: from.i64()?, is_confirmed: from.bool()? },
            voters: from
                .list(|from| Ok(Member { id: MemberId::from_u64(from.u64()?), address: from.text()?.into() }))?,
        }),
        21 => Answer::Committed { lsn: Lsn(read_position(from)?), first: from.u32()? },
        22 => Answer::Refused,
        23 => Answer::Unknown,
        24 => Answer::DiskFull,
        25 => Answer::ReadIndex(Lsn(read_position(from)?)),
        tag => return Err(DecodeError::UnknownTag { tag }),
    })
}

fn write_vote(out: &mut Writer, vote: &Vote) {
    out.u64(vote.leader_id.term);
    out.u64(vote.leader_id.voted_for);
}

/// An answer never establishes a leader. Only the leader's own append does.
fn read_vote(from: &mut Reader) -> Result<Vote, DecodeError> {
    Ok(Vote::new(read_position(from)?, from.u64()?))
}

fn write_log_id(out: &mut Writer, id: Option<LogId>) {
    out.bool(id.is_some());
    if let Some(id) = id {
        out.u64(term_of(&id).0);
        out.u64(lsn_of(&id).0);
    }
}

fn read_log_id(from: &mut Reader) -> Result<Option<LogId>, DecodeError> {
    from.bool()?.then(|| Ok(log_id(Term(read_position(from)?), Lsn(read_position(from)?)))).transpose()
}

fn read_position(from: &mut Reader) -> Result<u64, DecodeError> {
    let position = from.u64()?;
    require(position <= POSITION_MAX).map(|()| position)
}

fn require(holds: bool) -> Result<(), DecodeError> {
    if holds { Ok(()) } else { Err(DecodeError::Malformed) }
}

#[cfg(test)]
mod tests;
