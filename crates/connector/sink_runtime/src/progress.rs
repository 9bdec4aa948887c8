//! What the log stores about a sink, and how the sink reads and changes it (`docs/formats/sinks.md`).
//!
//! A sink sends rows to a *target* outside the log, and must know after a crash what the target can have. The log keeps
//! two JSON values for it, and [`SinkLog`] proposes the commands that store them. [`DeliveryProgress`] says how far the
//! sink is, and is written with every commit. [`Report`] has the state that users see, and everything that is large or
//! changes rarely.
//!
//! For example, a sink has delivered all rows up to LSN 16, and is about to send those up to 21. It first *announces*
//! that with `sent = 21`. It then commits the rows in the target, which stores the *position* 21 with them, and then
//! sets `committed` to that position. After a crash, the next connection compares the position in the target with these
//! two fields. A row that the target refuses is *parked*: it waits in the log for a retry.
//!
//! A sink sends either *upserts*, which replace the row of a key, or *appends*. If the [`Basis`] of a table changes,
//! the sink *loads* it, which sends all its rows again.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{SinkChange, SinkRefusal, UpdateSink};
use daybook_connector_api::sink::{
    Epoch, Origin, ParkedAppend, ParkedAppends, SinkPosition, TargetError, TargetGroup, TargetKind, WriteVersion,
};
use daybook_connector_statements::recent_errors::{RecentError, RecentErrors};
use daybook_connector_statements::sink::{SinkOptions, SinkState, WrittenLocations, without_credentials};
use daybook_handle::{Definition, DefinitionKind, ShardClient, StoredSink};
use daybook_types::{Lsn, Offset, TimestampMs};
use daybook_view::{MarkedBatch, MarkedInput, SinkPlan};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::local_claims::LocalClaim;
use crate::refused_keys::KeyHashes;
use crate::table_progress::ProgressOfTables;
use crate::view_changelog::ViewChangelog;

/// A sink retries every few seconds. If nothing else changes, the log gets the count of the repeats only this often.
const REPEATS_INTERVAL_MS: i64 = 60_000;

