//! Keeps the last record of each key of a table, and computes how new records change the rows.
//!
//! # The problem
//!
//! In a table with a key, a new record replaces the row of its key. Views and indexes need that as a change: the old
//! row with the weight -1, and the new row with the weight +1. So the table must know the present row of each key.
//!
//! The row alone is not enough. A record can have fields that no column reads. `UPDATE` must keep them, `ADD COLUMN`
//! can begin to read them, and an erasure must search them. By then, retention can have removed the record from the
//! log. So the table also keeps the record, but only those parts of it that the row cannot reproduce.
//!
//! [`LastRecords`] has three users. A stored table (`crates/sql/view/src/state/table.rs`) keeps it on disk. A query that
//! replays the topic keeps it in memory. So does a SQL write, for the records that the stored table has not applied
//! yet.
//!
//! # Terms
//!
//! - The *key* under which records are stored here is their identity (`table/identity.rs`). Usually that is the encoded
//!   primary key.
//! - A *version* is the last change of a key in one partition: a record or a deletion. If a key is in several
//!   partitions, the version with the highest LSN determines the row.
//! - The *result* is the set of rows that queries read. The owner of a stored table keeps it, not this module.
//! - To *pack* a record means to replace the values in it by references to the columns of its row. To *restore* or
//!   *unpack* it is the reverse.
//! - A *part* is a run of changes that is applied at once. A truncation can remove millions of keys, so it takes many
//!   parts.
//!
//! # How a record is applied
//!
//! The table has the row `(7, 'Ann', 1.50)`, and the record `{"id":7,"name":"Ann","balance":2.00}` arrives.
//!
//! 1. [`LastRecords::decode`] decodes the batch of records into rows, and into one change for each record.
//! 2. [`LastRecords::apply_part`] passes the changes to `LastRows`, which decides whether each is the newest of its
//!    key. `effects` collects the keys whose records were replaced, with their old rows.
//! 3. `replacements` returns `(7, 'Ann', 1.50)` with -1 and `(7, 'Ann', 2.00)` with +1. It packs the new record against
//!    the new row, which leaves one byte of its value.
//! 4. The owner applies this change to the result. At its next checkpoint, it calls [`LastRecords::commit_into`], and
//!    stores the records and the result in one atomic batch.
//!
//! # Files
//!
//! - `effects`, `replacements`, `rows`: applying new records, and decoding them into the changes of rows.
//! - `key_records`, `packing`, `templates`, `notation`, `shared_rows`, `key_list`: the stored form.
//! - `reading`: the rows and the restored records of many keys.
//! - `omitted`, `rejected`, `marked`, `duplicates`, `hashed_deletions`: what is known about invalid and deleted keys.
//! - `erasure`, `former_keys`: removing erased keys, and finding their rows in the history.
//! - `migration`: checking that a change of the columns leaves all rows as they are.
//!
//! Invariant: the sum of all returned changes is the rows of the records that are stored now. See also
//! `docs/design/tables.md`.

mod duplicates;
mod effects;
mod erasure;
mod former_keys;
mod hashed_deletions;
mod key_list;
mod key_records;
mod marked;
mod migration;
mod notation;
mod omitted;
mod packing;
mod reading;
mod rejected;
mod replacements;
mod rows;
mod shared_rows;
mod templates;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::{DataflowError, KeyedChange, Keys, LastRows, RowVersion, ZBatch};
use daybook_handle::{Cut, Erasures, ShardClient};
use daybook_kv::{Tables, TablesBatch};
use daybook_record::{DecodedRecords, Record};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};

use self::duplicates::StrayRows;
use self::effects::Effects;
pub use self::former_keys::FormerKey;
use self::former_keys::FormerKeys;
pub use self::hashed_deletions::DeletionCursor;
use self::key_records::KeyRecords;
use self::omitted::Omitted;
use self::packing::Packing;
use self::reading::KeyVersions;
pub use self::shared_rows::CommittedRows;
use crate::PrimaryKeyFormat;
use crate::decode::{Change, Decoded, Decoder, Rejected, find_offset};
use crate::definition::TableDefinition;
use crate::error::RelationError;
use crate::relation::Relation;
use crate::scan_report::RecordCounts;
use crate::table::{LocatedValues, NOT_PRIMARY};
use crate::unfit_rows::UnfitRows;

