//! Sends a change of the cluster, such as a join or a removal, to the leader, and decodes it there.
//!
//! The sender need not know the leader. It asks any member, and follows one redirection. The answer says whether the
//! change was made, was refused, or should be tried again.
//!
//! A *registration* is what a member says about itself, when it joins (`Join`) and regularly afterwards (`Update`).
//! `Duplicate` means that another running process has the identity of the sender, because a data directory was copied.

use std::time::Duration;

use daybook_command::MemberInfo;
use daybook_membership::{Change, ChangeError, Refusal, Switchover};
use daybook_types::codec::{Reader, Writer};
use daybook_types::{NodeId, ShardId};

use crate::peer::wire::{self, Changed, Registration, Retry, change, change_answer};
use crate::peer::{Credentials, PeerError};
use crate::requests::ToMember;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const ADDRESS_BYTES_MAX: usize = 300;

/// Asks the member at `address`, and then the leader that it names.
pub(crate) async fn send(
    credentials: &Credentials,
    address: &str,
    shard: ShardId,
    change: &change::Kind,
) -> Result<Changed, ChangeError> {
    let mut answer = ask(credentials, address, shard, change).await?;
    if let change_answer::Kind::Retry(Retry { leader_address: Some(leader), .. }) = &answer {
        answer = ask(credentials, leader, shard, change).await?;
    }
    match answer {
        change_answer::Kind::Changed(changed) => Ok(changed),
        change_answer::Kind::Refused(cause) => Err(ChangeError::Refused(Refusal::Reported(cause))),
        change_answer::Kind::Retry(retry) => Err(ChangeError::Retry(retry.cause)),
    }
}

async fn ask(
    credentials: &Credentials,
    address: &str,
    shard: ShardId,
    change: &change::Kind,
) -> Result<change_answer::Kind, ChangeError> {
    let call = ToMember::change(wire::Change { kind: Some(change.clone()) });
    let answer = credentials.ask(address, shard, call, ANSWER_TIMEOUT).await;
    answer.and_then(|answer| answer.kind.ok_or(PeerError::Protocol)).map_err(|error| match error {
        PeerError::Removed => ChangeError::Removed,
        PeerError::Duplicate => ChangeError::Duplicate,
        error if error.is_retriable() => ChangeError::Retry(format!("{address}: {error}")),
        error => ChangeError::Refused(Refusal::Reported(format!("{address}: {error}"))),
    })
}

pub(crate) fn registration(info: &MemberInfo, address: &str) -> Registration {
    let mut out = Writer::default();
    out.put(info);
    Registration { info: out.into_bytes(), address: address.to_owned(), is_unsynced: false }
}

pub(crate) fn decode(change: change::Kind) -> Result<Change, ChangeError> {
    let info = |registration: &Registration| {
        let info = Reader::new(registration.info.clone()).get::<MemberInfo>().ok();
        info.filter(|_| (1..=ADDRESS_BYTES_MAX).contains(&registration.address.len()))
            .ok_or(ChangeError::Refused(Refusal::Malformed))
    };

    Ok(match change {
        change::Kind::Join(member) => Change::Join { info: info(&member)?, address: member.address },
        change::Kind::Update(member) => Change::Update { info: info(&member)?, address: member.address },
        change::Kind::Remove(node) => Change::Remove(NodeId(node)),
        change::Kind::Lead(node) => Change::Lead(NodeId(node)),
        change::Kind::Upgrade(_) => Change::Upgrade,
        change::Kind::Shards(count) => Change::Shards(count),
        change::Kind::Cancel(job) => Change::Cancel(job),
        change::Kind::Switchover(wire::Switchover { region, accepts_one_voter }) => {
            Change::Switchover(Switchover { region, accepts_one_voter })
        }
    })
}