/// Reads and changes the stored state of one sink.
#[derive(Clone)]
pub(crate) struct SinkLog {
    pub shard: ShardClient,
    pub name: String,
    pub created: Lsn,
    /// Takes the place of the log if the sink is a *changelog*, the topic to which a view writes its changes.
    pub of_view: Option<Arc<ViewChangelog>>,
    /// After the first error of this run, the recent errors with the repeats that the log may not have yet.
    errors: Arc<Mutex<Option<RecentErrors>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DeliveryProgress {
    /// The last *epoch* that may have written. Epochs number the connections of a sink, and the target refuses older
    /// ones.
    pub epoch: Epoch,
    /// Increases with each load, and after a restore, when LSNs and offsets can be used again. It is part of the id of
    /// an appended row, so that the target does not take a new row for a duplicate.
    pub generation: u64,
    /// For a sink with one input, what the rows of this generation come from.
    pub basis: Option<Basis>,
    /// The offsets at which this generation began.
    pub start: Vec<i64>,
    /// For appends, how far each partition was compacted when the sink began to read it, by the number of the partition.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub compacted: BTreeMap<i32, Offset>,
    /// Whether a parked row stands for records that were removed before the sink read them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_records: bool,
    /// The part of [`StoredSink::deleted_offsets`] for which the sink has parked an entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_offsets: Option<u64>,
    /// The last commit that is known to have succeeded, advanced over input that needed no write. `None` during a load.
    pub committed: Option<SinkPosition>,
    /// Takes the place of `committed` while a table lacks a part of its load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial: Option<SinkPosition>,
    /// For upserts, the tables whose progress differs from that in the report.
    #[serde(skip_serializing_if = "ProgressOfTables::is_empty")]
    pub tables: ProgressOfTables,
    /// For a sink that appends the new rows of a view, the last batch that was announced. Each batch ends at an LSN,
    /// its *mark*. Views read this field and the next by their names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<MarkedBatch>,
    /// The input at the marks that are in use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<MarkedInput>,
    pub committed_at: TimestampMs,
    /// The target has no row from after this LSN.
    pub sent: Lsn,
    /// No uncommitted row is from an LSN between this one and `sent`. `None` if that is not known.
    pub sent_before: Option<Lsn>,
    /// Parked rows that are delivered if the commit with this version has succeeded.
    pub delivering: Option<(WriteVersion, Vec<u64>)>,
    pub last_parked_id: u64,
    /// For a sink without a load, the columns of the keys of its parked rows, by the ids of their tables.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parked_keys: BTreeMap<String, String>,
    pub rows_written: u64,
    /// For appends, whether the target must have any rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_appended: bool,
}

/// Identifies what the rows in a target were computed from. If it changes, all rows are sent again.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// Identifies the view's result and its format, or the topic. 0 if a migration of the data directory has changed how
    /// this is computed, and the sink has not connected since.
    pub input: u64,
    /// Identifies the columns of a table. Some targets can follow a change of them without a load.
    #[serde(default)]
    pub columns: u64,
    pub reloads: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub state: SinkState,
    pub error: Option<String>,
    /// Since when the state is `Failed`.
    pub failed_at: Option<TimestampMs>,
    #[serde(default, skip_serializing_if = "RecentErrors::is_empty")]
    pub recent_errors: RecentErrors,
    /// Where the sink has written, which an *erasure* of a person's data must know. Erasures read this field by its
    /// name. It is not in [`DeliveryProgress`], which every commit writes to the log.
    #[serde(default)]
    pub written: WrittenLocations,
    /// An earlier progress of all tables. It is too large for every commit, and [`DeliveryProgress::tables`] overrides
    /// it.
    #[serde(default, skip_serializing_if = "ProgressOfTables::is_empty")]
    pub tables: ProgressOfTables,
    /// For upserts, the tables whose target has recently lost rows, by their ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<String, Losses>,
    /// For upserts, where the checks for lost rows continue, by the ids of the tables. Each cursor contains a key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub check_cursors: BTreeMap<String, Vec<u8>>,
    /// For upserts, the keys that the target lacks because it has refused their rows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused_keys: KeyHashes,
    /// For local files, the member that has last claimed the directory of each table, by the ids of the tables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub local_claims: BTreeMap<String, LocalClaim>,
}

/// How often in succession the target of one table has lost rows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Losses {
    pub count: u32,
    pub last: TimestampMs,
    /// The number of reloads of the sink at that time. Losses count only until the next `RELOAD`.
    pub reloads: u64,
}

impl SinkLog {
    pub fn new(shard: ShardClient, sink: &Definition) -> Self {
        let of_view = (sink.kind == DefinitionKind::MaterializedView).then(|| Arc::new(ViewChangelog::new(sink)));
        Self { shard, name: sink.name.clone(), created: sink.created, of_view, errors: Arc::default() }
    }

    pub fn stored(&self) -> StoredSink {
        self.of_view.as_ref().map_or_else(|| self.shard.sink(self.name.clone()), |own| own.stored.lock().clone())
    }

    pub async fn update(&self, change: SinkChange) -> Result<u64, Fault> {
        if let Some(changelog) = &self.of_view {
            return changelog.update(&self.shard, change);
        }

        Ok(self.propose(change).await??)
    }

    /// Like [`Self::update`], for a caller that handles a refusal. The sink must not be a changelog.
    pub async fn propose(&self, change: SinkChange) -> Result<Result<u64, SinkRefusal>, Fault> {
        let applied = self.shard.propose(UpdateSink { sink: self.name.clone(), created: self.created, change }).await?;
        self.shard.wait_applied(applied.lsn).await;
        Ok(applied.answer)
    }

    /// Adds to the recent errors. [`Self::report`] stores them.
    pub fn note_error(&self, error: RecentError) {
        let stored = || from_json::<Report>(&self.stored().report).unwrap_or_default().recent_errors;
        self.errors.lock().get_or_insert_with(stored).note(error);
    }