/// The most keys in one part of a truncation, and in one batch of rows.
const PART_KEYS_MAX: usize = 8192;
const PART_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The keys that SQL gives to the records of these rows. `None` if a row cannot have one.
pub type KeysOfRows = Box<dyn Fn(&RecordBatch) -> Option<Vec<Bytes>> + Send>;

/// Records of one topic, in the order in which they must be applied.
pub type RecordsByPartition = BTreeMap<PartitionIndex, BTreeMap<Offset, Record>>;

/// Why the record at each position gives no row.
pub type RecordsWithoutRows = BTreeMap<(PartitionIndex, Offset), String>;

/// The changes of the rows, and the rejected records.
type Copied = (Vec<ZBatch>, Vec<Rejected>);

/// Keeps the last records of each key of a table, and computes how new records change its rows.
pub struct LastRecords {
    /// At least the records that are visible at this cut have been applied. A cut has the end of each partition at one
    /// LSN. The owner of this value advances it.
    pub position: Cut,
    /// All deletions that [`Self::forget`] has removed are visible at this LSN. So a transaction with an earlier
    /// snapshot cannot conclude that a key without records had no row. The owner of this value advances the LSN.
    pub forgotten_at: Lsn,
    relation: Arc<Relation>,
    topic: TopicId,
    decoder: Decoder,
    /// Decodes stored records again. Unlike `decoder`, it ignores the watermark, because these records were accepted
    /// before.
    stored_decoder: Decoder,
    rows: LastRows,
    packing: Packing,
    primary_key: Option<PrimaryKeyFormat>,
    /// The counts and lists of invalid records.
    omitted: Omitted,
    /// The record keys of deleted rows, for erasures. `None` unless the table is on disk and has a primary key.
    former_keys: Option<FormerKeys>,
    /// Counts the rows whose primary key is not what the key of their record says, to find duplicate primary keys.
    strays: StrayRows,
    keys_of_rows: Option<KeysOfRows>,
    /// The changes since [`Self::take_outranked`] that did not replace their row, because the key has a newer version
    /// in another partition.
    outranked: Vec<KeyedChange>,
    /// Records that give no row when they are applied, each with its reason. The owner sets them while it copies the
    /// records of a state that has omitted these rows.
    pub without_rows: RecordsWithoutRows,
}

/// Decoded records of one partition that are being applied.
pub struct RecordBatchChanges {
    partition: PartitionIndex,
    records: Vec<Record>,
    decoded: Decoded,
    located: Option<Box<LocatedValues>>,
    /// The changes that are not applied yet. The field `row` of each is an index into `records`.
    changes: VecDeque<KeyedChange>,
    /// The keys that the truncation at the front of `changes` has not reached.
    clearing: Option<Keys>,
    is_in_truncation: bool,
}

/// The last record of a key in one partition.
#[derive(Clone, Debug)]
pub struct KeyVersion {
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub time: TimestampMs,
    /// `None` for a deletion.
    pub record: Option<Record>,
}

/// What a lookup needs of the records that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wanted {
    /// Their partitions, offsets and timestamps. The records have no values.
    Positions,
    Records,
}

/// The stored records of some keys, as [`LastRecords::find`] returns them.
#[derive(Debug)]
pub struct FoundKeys {
    pub topic: TopicId,
    /// See [`LastRecords::position`].
    pub position: Cut,
    /// See [`LastRecords::forgotten_at`].
    pub forgotten_at: Lsn,
    /// A record whose key is not the one that SQL gives to its row.
    pub misplaced: Option<(PartitionIndex, Offset)>,
    /// The versions of each requested key. The records are unpacked, so they can be read with any definition of the
    /// table.
    keys: Vec<KeyVersions>,
}

