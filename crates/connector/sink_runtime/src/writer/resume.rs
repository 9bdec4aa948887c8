//! Decides where a new connection of a sink continues.
//!
//! There are two records of how far the sink is: the *progress* in the log, and the *position* that the target has
//! stored with its rows. They differ after a crash between a commit and its confirmation, and after a restore of either
//! system.
//!
//! A sink of upserts decides for each table:
//!
//! - If the target has the last confirmed commit, or a later one that the log has announced, the table continues there.
//! - If the target lacks a confirmed commit, or has one that the log does not know, the table needs a *load*, which
//!   sends all rows again. The same holds if its *basis* has changed, which is a hash of what its rows are computed
//!   from.
//!
//! A sink that appends records continues at the offsets in the target. After a restore of the log, new records can get
//! offsets that the target has already seen. The sink then begins a new *generation*, a number that is part of the id
//! of each row, so that the target does not take these records for duplicates.
//!
//! Before a commit, the sink *announces* its LSN in the log, and afterwards it *confirms* the commit there.
//! `progress.is_behind(found)` means that the target has a commit which the log has never announced. `restored_ends` is
//! set if a restore has lost entries since the progress was stored. A *parked* row is one that the target has refused,
//! and an *omitted* table is one that this connection leaves out because it keeps failing.
//!
//! These are methods of [`TargetWriter`] (`writer.rs`), which passes the rows of one connection to the target. Its
//! `position` is how far the input is sent, and `save` stores its `progress` in the log. `connection.tables[…].found`
//! is the position that the target had when the connection began. If the target cannot store one (`stores_position`),
//! only the log counts. For upserts, `tables` has what the log knows about each table. Each commit has a higher
//! *version* than all earlier ones. A sink that `skips_load` sends only the changes after its creation.

use std::collections::BTreeSet;

use daybook_connector_api::sink::{Origin, ParkedAppend, SinkPosition, TargetError, WriteVersion};
use daybook_connector_statements::sink::SinkState;
use daybook_handle::{Cut, StoredSink};
use daybook_types::{Lsn, TopicId};
use daybook_view::KeyedView;
use tokio::time::Instant;

use super::{CheckSchedule, Connection, Input, Pace, TargetWriter};
use crate::fault::Fault;
use crate::parking::{Parked, Parking, RowId};
use crate::progress::{Basis, DeliveryProgress, Report, from_json};
use crate::records::stable_end;
use crate::refused_keys::RefusedKeys;
use crate::table_progress::{LoadState, StoredTables};
use crate::upserts::basis_with;

const LOST_CHANGES: &str = "Daybook has lost entries in a restore or a promotion, and the target can have changes from them \
    that the sink cannot undo, because it has load = 'false'. If its requests are notifications, accept that by \
    removing this entry of daybook.parked_rows with ALTER SINK … SKIP. If the receiver keeps a copy, send all current \
    rows with ALTER SINK … RELOAD; in the format 'events', it must then delete its older rows at load.completed";

impl TargetWriter {
    /// Continues at the offsets that the target has.
    pub async fn resume_appends(connection: Connection, topic: TopicId) -> Result<Self, Fault> {
        let stored = connection.log.stored();
        let mut writer = Self::new(connection, &stored, Input::Records(topic))?;
        let Self { connection, progress, .. } = &mut writer;

        let stores_position = connection.target.delivery().stores_position;
        let mut found = if stores_position { connection.tables[0].found.take() } else { progress.committed.clone() };
        let parked_in_target = found.as_mut().map(|found| std::mem::take(&mut found.parked)).unwrap_or_default();

        let basis = Some(Basis {
            input: xxhash_rust::xxh3::xxh3_64(topic.as_bytes()),
            columns: 0,
            reloads: connection.reloads,
        });
        let mut lost_rows = Vec::new();
        let mut position = SinkPosition::default();
        // With the same topic and no new `RELOAD`, the sink continues. Otherwise it begins at the start of the topic,
        // or at its own creation if it is new and skips its load.
        if progress.basis == basis {
            let generation = progress.generation;
            let known = progress.committed.as_ref().map(|committed| committed.offsets.clone()).unwrap_or_default();
            position = progress.resume_appends(found.as_ref(), stored.restored_ends.as_deref(), connection.epoch);
            if progress.generation != generation {
                lost_rows = progress.find_lost_rows(parked_in_target, &known);
                position.offsets.clone_from(&progress.start);
            }
        } else {
            progress.begin_generation(connection.epoch);
            if progress.basis.is_none() && connection.reloads == 0 && connection.skips_load {
                position.offsets = ends_at(connection, topic, connection.log.created);
            }
        }

        check_offsets(&position.offsets, &connection.log.shard.cut_of(&[topic]))?;
        position.sink = connection.sink;
        position.generation = progress.generation;
        progress.epoch = connection.epoch;
        progress.basis = basis;
        progress.committed = Some(position.clone());
        progress.has_appended &= !position.offsets.is_empty();

        // No earlier connection can have sent the records after the last announced LSN.
        writer.first_unsent = ends_at(&writer.connection, topic, writer.progress.sent);
        writer.position = position;
        writer.settle_parked(found.map(|found| found.version).unwrap_or_default());
        writer.park_lost_rows(lost_rows)?;
        writer.park_deleted_records(&stored)?;
        writer.save().await?;
        Ok(writer)
    }