    /// Stores the state and the last error of the sink in the log. Returns false if the log already has this report.
    pub async fn report(&self, state: SinkState, error: Option<String>) -> Result<bool, Fault> {
        self.change_report(|report| {
            let last_time = |errors: &RecentErrors| errors.all().last().map_or(0, |last| last.last.0);
            if let Some(errors) = &*self.errors.lock() {
                let is_due = last_time(errors) - last_time(&report.recent_errors) >= REPEATS_INTERVAL_MS;
                if is_due || report.state != state || report.error != error {
                    report.recent_errors = errors.clone();
                }
            }

            report.failed_at =
                (state == SinkState::Failed).then(|| report.failed_at.unwrap_or_else(|| self.shard.now()));
            report.state = state;
            report.error = error;
        })
        .await
    }

    /// Records the target and the columns of a connection. Call it before the first write. `kind` is `None` for a topic
    /// of this cluster.
    pub async fn note_target(
        &self,
        kind: Option<&TargetKind>,
        options: &SinkOptions,
        plans: &[&SinkPlan],
        dropped: BTreeMap<String, Vec<String>>,
    ) -> Result<(), Fault> {
        let location = location_hash(kind.map(|kind| kind.location_options).unwrap_or_default(), options);
        let note = |Report { written, .. }: &mut Report| {
            written.begin(
                location,
                plans.iter().copied().flat_map(written_columns).collect(),
                &dropped,
                self.shard.applied(),
            );
            for plan in plans {
                plan.table.name.iter().for_each(|name| written.note_table(name.to_string(), &plan.topics));
            }
        };
        self.change_report(note).await.map(drop)
    }

    /// Stores the report after `change`. Returns false if the log already has it.
    pub async fn change_report(&self, change: impl FnOnce(&mut Report)) -> Result<bool, Fault> {
        let stored = self.stored().report;
        let mut report = from_json(&stored).unwrap_or_default();
        change(&mut report);

        let report = to_json(&report);
        if stored == report {
            return Ok(false);
        }
        self.update(SinkChange::Report { report }).await.map(|_| true)
    }
}

impl DeliveryProgress {
    /// Records that the target may get rows of `lsn`.
    pub fn note_sent(&mut self, lsn: Lsn) {
        if lsn > self.sent {
            self.sent_before = Some(std::mem::replace(&mut self.sent, lsn));
        }
    }

    /// The last commit that is known to have succeeded, also during a load.
    pub fn last_commit(&self) -> Option<&SinkPosition> {
        self.committed.as_ref().or(self.partial.as_ref())
    }

    /// Returns the position at which appends continue. `found` is the position in the target, and `restored_ends` are
    /// the ends of the input partitions after a restore of Daybook.
    ///
    /// Begins a generation if offsets that the target has seen will be used again. For example, the target has the
    /// offsets before 100, and a restored partition ends at 80. The new generation begins at 80, so that its rows do
    /// not count as duplicates.
    pub fn resume_appends(
        &mut self,
        found: Option<&SinkPosition>,
        restored_ends: Option<&[Offset]>,
        epoch: Epoch,
    ) -> SinkPosition {
        let mut position = match found {
            Some(found) if found.generation >= self.generation => found.clone(),
            Some(_) => SinkPosition { offsets: self.start.clone(), ..SinkPosition::default() },
            None => SinkPosition::default(),
        };
        let committed = self.committed.clone().unwrap_or_default();
        if committed.version == position.version {
            position = committed.clone();
        }

        // The target can be ahead without a known restore, if a copy of the data directory was started. It is then
        // unknown where the histories part, so the sink continues at the last commit that this log knows.
        let ends = match restored_ends {
            Some(ends) => ends.iter().map(|end| end.0).collect(),
            None if found.is_some_and(|found| found.generation >= self.generation && self.is_behind(found)) => {
                committed.offsets
            }
            None => return position,
        };
        self.begin_generation(epoch);
        self.start = position.offsets.iter().zip(ends).map(|(next, end)| end.min(*next)).collect();
        SinkPosition { offsets: self.start.clone(), ..SinkPosition::default() }
    }