impl LastRecords {
    /// Opens the state of a table with keys. Without `tables`, everything stays in memory.
    pub fn open(
        table: &TableDefinition,
        topic: TopicId,
        shard: &ShardClient,
        tables: Option<&Tables>,
    ) -> Result<Self, RelationError> {
        let relation = Arc::new(Relation::table(table.clone()));
        let (omitted, is_empty) = Omitted::open(table, topic, tables)?;
        let primary_key = table.key_columns().map(|_| PrimaryKeyFormat::of_table(table)).transpose();
        Ok(Self {
            position: Cut::empty(),
            forgotten_at: Lsn(0),
            decoder: relation.decoder(shard)?,
            stored_decoder: Decoder::table(table, shard)?,
            relation,
            topic,
            rows: LastRows::open(tables, is_empty)?,
            packing: Packing::open(table, tables)?,
            primary_key: primary_key.map_err(DataflowError::from)?,
            omitted,
            former_keys: tables.filter(|_| table.key_columns().is_some()).map(FormerKeys::open).transpose()?,
            strays: StrayRows::open(tables)?,
            keys_of_rows: None,
            outranked: Vec::new(),
            without_rows: BTreeMap::new(),
        })
    }

    /// Enables the detection of records whose keys differ from those that SQL would write for their rows.
    #[must_use]
    pub fn checking_keys(self, keys_of_rows: Option<KeysOfRows>) -> Self {
        Self { keys_of_rows, ..self }
    }

    /// Leaves the rows to the caller, instead of storing them with their keys. `statement` is the definition of the table.
    ///
    /// Each batch that the caller passes to [`Self::commit_into`] must also store all changes that were returned until
    /// then, in the table's [`crate::RowFormat`]. Such a state can be read only after this call, and only with columns
    /// that keep the values of the stored rows.
    pub fn sharing_rows(mut self, statement: &str, rows: CommittedRows) -> Result<Self, RelationError> {
        self.packing.share(statement, rows)?;
        Ok(self)
    }

    pub fn topic(&self) -> TopicId {
        self.topic
    }

    /// Decodes the next records of a partition. The result must be applied with [`Self::apply_part`].
    pub fn decode(
        &mut self,
        chunk: DecodedRecords,
        partition: PartitionIndex,
    ) -> Result<RecordBatchChanges, RelationError> {
        self.decoder.of_table().located = Some(Box::default());
        let decoded = self.decoder.decode_chunk(&chunk, self.partition(partition))?;
        let located = self.decoder.of_table().located.take();

        self.omitted.read += chunk.count();
        Ok(RecordBatchChanges { located, ..self.changes_of(partition, chunk.records, decoded) })
    }

    /// Applies the next changes of `batch`, and returns how the rows change. `None` when all are applied.
    pub fn apply_part(&mut self, batch: &mut RecordBatchChanges) -> Result<Option<ZBatch>, RelationError> {
        let Some(first) = batch.changes.front() else { return Ok(None) };
        // A change that `clears` is a truncation, so a part has either the ordinary changes before the next truncation,
        // or some keys of one truncation. After an erasure, a deletion can be stored under a hash of its key. It is
        // restored first, so that an older record cannot bring the row back.
        let next_changes = batch.changes.iter().take_while(|change| !change.clears);
        self.rows.load_keys(next_changes.clone())?;
        for change in next_changes {
            self.recall_deletions(&change.key)?;
        }

        let mut effects = Effects::new(&batch.records, self.topic, &self.packing, self.stored_decoder.of_table());
        batch.is_in_truncation = first.clears;
        if first.clears {
            let keys = batch.clearing.get_or_insert_with(|| self.rows.keys());
            let mut has_ended = false;
            while !has_ended && effects.key_count() < PART_KEYS_MAX && effects.bytes < PART_BYTES_MAX {
                match keys.next() {
                    Some(key) => self.rows.clear(first, &key?, &mut effects)?,
                    None => has_ended = true,
                }
            }
            if has_ended {
                self.omitted.forget_before(batch.partition, Offset(first.offset), true);
                batch.changes.pop_front();
                batch.clearing = None;
            }
        } else {
            while let Some(change) = batch.changes.pop_front_if(|change| !change.clears) {
                // True means that a version in another partition still determines the row. This change can nevertheless
                // have a large value that the other version omits.
                if self.rows.apply(&change, &mut effects)? {
                    effects.inherit_again(&change.key, &self.rows)?;
                    self.outranked.push(change);
                }
            }
        }

        self.omitted.superseded += self.rows.take_superseded();
        let replacements = effects.finish()?;
        self.changed_rows(replacements, Some(&*batch)).map(Some)
    }

    /// Applies the next records of a partition, for a caller that does not need the changes of the rows.
    pub fn apply(&mut self, chunk: DecodedRecords, partition: PartitionIndex) -> Result<(), RelationError> {
        let mut batch = self.decode(chunk, partition)?;
        while self.apply_part(&mut batch)?.is_some() {}
        self.outranked.clear();
        Ok(())
    }

