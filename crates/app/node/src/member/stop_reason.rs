//! The reasons for which a running shard must stop by itself, such as a snapshot that waits to be installed, or the
//! removal of the member.
//!
//! Most need a change of files that is safe only while the shard is closed, so the next start makes it. For shard 0,
//! the whole member stops or restarts. A replica of a data shard is reopened alone.
//!
//! *Shard 0* is the Raft group of all members, which has the metadata and assigns all offsets. A *data shard* is a
//! further Raft group, which stores the records of some partitions. *Pulling* a snapshot means downloading the state of
//! another member.

use daybook_cluster_api::LocalShard;
use daybook_command::{MemberStatus, Role, ShardStatus};
use daybook_types::Lsn;

/// Why a member has to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// A snapshot at this LSN has been pulled. The next start installs it.
    Snapshot(Lsn),
    /// A snapshot fits on the disk only in place of the old files. The next start pulls it.
    SnapshotInPlace,
    /// The majority, which has these member ports, has another state. The next start pulls it.
    DifferentState(Vec<String>),
    /// An entry of the log is damaged and not applied. The next start removes it, and the leader sends it again.
    DamagedLog,
    /// This member or another one was promoted. The next start begins the new timeline, or follows it.
    OtherTimeline,
    Removed,
    /// Another running process has the identity of this member.
    Duplicate,
}

/// Compares and repairs the files of a shard, and returns when that requires it to stop.
pub(crate) async fn maintain_files(local: &LocalShard) -> Option<Ending> {
    tokio::select! {
        majority = local.compare_until_different() => Some(Ending::DifferentState(majority)),
        lsn = local.pull_when_needed() => Some(lsn.map_or(Ending::SnapshotInPlace, Ending::Snapshot)),
        true = async { local.shard.status().wait_for(needs_log_repair).await.is_ok() } => Some(Ending::DamagedLog),
        () = local.repair_damage() => None,
    }
}

pub(crate) fn needs_log_repair(status: &ShardStatus) -> bool {
    status.is_log_damaged && status.members.iter().any(|one| one.role == Role::Voter && one.id != status.member)
}

/// Makes another voter the leader, if this member leads and one is in sync.
pub(crate) async fn hand_over(local: &LocalShard) {
    let can_lead = |member: &MemberStatus| member.id != local.member.id && member.role == Role::Voter && member.in_sync;
    if local.shard.members().iter().any(can_lead)
        && let Err(error) = local.control.transfer_leadership(None).await
    {
        tracing::info!(shard = %local.shard.id(), %error, "could not hand over leadership");
    }
}
