//! The bytes in which Raft's own state is stored: the *membership*, which lists the voters and learners, and the vote
//! of this member.
//!
//! A membership is the payload of an entry in the WAL, and is also part of each checkpoint. The vote is stored beside
//! the WAL. These are types of openraft, so their encodings are written by hand. They are disk format.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use daybook_types::codec::{DecodeError, Reader, Writer};
use daybook_types::{Lsn, Term};
use openraft::impls::BasicNode;

use crate::config::{LogId, Membership, StoredMembership, Vote, log_id, lsn_of, term_of};

const FORMAT_VERSION: u8 = 1;

pub(crate) fn encode_membership(membership: &Membership) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| write_membership(out, membership))
}

pub(crate) fn decode_membership(bytes: Bytes) -> io::Result<Membership> {
    decode(bytes, read_membership)
}

/// Encodes the Raft metadata of a checkpoint: the last applied log id and the membership at that point.
pub(crate) fn encode_meta(applied: Option<&LogId>, membership: &StoredMembership) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        write_log_id(out, applied);
        write_log_id(out, membership.log_id().as_ref());
        write_membership(out, membership.membership());
    })
}

pub(crate) fn decode_meta(bytes: Bytes) -> io::Result<(Option<LogId>, StoredMembership)> {
    decode(bytes, |from| {
        let applied = read_log_id(from)?;
        let membership_at = read_log_id(from)?;
        Ok((applied, StoredMembership::new(membership_at, read_membership(from)?)))
    })
}

pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    daybook_types::codec::encode(FORMAT_VERSION, |out| {
        out.u64(vote.leader_id().term);
        out.u64(vote.leader_id().voted_for);
        out.bool(vote.is_committed());
    })
}

pub(crate) fn decode_vote(bytes: Bytes) -> io::Result<Vote> {
    decode(bytes, |from| {
        let (term, voted_for) = from.get()?;
        let leader_id = openraft::impls::leader_id_std::LeaderId { term, voted_for };
        Ok(Vote { leader_id, committed: from.u8()? != 0 })
    })
}

fn write_log_id(out: &mut Writer, id: Option<&LogId>) {
    out.put(&id.map(|id| (term_of(id), lsn_of(id))));
}

fn read_log_id(from: &mut Reader) -> Result<Option<LogId>, DecodeError> {
    if from.u8()? == 0 {
        return Ok(None);
    }
    let (term, lsn): (Term, Lsn) = from.get()?;
    Ok(Some(log_id(term, lsn)))
}

fn write_membership(out: &mut Writer, membership: &Membership) {
    let addresses = BTreeMap::from_iter(membership.nodes().map(|(id, node)| (*id, node.addr.clone())));
    out.list(membership.get_joint_config().iter());
    out.put(&addresses);
}

fn read_membership(from: &mut Reader) -> Result<Membership, DecodeError> {
    let configs: Vec<BTreeSet<u64>> = from.get()?;
    let addresses: BTreeMap<u64, String> = from.get()?;
    if configs.is_empty() && addresses.is_empty() {
        return Ok(Membership::default());
    }

    let nodes = BTreeMap::from_iter(addresses.into_iter().map(|(id, addr)| (id, BasicNode { addr })));
    Membership::new(configs, nodes).map_err(|_| DecodeError::Malformed)
}

/// Checks the format version, and ignores bytes that `read` leaves.
fn decode<T>(bytes: Bytes, read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>) -> io::Result<T> {
    let mut from = Reader::new(bytes);
    let decoded = from.format_version(FORMAT_VERSION).and_then(|_| read(&mut from));
    decoded.map_err(|error| match error {
        DecodeError::NewerFormat { found, known } => {
            let text = format!("consensus state has format version {found}, this program supports up to {known}");
            io::Error::new(io::ErrorKind::Unsupported, text)
        }
        _ => io::Error::new(io::ErrorKind::InvalidData, "stored consensus state is malformed"),
    })
}