    /// Decides for each table whether it continues or needs a load. `bases` has for each what its rows come from now. The
    /// caller must save the result.
    pub fn resume_upserts(connection: Connection, views: &[KeyedView], bases: &[Basis]) -> Result<Self, Fault> {
        let stored = connection.log.stored();
        let delivery = connection.target.delivery();
        let mut writer = Self::new(connection, &stored, Input::Upserts)?;
        writer.position = writer.progress.last_commit().cloned().unwrap_or_default();

        let mut unloaded = Vec::new();
        for (index, (table, basis)) in writer.connection.tables.iter().zip(bases).enumerate() {
            let known = writer.tables.change(&table.id);
            let found = table.found.as_ref().filter(|found| !writer.progress.is_behind(found));
            let has_its_commits = !delivery.stores_position || found.is_some_and(|found| known.continue_at(found));

            // The target has all changes of this table up to this LSN.
            let reached = known.reached(writer.position.lsn);

            if let Some(earlier) = known.basis.as_mut().filter(|earlier| earlier.input == 0) {
                *earlier = Basis { reloads: earlier.reloads, ..*basis };
            }

            // If a migration has changed no row, the DDL of the target has done all that a load would do.
            if let Some(earlier) = &mut known.basis
                && known.load == LoadState::Complete
                && writer.connection.target.migrates_rows(index)
                && views[index].has_same_rows_as(earlier.columns, reached)
            {
                earlier.columns = basis.columns;
            }

            let skips_load = writer.connection.skips_load;
            // If the input was replaced by another view, and the difference between the two is known, the sink sends
            // that difference instead of a load.
            let was_basis =
                |identity| known.basis == Some(basis_with(identity, &views[index], &writer.connection, index));
            let is_switched = known.load == LoadState::Complete
                && views[index].earlier_identities(reached).into_iter().any(was_basis);

            // A sink that sends only changes loads only after `ALTER SINK … RELOAD`, which `reloads` counts.
            let has_same_rows = match known.basis {
                Some(earlier) if skips_load && known.load == LoadState::Complete => earlier.reloads == basis.reloads,
                earlier => (earlier == Some(*basis) || is_switched) && stored.restored_ends.is_none(),
            };

            if !has_same_rows || !has_its_commits || !known.load.can_continue() {
                unloaded.push(index);
            }
        }

        if writer.progress.last_commit().is_none() {
            writer.progress.begin_generation(writer.connection.epoch);
        }
        unloaded.into_iter().for_each(|table| writer.require_load(table));
        writer.progress.epoch = writer.connection.epoch;
        writer.leave_omitted_tables_behind(stored.restored_ends.is_some());
        writer.forget_other_tables();

        // A commit can have reached only some tables, so only the lowest version proves that a parked row was
        // delivered. A delivered row that stays parked does no harm, because it is sent again soon.
        let versions = writer.connection.tables.iter().map(|table| writer.tables.get(&table.id).version);
        writer.settle_parked(versions.min().filter(|_| writer.connection.omitted.is_none()).unwrap_or_default());

        // After a restore, other sinks correct their targets with a load, or see in the target that it got nothing
        // more. This sink can do neither. The entry that stores the report also clears `restored_ends`.
        if stored.restored_ends.is_some() && writer.connection.skips_load && !delivery.stores_position {
            writer.park_loss(RowId::LostChanges, LOST_CHANGES.to_owned())?;
        }
        Ok(writer)
    }

    pub(super) fn new(connection: Connection, stored: &StoredSink, input: Input) -> Result<Self, Fault> {
        // `has_appended` makes the sink report an empty target as emptied by a user. A target that is new or has lost
        // commits may be empty too, but its position already shows that, so the flag is cleared.
        let mut progress: DeliveryProgress = from_json(&stored.progress)?;
        let found = connection.tables.first().and_then(|table| table.found.as_ref()).map(|found| found.version);
        progress.has_appended &= found >= progress.committed.as_ref().map(|committed| committed.version);

        Ok(Self {
            checks: CheckSchedule::new(&connection.options, connection.tables.len())?,
            first_unsent: Vec::new(),
            parking: Parking::restore(connection.log.shard.parked_rows(connection.log.name.clone()))?,
            refused_keys: RefusedKeys::restore(from_json::<Report>(&stored.report)?.refused_keys),
            described_keys: Default::default(),
            version: WriteVersion::start_of(connection.epoch),
            pace: Pace::new(&connection),
            connection,
            progress,
            tables: if input.is_upserts() { StoredTables::read(stored)? } else { StoredTables::default() },
            position: SinkPosition::default(),
            input,
            saved: DeliveryProgress::default(),
            uncommitted: None,
            requests: stored.request(),
            checked_idle: Instant::now(),
            checked_definitions: None,
            reported: (SinkState::Starting, None),
        })
    }