    /// The changes since the last call that did not replace the row of their key, because that key has a newer version
    /// in another partition. A change is omitted if its partition now has the same value as that version.
    pub fn take_outranked(&mut self) -> Result<Vec<KeyedChange>, RelationError> {
        let mut outranked = Vec::new();
        for change in std::mem::take(&mut self.outranked) {
            let mut found = [self.read_key(change.key[..].into())?];
            self.unpack(&mut found)?;
            let [KeyVersions { mut versions, .. }] = found;

            let value = |records: &Option<KeyRecords>| records.as_ref().map(|records| records.last().value.clone());
            let current = versions.pop().and_then(|(_, records)| value(&records));
            let differs = |(version, records): &(RowVersion, Option<KeyRecords>)| {
                version.partition == change.partition && value(records) != current
            };
            outranked.extend(versions.iter().any(differs).then(|| change.clone()));
        }
        Ok(outranked)
    }

    /// Looks up the keys that records with these `keys` would change.
    pub fn find(&mut self, keys: &[Bytes], wanted: Wanted) -> Result<FoundKeys, RelationError> {
        let partition = self.partition(PartitionIndex(0));
        let mut found = Vec::with_capacity(keys.len());
        for key in self.stored_decoder.identities(keys, partition)? {
            let mut of_key = self.read_versions(key[..].into())?;
            if wanted == Wanted::Positions {
                of_key.versions.iter_mut().flat_map(|(_, records)| records).for_each(KeyRecords::remove_values);
            }
            of_key.versions.extend(self.hashed_deletions(&key)?.into_iter().map(|deletion| (deletion, None)));
            found.push(of_key);
        }
        self.unpack(&mut found)?;

        Ok(FoundKeys {
            topic: self.topic,
            position: self.position.clone(),
            forgotten_at: self.forgotten_at,
            misplaced: self.omitted.misplaced.first().map(|(position, _)| *position),
            keys: found,
        })
    }

    /// Loads the records that [`Self::find`] has returned from another instance, so that later changes apply to them.
    /// They have no rows here, so they serve only another call of [`Self::find`].
    pub fn restore(&mut self, found: FoundKeys) -> Result<(), RelationError> {
        for KeyVersions { key, versions } in found.keys {
            for (version, records) in versions {
                self.rows.restore(&key, RowVersion { row: records.as_ref().map(KeyRecords::encode), ..version })?;
            }
        }
        Ok(())
    }

    /// The keys as of this moment, for [`Self::copy_keys`].
    pub fn keys(&self) -> Keys {
        self.rows.keys()
    }

    /// Applies the records that `old` has for the next of its `keys`, as `erasures` leave them. `None` after the last key.
    /// The owner calls it to write a table again from its stored records, after a migration or an erasure.
    pub fn copy_keys(
        &mut self,
        old: &Self,
        keys: &mut Keys,
        erasures: Option<&Erasures>,
    ) -> Result<Option<Copied>, RelationError> {
        let Some(mut part) = old.next_keys(keys, PART_KEYS_MAX)? else { return Ok(None) };
        old.unpack(&mut part)?;

        let mut by_partition = RecordsByPartition::new();
        let mut lsns = BTreeMap::new();
        let mut deletions = Vec::new();
        let is_retyped =
            self.primary_key.as_ref().zip(old.primary_key.as_ref()).is_some_and(|(new, old)| !new.encodes_like(old));
        for KeyVersions { key, versions } in part {
            // With another type, the bytes of a deleted key can be those of a live one: 100.00 has the digits of 1.0000. So
            // the deletion is not copied, and neither are the records that it hides.
            let deletion = versions.iter().rposition(|(_, records)| is_retyped && records.is_none());
            // A record without a readable primary key is stored under a key that begins with `NOT_PRIMARY`. With the
            // new definition, it can get a primary key, and its deletion would then no longer hide it. So the versions
            // before the last deletion are not copied.
            let can_move = self.primary_key.is_some() && key.first() == Some(&NOT_PRIMARY);
            let hidden = versions.iter().rposition(|(_, records)| can_move && records.is_none()).unwrap_or(0);
            for (version, records) in versions.into_iter().skip(deletion.map_or(hidden, |at| at + 1)) {
                let Some(KeyRecords { partition, records, .. }) = records else {
                    deletions.push((key.clone(), version));
                    continue;
                };
                lsns.extend(records.iter().map(|stored| ((partition.0, stored.record.offset.0), stored.lsn)));
                let mut records = Vec::from_iter(records.into_iter().map(|stored| stored.record));
                erasures.inspect(|erasures| erasures.apply_all(self.partition(partition), &mut records));
                by_partition.entry(partition).or_default().extend(records.into_iter().map(|each| (each.offset, each)));
            }
        }

        // A deletion comes first, because it can hide the record of another partition.
        deletions.into_iter().try_for_each(|(key, version)| self.copy_deletion(&key, version, erasures.is_some()))?;

        self.copy_records(by_partition, |partition, offset| lsns[&(partition, offset)]).map(Some)
    }

