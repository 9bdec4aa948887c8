//! The result of a change of members, and how a change is sent to the leader.

use std::time::Duration;

use daybook::SHARD;
use daybook_codec::Writer;
use daybook_command::{MemberInfo, ProposeError};
use daybook_peer::wire::{Change, ChangeAnswer, Changed, Registration, Request, Retry, change, change_answer, request};
use daybook_peer::{Credentials, PeerError};
use daybook_shard::ControlError;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) enum ChangeError {
    /// A retry will not help.
    Refused(String),
    /// The change may or may not have been made. It is safe to repeat.
    Retry(String),
    /// The member that asked is no longer part of the cluster.
    Removed,
}

/// Asks the member at `address`, and then the leader that it names.
pub(crate) async fn send(
    credentials: &Credentials,
    address: &str,
    change: &change::Kind,
) -> Result<Changed, ChangeError> {
    let request = Request { shard: SHARD.0, kind: Some(request::Kind::Change(Change { kind: Some(change.clone()) })) };
    let mut answer = ask(credentials, address, &request).await?;
    if let change_answer::Kind::Retry(Retry { leader_address: Some(leader), .. }) = &answer {
        answer = ask(credentials, leader, &request).await?;
    }
    match answer {
        change_answer::Kind::Changed(changed) => Ok(changed),
        change_answer::Kind::Refused(cause) => Err(ChangeError::Refused(cause)),
        change_answer::Kind::Retry(retry) => Err(ChangeError::Retry(retry.cause)),
    }
}

async fn ask(credentials: &Credentials, address: &str, request: &Request) -> Result<change_answer::Kind, ChangeError> {
    let answer = credentials.ask::<ChangeAnswer>(address, request, ANSWER_TIMEOUT).await;
    answer.and_then(|answer| answer.kind.ok_or(PeerError::Protocol)).map_err(|error| match error {
        PeerError::Removed => ChangeError::Removed,
        error if error.is_retriable() => ChangeError::Retry(format!("{address}: {error}")),
        error => ChangeError::Refused(format!("{address}: {error}")),
    })
}

pub(crate) fn registration(info: &MemberInfo, address: &str) -> Registration {
    let mut out = Writer::default();
    info.write(&mut out);
    Registration { info: out.into_bytes(), address: address.to_owned() }
}

impl std::fmt::Display for ChangeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(cause) | Self::Retry(cause) => f.write_str(cause),
            Self::Removed => f.write_str("this node was removed from the cluster"),
        }
    }
}

impl From<ProposeError> for ChangeError {
    fn from(error: ProposeError) -> Self {
        Self::Retry(error.to_string())
    }
}

/// Consensus also refuses while an earlier change is in progress. Permanent reasons are checked before it is called.
impl From<ControlError> for ChangeError {
    fn from(error: ControlError) -> Self {
        Self::Retry(error.to_string())
    }
}