    /// Returns the rows that the sink had parked, but that a restore has removed from the log. Call it when
    /// [`Self::resume_appends`] has begun a generation.
    ///
    /// The position in the target lists the latest `parked` rows, and has only a range of offsets for earlier ones. The
    /// log still has the parked rows before the offsets `known`. For example, with `known` at 60 and a generation that
    /// begins at 80, a listed row at 70 is returned. If a range includes lost rows, the generation begins before them
    /// instead. Rows after them are then sent a second time.
    pub fn find_lost_rows(&mut self, parked: ParkedAppends, known: &[i64]) -> Vec<ParkedAppend> {
        let known = |partition: i32| known.get(partition as usize).copied().unwrap_or(0);
        for (partition, offsets) in parked.earlier {
            let first_lost = offsets.start.max(known(partition));
            if let Some(start) = self.start.get_mut(partition as usize).filter(|_| first_lost < offsets.end) {
                *start = first_lost.min(*start);
            }
        }

        let start = |partition: i32| self.start.get(partition as usize).copied().unwrap_or(0);
        let is_lost = |Origin { partition, offset, .. }| (known(partition.0)..start(partition.0)).contains(&offset.0);
        parked.latest.into_iter().filter(|row| is_lost(row.origin)).collect()
    }

    /// Begins a new generation. Its number is at least the epoch, so it exceeds those in entries that a restore has
    /// lost.
    pub fn begin_generation(&mut self, epoch: Epoch) {
        self.generation = (self.generation + 1).max(epoch.0.into());
        self.committed = None;
        self.start = Vec::new();
    }

    /// Moves the committed position to `partial`, because a table lacks rows. Users then cannot wait for that position.
    pub fn mark_partial(&mut self, epoch: Epoch) {
        if let Some(committed) = self.committed.take() {
            self.begin_generation(epoch);
            self.partial = Some(committed);
        }
    }

    /// Whether the target has a commit that this log has never announced.
    pub fn is_behind(&self, found: &SinkPosition) -> bool {
        found.version.epoch() > self.epoch || found.generation > self.generation || found.lsn > self.sent
    }
}

/// The columns that the inputs have lost, for [`WrittenLocations::begin`].
pub(crate) fn dropped_columns(target: &dyn TargetGroup, plans: &[SinkPlan]) -> BTreeMap<String, Vec<String>> {
    let tables = plans.iter().enumerate();
    tables
        .filter_map(|(table, plan)| Some((prefix_of(plan), target.column_ids(table)?.dropped_from(&plan.table))))
        .collect()
}

/// Hashes the values of the options `names` as a JSON list, with null for an option that is not set.
pub fn location_hash(names: &[&str], options: &SinkOptions) -> u64 {
    // A new password does not change the target, and its hash must not be stored.
    let values = names.iter().map(|name| options.text(name).map(|value| without_credentials(name, value)));
    xxhash_rust::xxh3::xxh3_64(&to_json(&Vec::from_iter(values)))
}

fn prefix_of(plan: &SinkPlan) -> String {
    plan.table.name.as_ref().map(|table| format!("{table}.")).unwrap_or_default()
}

fn written_columns(plan: &SinkPlan) -> impl Iterator<Item = String> {
    let prefix = prefix_of(plan);
    plan.keys.schema().fields().iter().map(move |field| format!("{prefix}{}", field.name()))
}

pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain values become JSON").into()
}

/// The default if nothing is stored.
pub(crate) fn from_json<T: DeserializeOwned + Default>(bytes: &[u8]) -> Result<T, Fault> {
    if bytes.is_empty() { Ok(T::default()) } else { serde_json::from_slice(bytes).map_err(unreadable) }
}

pub(crate) fn unreadable(cause: impl std::fmt::Display) -> Fault {
    TargetError::Invalid(format!(
        "the stored state of the sink can't be read: {cause}; drop the sink and create it again"
    ))
    .into()
}