    /// Applies the last records of some keys, which come from another state and not from the log. `lsn_of` gets the
    /// partition and the offset of each, and returns the LSN at which it was appended, or 0 if that is unknown.
    pub fn copy_records(
        &mut self,
        by_partition: RecordsByPartition,
        lsn_of: impl Fn(i32, i64) -> u64,
    ) -> Result<Copied, RelationError> {
        let mut changes = Vec::new();
        let mut rejected = Vec::new();
        for (partition, records) in by_partition {
            let records = Vec::from_iter(records.into_values());
            let decoded = self.stored_decoder.decode(&records, PartitionId { topic: self.topic, index: partition })?;
            let mut batch = self.changes_of(partition, records, decoded);

            // An update of a row without a key has removed the previous row already.
            batch.changes.retain(|change| change.row.is_some());
            batch.changes.iter_mut().for_each(|change| change.lsn = lsn_of(change.partition, change.offset));
            while let Some(change) = self.apply_part(&mut batch)? {
                changes.push(change);
            }
            rejected.extend(self.duplicates_in(&batch));
            rejected.append(&mut batch.decoded.rejected);
        }
        self.outranked.clear();
        Ok((changes, rejected))
    }

    /// Takes over from `old` the counts that cannot be computed from stored records, when a table is written again.
    /// After an erasure, the reasons for rejected records are discarded, because they can quote erased data.
    pub fn copy_counts(&mut self, old: &Self, is_erased: bool) {
        self.omitted.copy_from(&old.omitted, is_erased);
    }

    /// Notes that the log has lost records before they were applied.
    pub fn note_lost(&mut self, records: &Rejected) {
        self.omitted.add_without_key(records, true);
    }

    /// The records that were read, and those that the rows lack now.
    pub fn counts(&self) -> RecordCounts {
        self.omitted.counts(self.topic)
    }

    /// The number of keys that have no row, because their primary key cannot be read.
    pub fn omitted_rows(&self) -> u64 {
        self.omitted.rejected.omitted_rows()
    }

    /// The rows that have a placeholder now, in the place of a value that does not fit its column, or are missing.
    pub fn unfit_rows(&self) -> UnfitRows {
        self.omitted.unfit_rows()
    }

    /// Like [`Self::unfit_rows`], but `None` if they have not changed since the last call.
    pub fn take_unfit_rows(&mut self) -> Option<UnfitRows> {
        std::mem::take(&mut self.omitted.rejected.has_changed).then(|| self.unfit_rows())
    }

    /// The number of rows that a record in another partition has replaced or deleted. Queries report it in a notice.
    pub fn superseded(&self) -> u64 {
        self.omitted.superseded.max(0).unsigned_abs()
    }

    /// Forgets the oldest deleted keys of a partition, while `is_final` accepts their offset and timestamp. It also
    /// forgets the rejected records without a key before `start`.
    pub fn forget(
        &mut self,
        partition: PartitionIndex,
        start: Offset,
        is_final: &dyn Fn(i64, i64) -> bool,
    ) -> Result<(), RelationError> {
        self.omitted.forget_before(partition, start, false);
        Ok(self.rows.forget_deletions(partition.0, is_final)?)
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.rows.bytes() + self.packing.bytes() + self.strays.dirty_bytes()
    }

