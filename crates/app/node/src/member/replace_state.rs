//! Replaces this member's checkpoint by a snapshot from another member, before the shard starts. That is needed if the
//! checkpoint is damaged, if the last run found that its state differs from that of the majority, or if a snapshot fits
//! on the disk only in place of the old files.
//!
//! The old files stay until the snapshot is complete and verified, unless it needs their space. The WAL and the vote are
//! kept, so the member forgets nothing that it has acknowledged.
//!
//! A pull resets `scavenged`, the last *scavenge* that this member has completed. A scavenge removes deleted events
//! from the files, and must run again because the sender of the snapshot may not have finished it.
//!
//! `install_snapshot` keeps the stored views. `replace_state` also removes them, because they were computed from the
//! wrong state. A snapshot must reach at least `purged_lsn`, the last entry that the WAL no longer has, so that the WAL
//! can continue it.

use daybook::{DataDir, OpenError, SHARD};
use daybook_cluster_api::SnapshotTarget;
use daybook_cluster_api::peer::Credentials;
use daybook_membership::MemberFile;
use daybook_types::Lsn;

pub(crate) struct StateReplacement<'a> {
    pub data: &'a DataDir,
    pub file: &'a MemberFile,
    pub snapshots: &'a SnapshotTarget,
    pub credentials: Credentials,
}

impl StateReplacement<'_> {
    /// Takes the state of the majority if the last run found that this member's differs.
    pub async fn replace_if_different(&self) -> anyhow::Result<()> {
        let remembered = self.file.get();
        if !remembered.replace_state_from.is_empty() {
            self.pull(remembered.replace_state_from, Lsn(remembered.replace_state_at)).await?;
            self.data.replace_state(SHARD)?;
            self.file.update(|file| file.replace_state_from.clear())?;
        }
        Ok(())
    }

    /// Takes a snapshot if the last run found that it fits only in place of the old files.
    pub async fn replace_in_place(&self) -> anyhow::Result<()> {
        if self.snapshots.awaits_pull_in_place()
            && self.snapshots.pull_in_place(self.data.purged_lsn(SHARD)?, &self.credentials).await
        {
            // The sender may not have finished its scavenge.
            self.file.update(|file| file.scavenged = 0)?;
            self.data.install_snapshot(SHARD)?;
        }
        Ok(())
    }

    /// Replaces a damaged checkpoint with a snapshot from another member, after opening has failed with `error`.
    /// Returns `error` itself if it has another cause, or if no other member is known.
    pub async fn replace_damaged(&self, error: OpenError) -> anyhow::Result<()> {
        let peers = self.file.get().peers;
        if peers.is_empty() || !error.is_checkpoint_damaged() {
            return Err(error.into());
        }

        metrics::counter!("daybook_damage_found_total", "kind" => "index").increment(1);
        tracing::warn!(%error, "the checkpoint is damaged, and is replaced without a command; check the disk");
        self.pull(peers, self.data.purged_lsn(SHARD)?).await?;
        Ok(self.data.install_snapshot(SHARD)?)
    }

    async fn pull(&self, mut addresses: Vec<String>, lsn_min: Lsn) -> anyhow::Result<()> {
        let remembered = self.file.get();
        for address in remembered.joined_at {
            if address != remembered.address && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        while self.snapshots.pull_from_any(&addresses, lsn_min, &self.credentials).await.is_none() {}

        // The sender may not have finished its scavenge.
        Ok(self.file.update(|file| file.scavenged = 0)?)
    }
}
