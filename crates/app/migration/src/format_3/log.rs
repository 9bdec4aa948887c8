//! Checks and purges the write-ahead log of one shard of format 3.
//!
//! A single node that stops cleanly has a checkpoint at the end of its log. A member of a cluster can have later entries,
//! of which it did not know whether they are committed. They must stay, because another member can have applied them.
//! The current program can later apply them only if they mean the same in both formats. That is so for the entries
//! that an idle cluster writes.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use daybook_command::{Command, Entry, SinkChange};
use daybook_shard::{Storage, record_kind};
use daybook_wal::{Content, Record, Wal};
use daybook_world::RealDisk;

use super::OldShard;
use crate::{Context, MigrationError};

/// Fails if the log has an entry after the checkpoint that only Daybook 0.2 can apply. Changes no file.
pub(super) fn check(data: &Path, shard: &OldShard) -> Result<(), MigrationError> {
    let cannot_read = || format!("read the log of shard {}", shard.id);
    let disk = RealDisk::open(data).context(cannot_read)?;
    let dir = Storage::wal_dir(&shard.dir);
    // A replica of a data shard that has never started has no log.
    if shard.checkpoint.is_none() && !data.join(&dir).exists() {
        return Ok(());
    }

    let mut first_unfit = None;
    for scanned in daybook_wal::scan(&disk, &dir) {
        match scanned.context(cannot_read)?.content {
            Content::Entry(record) if Some((record.term, record.lsn)) > shard.checkpoint => {
                first_unfit = first_unfit.or((!means_the_same(&record)).then_some(record.lsn));
            }
            Content::Truncated { last } => _ = first_unfit.take_if(|lsn| Some(*lsn) > last.map(|(_, last)| last)),
            _ => {}
        }
    }
    first_unfit.map_or(Ok(()), |lsn| {
        Err(MigrationError::NotStopped { cause: format!("shard {} has not applied the entry at LSN {lsn}", shard.id) })
    })
}

/// Removes the entries up to the checkpoint, also from the files.
pub(super) fn purge(data: &Path, shard: &OldShard) -> Result<(), Box<dyn Error>> {
    let Some((term, lsn)) = shard.checkpoint else { return Ok(()) };
    let disk = Arc::new(RealDisk::open(data)?);
    let (wal, _) = Wal::open(disk, &Storage::wal_dir(&shard.dir), daybook_wal::Options::default())?;

    wal.begin_erasure()?;
    wal.skip_to(term, lsn)?;
    wal.repeat_purge()?;
    wal.finish_erasure()?;
    Ok(wal.close()?)
}

/// Whether the entry has the same bytes and the same effect in both formats.
fn means_the_same(record: &Record) -> bool {
    let is_unchanged = |command: &Command| match command {
        Command::UpdateSink(update) => !matches!(update.change, SinkChange::Append { .. }),
        Command::Tick(_)
        | Command::ClockAhead(_)
        | Command::SyncLog(_)
        | Command::TakeDigest(_)
        | Command::TakeLease(_)
        | Command::CheckLease(_)
        | Command::AdvanceWatermark(_)
        | Command::CommitOffsets(_)
        | Command::ExpireOffsets(_)
        | Command::PutGroupMembership(_)
        | Command::DeleteGroupMembership(_)
        | Command::PutSubscription(_)
        | Command::PutSharePartition(_)
        | Command::TrimPartition(_)
        | Command::CompactedTo(_)
        | Command::ReportShard(_)
        | Command::SetDownShards(_)
        | Command::PlaceDecisions(_) => true,
        _ => false,
    };
    record.kind != record_kind::COMMANDS
        || Entry::decode(record.payload.clone()).is_ok_and(|entry| entry.commands.iter().all(is_unchanged))
}