    /// The size of what is not committed.
    pub fn dirty_bytes(&self) -> usize {
        let former_bytes = self.former_keys.as_ref().map_or(0, FormerKeys::dirty_bytes);
        former_bytes
            + self.strays.dirty_bytes()
            + self.rows.dirty_bytes()
            + self.packing.dirty_bytes()
            + self.omitted.dirty_bytes()
    }

    /// Frees about half of the memory, as far as it is committed.
    pub fn evict(&mut self) {
        self.rows.evict();
        self.committed();
    }

    /// Puts the changes since the last commit into `batch`. The caller must commit `batch` before the next change, or
    /// drop this value.
    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), RelationError> {
        self.rows.commit_into(batch)?;
        self.former_keys.iter_mut().try_for_each(|former| former.commit_into(self.position.lsn, batch))?;
        self.strays.commit_into(batch).map_err(DataflowError::State)?;
        self.packing.commit_into(batch).map_err(DataflowError::State)?;
        Ok(self.omitted.commit_into(batch).map_err(DataflowError::State)?)
    }

    /// Frees the memory that lookups needed until the batch of [`Self::commit_into`] was committed.
    pub fn committed(&mut self) {
        if let Some(shared) = &mut self.packing.shared {
            shared.free_committed();
        }
    }

    fn partition(&self, index: PartitionIndex) -> PartitionId {
        PartitionId { topic: self.topic, index }
    }

    /// Turns decoded records into the changes that [`Self::apply_part`] applies. An invalid record is stored like a
    /// valid one, and its key is reported until a later record replaces it.
    fn changes_of(
        &mut self,
        partition: PartitionIndex,
        records: Vec<Record>,
        mut decoded: Decoded,
    ) -> RecordBatchChanges {
        // Each decoded change gets the index of its record as `row`, or `None` if it is a deletion. `kept` lists the
        // columns that it omits, which keep their earlier values. `clears` marks a truncation. `is_copy` means that the
        // table has no key, so the change adds or removes one of several equal rows.
        let mut without_change: HashSet<_> = decoded.rejected.iter().map(|rejected| rejected.offset).collect();
        let mut changes = VecDeque::new();
        for Change { key, row, offset, lsn, time, kept, clears, is_copy } in decoded.changes.take().unwrap_or_default()
        {
            // An update of a row without a key removes the previous row first. Its rejection is about the new row.
            let is_rejected = (row.is_some() || !is_copy) && without_change.remove(&offset);
            let index = || find_offset(&records, offset, |record| record.offset).expect("a change has a record");
            let row = (row.is_some() || is_rejected).then(index);
            let partition = partition.0;
            let offset = offset.0;
            let time_ms = time.0;
            changes.push_back(KeyedChange { key, row, partition, offset, lsn: lsn.0, time_ms, kept, clears, is_copy });
        }

        // The records that remain in `without_change` have no readable key, so no later record can replace them. They
        // are counted, unless a truncation in this batch follows them.
        let cleared_to = changes.iter().rfind(|change| change.clears).map_or(-1, |change| change.offset);
        for rejected in decoded.rejected.iter().filter(|rejected| without_change.contains(&rejected.offset)) {
            if rejected.offset.0 > cleared_to {
                self.omitted.add_without_key(rejected, false);
            }
        }
        RecordBatchChanges {
            partition,
            records,
            decoded,
            located: None,
            changes,
            clearing: None,
            is_in_truncation: false,
        }
    }
}

impl RecordBatchChanges {
    pub fn rejected(&self) -> &[Rejected] {
        &self.decoded.rejected
    }

    /// Whether the last part belonged to a truncation. Applying the partition again from any earlier offset then gives
    /// the same rows, so the state may be stored with such an offset.
    pub fn is_in_truncation(&self) -> bool {
        self.is_in_truncation
    }
}

impl FoundKeys {
    /// For each key, its last record in each partition. The last of them determines the row.
    pub fn into_versions(self) -> Vec<Arc<[KeyVersion]>> {
        let convert = |(version, records): (RowVersion, Option<KeyRecords>)| KeyVersion {
            partition: PartitionIndex(version.partition),
            offset: Offset(version.offset),
            time: TimestampMs(version.time_ms),
            record: records.map(|mut found| found.records.swap_remove(0).record),
        };
        self.keys.into_iter().map(|found| found.versions.into_iter().map(convert).collect()).collect()
    }
}
