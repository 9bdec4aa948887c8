//! Removes damage from the WAL without an operator, where that loses no write.
//!
//! At a start, the WAL is rewritten with its intact entries. If that drops entries which the checkpoint lacks, another
//! voter must exist that can send them again. Otherwise the start fails. A running shard already has the effect of its
//! applied entries in memory, so it writes a checkpoint and then purges the damaged file.
//!
//! `Storage` (`storage.rs`) is the set of a shard's open files. Its key-value store `kv` has the last *checkpoint*, the
//! applied state up to some entry. `check_continuity` fails if the WAL was *purged*, that is, freed at its start,
//! beyond that entry. A `Salvage` is the plan of a rewrite, and its `loss` names the entries after the checkpoint that
//! it cannot keep. `Self::salvage` makes such a plan, but fails if anything would be lost.

use std::path::Path;
use std::sync::Arc;

use daybook_consensus::Stopped;
use daybook_kv::Store;
use daybook_types::Lsn;
use daybook_wal::{OpenError, Salvage, Wal, Witness};
use daybook_world::Disk;

use crate::apply::Engine;
use crate::archived_log::ArchivedLog;
use crate::control::purge;
use crate::storage::{OpenStorageError, Storage};

impl Storage {
    /// Opens the WAL of the shard at `dir` with `open`, and removes damage from it. Entries that the checkpoint in `kv` lacks
    /// are given up only if there is another voter to send them again.
    pub fn recover_wal<T>(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        kv: &Store,
        open: impl Fn() -> Result<(Wal, T), OpenError>,
    ) -> Result<(Wal, T), OpenStorageError> {
        let checkpoint = Self::checkpoint_id(kv)?;
        let check_continuity = |purged| Self::check_continuity(checkpoint.map(|(_, lsn)| lsn), purged);
        let witness = Witness::open(Arc::clone(disk), Self::witness_path(dir))?;
        // The witness is a small file with the last acknowledged entry. A member has one while there is another
        // voter, while it joins, and while its log is marked as incomplete. All three count as having another voter.
        let has_other_voter = witness.get().is_some();

        let damage = match open() {
            // A WAL whose oldest file is missing opens without an error, but leaves a gap after the checkpoint.
            Ok((wal, _)) if has_other_voter && check_continuity(wal.purged().map(|(_, lsn)| lsn)).is_err() => None,
            Err(OpenError::Damage(damage)) => Some(damage),
            opened => return Ok(opened?),
        };
        let salvage = match &damage {
            Some(damage) if !has_other_voter => Self::salvage(&**disk, dir, checkpoint, damage.clone())?,
            _ => Salvage::plan(&**disk, &Self::wal_dir(dir), checkpoint)?,
        };
        // If the log was purged on purpose, it is the checkpoint that is too old.
        check_continuity(salvage.purged)?;

        let damage = damage.map_or("its oldest file is missing".to_owned(), |damage| damage.to_string());
        if let Some(loss) = salvage.loss {
            // Record the loss durably before the rewrite makes the log look intact. The mark restricts this member's
            // vote until it has the entries again.
            witness.update(|known| known.is_log_incomplete = true)?;
            witness.sync()?;
            tracing::warn!(%damage, lsn = loss.first.0, "the log is damaged; the leader will send it again from this LSN");
        } else {
            count_repair();
            tracing::warn!(%damage, "removed damage from the log; nothing is lost, but check the disk");
        }
        salvage.rewrite(&**disk)?;
        Ok(open()?)
    }
}

/// One attempt to remove the file with the damaged entry `lsn`. That succeeds once all entries of the file are applied.
pub(crate) async fn purge_damage(consensus: Arc<Engine>, wal: Arc<Wal>, lsn: Lsn) -> Result<(), Stopped> {
    consensus.leave_damaged_file(lsn).await?;
    // The default `ArchivedLog` keeps no entries for an archive. After a failure, pause before the proposer starts the
    // next attempt.
    if purge(&consensus, &wal, &ArchivedLog::default()).await.is_err() || wal.damaged().is_some() {
        tokio::time::sleep(consensus.options().election_timeout).await;
    }

    if wal.damaged().is_none() {
        count_repair();
        tracing::info!("removed the damaged file from the log; nothing is lost");
    }
    Ok(())
}

pub(crate) fn count_repair() {
    metrics::counter!("daybook_wal_repairs_total").increment(1);
}