    /// Records how far the omitted tables are, before the position of the sink passes that.
    fn leave_omitted_tables_behind(&mut self, is_restored: bool) {
        let Some(omitted) = &self.connection.omitted else { return };
        for id in &omitted.ids {
            let known = self.tables.change(id);
            known.lsn = known.reached(self.position.lsn);
            known.is_behind = true;
            // A later connection no longer knows about the restore.
            if is_restored {
                known.load = LoadState::Required;
            }
        }
        self.progress.mark_partial(self.connection.epoch);
    }

    /// A table that has left the sink misses changes, so it needs a load if it returns.
    fn forget_other_tables(&mut self) {
        let omitted = self.connection.omitted.iter().flat_map(|omitted| &omitted.ids);
        let claimed = self.connection.tables.iter().map(|table| &table.id);
        let current = BTreeSet::from_iter(claimed.chain(omitted).map(String::as_str));
        self.tables.keep_only(&current);
        self.refused_keys.keep_tables(|table| current.contains(table));
        self.parking.deliver_where(|_, parked| parked.row.table().is_some_and(|table| !current.contains(table)));
    }

    /// Parks the rows again that the log has forgotten in a restore.
    fn park_lost_rows(&mut self, rows: Vec<ParkedAppend>) -> Result<(), Fault> {
        let shard = &self.connection.log.shard;
        for row in rows {
            if !self.parking.contains(&RowId::Append(row.origin)) {
                self.parking
                    .park(Parked::lost(row, shard.applied(), shard.now()), &mut self.progress.last_parked_id)?;
            }
        }
        Ok(())
    }

    fn park_deleted_records(&mut self, stored: &StoredSink) -> Result<(), Fault> {
        let count = self.progress.unreported_deletions(stored);
        if count == 0 {
            return Ok(());
        }

        self.progress.deleted_offsets = Some(stored.deleted_offsets);
        let reason = format!(
            "the topic was deleted while up to {count} of its records were not delivered; correct the target, and then \
             remove this entry with ALTER SINK … SKIP"
        );
        self.park_loss(RowId::DeletedTopic, reason)
    }

    /// Removes the parked rows that the target's last commit has delivered, and the appends that will be read again.
    /// `progress.delivering` lists the rows that were sent again, with the version of the commit that includes them.
    /// The notice of an emptied target ends if the sink begins from the start.
    pub(super) fn settle_parked(&mut self, committed: WriteVersion) {
        let (_, delivered) =
            self.progress.delivering.take().filter(|(version, _)| *version <= committed).unwrap_or_default();
        let offsets = &self.position.offsets;
        let is_ahead =
            |origin: Origin| offsets.get(origin.partition.0 as usize).is_none_or(|next| origin.offset.0 >= *next);

        self.parking.deliver_where(|id, parked| match parked.row {
            RowId::EmptiedTarget => offsets.is_empty(),
            RowId::DeletedTopic => false,
            _ => delivered.binary_search(&id).is_ok() || parked.origin().map_or(!self.input.is_upserts(), is_ahead),
        });
        self.parking.remove_delivered();
    }
}

/// The end offsets of `topic` at `lsn`, or the current ones if the log no longer knows those.
fn ends_at(connection: &Connection, topic: TopicId, lsn: Lsn) -> Vec<i64> {
    if lsn == Lsn(0) {
        return Vec::new();
    }

    let shard = &connection.log.shard;
    let cut = shard.cut_at(lsn).unwrap_or_else(|| shard.cut_of(&[topic]));
    cut.of_topic(topic).map(|(_, cut)| stable_end(cut).0).collect()
}

/// A sink that continued after the end of a partition would skip its next records.
fn check_offsets(offsets: &[i64], cut: &Cut) -> Result<(), TargetError> {
    let ends = Vec::from_iter(cut.partitions().map(|(_, cut)| cut.end.0));
    let is_within =
        offsets.len() <= ends.len() && offsets.iter().zip(&ends).all(|(next, end)| (0..=*end).contains(next));

    // A deleted topic has no partitions, and is reported when it is read.
    if is_within || ends.is_empty() {
        return Ok(());
    }
    Err(TargetError::Invalid(format!(
        "the position in the target has the offsets {offsets:?}, but the topic ends at {ends:?}; correct the position, \
         or send all records again with ALTER SINK … RELOAD"
    )))
}
