//! Lets a long statement commit while short transactions keep changing the same table.
//!
//! `UPDATE users SET email = mail` takes seconds. If the application changes one user meanwhile, the statement has a
//! conflict, and each further attempt has another. So it reserves the topic before it tries again. The state machine of
//! the log then refuses the commits of other SQL transactions there, and these wait until the reservation has ended.
//!
//! A reservation only decides who commits first. If it expires too early, the usual checks still find each conflict.
//!
//! One command, `ReserveTopics`, takes a reservation and renews it. With a duration of 0, it ends the reservation of
//! its `owner`, which is a random number. It is refused while another owner has one of the topics.

use std::time::Duration;

use daybook_command::{CommitWrites, ProposeError, ReserveTopics};
use daybook_handle::ShardClient;
use daybook_types::{Lsn, TopicId};
use daybook_world::Backoff;
use tokio::sync::oneshot;

/// If the server that runs the statement fails, other writers wait for this long.
const DURATION_MS: u16 = 5000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Each attempt of a waiting session is a small entry in the log.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Other SQL transactions cannot change or lock rows of the topics until this value is dropped.
#[derive(Debug)]
pub struct Reservation {
    owner: u64,
    _ends_renewal: oneshot::Sender<()>,
}

impl Reservation {
    /// Waits until no other statement has reserved one of `topics`. Returns the entry that has reserved them.
    pub async fn take(shard: &ShardClient, topics: Vec<TopicId>) -> Result<(Self, Lsn), ProposeError> {
        let request = ReserveTopics { owner: new_owner(), topics, duration_ms: DURATION_MS };
        let lsn = propose_until_accepted(shard, &request).await?;

        let (sender, ended) = oneshot::channel();
        let reservation = Self { owner: request.owner, _ends_renewal: sender };
        tokio::spawn(renew(shard.clone(), request, ended));
        Ok((reservation, lsn))
    }

    /// Identifies the commit of the owner.
    pub(crate) fn for_commit(&self) -> ReserveTopics {
        ReserveTopics { owner: self.owner, topics: Vec::new(), duration_ms: 0 }
    }
}

/// Waits until `topic` is not reserved. Returns an entry after the end of the reservation.
pub(crate) async fn wait_until_free(shard: &ShardClient, topic: TopicId) -> Result<Lsn, ProposeError> {
    propose_until_accepted(shard, &ReserveTopics { owner: new_owner(), topics: vec![topic], duration_ms: 0 }).await
}

/// As with a lock in PostgreSQL, only the end of the other statement, a timeout or a cancellation ends the wait.
async fn propose_until_accepted(shard: &ShardClient, request: &ReserveTopics) -> Result<Lsn, ProposeError> {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        match shard.propose(command(request.clone())).await {
            Ok(applied) if applied.answer.is_ok() => return Ok(applied.lsn),
            Ok(_) | Err(ProposeError::Unknown) => tokio::time::sleep(backoff.next_pause()).await,
            Err(error) => return Err(error),
        }
    }
}

/// A proposal that fails needs no handling: the next one replaces it, or the reservation expires.
async fn renew(shard: ShardClient, request: ReserveTopics, mut ended: oneshot::Receiver<()>) {
    while tokio::time::timeout(RENEWAL_INTERVAL, &mut ended).await.is_err() {
        let _ = shard.propose(command(request.clone())).await;
    }
    let _ = shard.propose(command(ReserveTopics { duration_ms: 0, ..request })).await;
}

fn command(request: ReserveTopics) -> CommitWrites {
    CommitWrites { reservation: Some(request), ..CommitWrites::default() }
}

fn new_owner() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1
}
