//! The first start of a node with `--join`: it asks the cluster to admit it, and gets its node id from the leader.
//!
//! The node stores a random *incarnation*, a number that identifies its data directory, before it asks. If the answer
//! is lost, its next attempt has the same one, and gets the same id. If no member answers, the start fails. It never
//! founds a cluster of its own, which would silently split the data.

use std::time::{Duration, Instant};

use daybook_command::MemberInfo;
use daybook_membership::{ChangeError, MemberFile, MemberFileError, PromotionId, RETRY_PAUSE};
use daybook_types::ShardId;
use thiserror::Error;

use crate::change::{registration, send};
use crate::peer::Credentials;
use crate::peer::wire::{Registration, change};

/// Long enough for machines that are started together, and for an election.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The identity of an admitted node.
#[derive(Debug)]
pub struct Joined {
    pub node_id: u32,
    pub incarnation: u32,
    pub cluster_id: String,
}

/// Why a node was not admitted.
#[derive(Debug, Error)]
pub enum JoinError {
    #[error(
        "can't join the cluster: {cause}; check that this is the address after cluster= in the ready line of a \
         running member, and that both nodes have the same tls.cluster_ca or none"
    )]
    Unreachable { cause: String },
    #[error("can't join the cluster: {0}")]
    Refused(ChangeError),
    #[error("--join names only this node's own address, {address}; name a member that is running")]
    OwnAddress { address: String },
    #[error(transparent)]
    File(#[from] MemberFileError),
}

/// Asks the members at `addresses` to admit this node. `info` has no node id or incarnation yet. `file` is the *member
/// file*, which keeps what the node must know before its log is open.
pub async fn join(
    mut addresses: Vec<String>,
    shard: ShardId,
    file: &MemberFile,
    info: MemberInfo,
    credentials: &Credentials,
) -> Result<Joined, JoinError> {
    let remembered = file.get();
    let incarnation = remembered.joining_as.unwrap_or_else(|| rand::random_range(1..=u32::MAX));
    addresses.retain(|address| *address != remembered.address);
    file.update(|file| {
        file.joining_as = Some(incarnation);
        file.joined_at = addresses.clone();
    })?;

    let joining = registration(&MemberInfo { incarnation, ..info }, &remembered.address);
    // `is_unsynced` says that this node acknowledges writes before their fsync, which a cluster with data shards
    // refuses for all but serving members.
    let request = change::Kind::Join(Registration { is_unsynced: remembered.unsynced_boot.is_some(), ..joining });
    let deadline = Instant::now() + JOIN_TIMEOUT;
    for (attempt, address) in addresses.iter().cycle().enumerate() {
        match send(credentials, address, shard, &request).await {
            Ok(joined) => {
                file.update(|file| {
                    file.secret = file.secret.take().or(joined.secret);
                    // This node has no data yet. The flag stays set until it has been ready once.
                    file.awaits_copies = true;
                    file.promotions = joined.promotions.iter().copied().map(PromotionId).collect();
                })?;
                tracing::info!(node = joined.node, cluster_id = joined.cluster_id, "joined the cluster");
                return Ok(Joined { node_id: joined.node, incarnation, cluster_id: joined.cluster_id });
            }
            Err(ChangeError::Retry(cause)) if Instant::now() >= deadline => {
                return Err(JoinError::Unreachable { cause });
            }
            Err(ChangeError::Retry(cause)) if attempt < addresses.len() => {
                tracing::warn!(cause, "cannot join the cluster yet; retrying")
            }
            Err(ChangeError::Retry(_)) => {}
            Err(error) => return Err(JoinError::Refused(error)),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(JoinError::OwnAddress { address: remembered.address })
}
