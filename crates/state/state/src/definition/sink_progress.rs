//! What the log stores about each sink, so that it can continue after a restart or on another member.
//!
//! That is its progress, the records that it has not delivered yet, and its *parked rows*, which the target has
//! refused. Each run of a sink claims a higher *epoch*, and the progress of an older one is refused. The state exists
//! for as long as the sink is defined.
//!
//! Stored bytes are copies, so that they do not keep a whole entry in memory.
//!
//! A *sink* delivers the rows of a query to a target. `progress`, `position` and `report` are bytes that only the sink
//! interprets. A restore from a backup, or the *promotion* of a second region, can lose the last entries of the log.
//! The `changed` keys are those that the next checkpoint must write to disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use daybook_command::{NeededRecords, SinkChange, SinkRefusal};
use daybook_types::codec::{Codec, DecodeError, Trailing};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use serde::{Deserialize, Serialize};

const FORMAT_VERSION: u8 = 1;
/// Limits the work of one command. The runtime has a lower limit.
const PARKED_MAX: usize = 32_768;
/// The number under which a [`StoredSink`] is stored. Parked rows have the other numbers.
const HEAD: u64 = 0;

/// All sinks that have begun to run.
#[derive(Debug, Default)]
pub struct SinkProgress {
    sinks: BTreeMap<String, (StoredSink, BTreeMap<u64, StoredParkedRow>)>,
    changed: BTreeSet<(String, u64)>,
}

/// The last requests of users since this process began, by the names of the sinks.
pub type SinkRequests = BTreeMap<String, SinkRequest>;

/// The fields of a [`StoredSink`] with which users ask the sink for something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkRequest {
    pub flush: Lsn,
    pub parked_edited: Lsn,
}

/// What [`SinkChange`] has stored about one sink.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct StoredSink {
    pub epoch: u32,
    pub progress: Bytes,
    /// The first offsets that the sink has not delivered. Retention keeps the records from there on.
    pub needed: Option<NeededRecords>,
    /// The position of a sink that writes records or events to this cluster.
    pub position: Bytes,
    pub report: Bytes,
    /// The last request to commit.
    pub flush_requested: Lsn,
    /// The last request to retry or skip.
    pub parked_edited: Lsn,
    /// Set if a restore or a promotion has lost entries after `progress` was stored: the ends of the needed partitions
    /// in what remained.
    pub restored_ends: Option<Vec<Offset>>,
    /// How many offsets the sink still needed in topics that were deleted. It only grows.
    pub deleted_offsets: u64,
    #[codec(skip)]
    pub parked_count: u64,
    /// The LSN of the last [`SinkChange::Mark`], at which a sink that appends the rows of a view ends a batch. A
    /// restore moves it to the last entry that remained.
    #[codec(with = Trailing)]
    pub mark: Option<Lsn>,
}

#[derive(Clone, Debug, Serialize, Deserialize, Codec)]
#[codec(version = FORMAT_VERSION)]
pub struct StoredParkedRow {
    pub row: Bytes,
    pub is_retried: bool,
}

impl StoredSink {
    pub fn request(&self) -> SinkRequest {
        SinkRequest { flush: self.flush_requested, parked_edited: self.parked_edited }
    }
}

impl SinkProgress {
    pub fn get(&self, name: &str) -> StoredSink {
        let found = self.sinks.get(name);
        found.map(|(sink, rows)| StoredSink { parked_count: rows.len() as u64, ..sink.clone() }).unwrap_or_default()
    }

    pub fn parked(&self, name: &str) -> BTreeMap<u64, StoredParkedRow> {
        self.sinks.get(name).map(|(_, rows)| rows.clone()).unwrap_or_default()
    }

    /// The first offset that any sink still needs.
    pub fn needed_from(&self, partition: PartitionId) -> Option<Offset> {
        let needed = self.sinks.values().filter_map(|(sink, _)| sink.needed.as_ref());
        let of_topic = needed.filter(|needed| needed.topic == partition.topic);
        of_topic.map(|needed| needed.from.get(partition.index.0 as usize).copied().unwrap_or_default()).min()
    }

    /// Applies everything except the records of the change.
    pub fn update(&mut self, name: &str, lsn: Lsn, change: &SinkChange) -> Result<u64, SinkRefusal> {
        self.check(name, change)?;

        let (sink, rows) = self.sinks.entry(name.to_owned()).or_default();
        let mut ids = Vec::new();
        match change {
            SinkChange::Claim { epoch_min } => sink.epoch = sink.epoch.saturating_add(1).max(*epoch_min),
            SinkChange::Advance { progress, needed, parked, .. } => {
                sink.progress = Bytes::copy_from_slice(progress);
                sink.needed = needed.clone();
                sink.restored_ends = None;
                for (id, row) in parked.iter().filter(|(id, _)| *id != HEAD) {
                    match row {
                        Some(row) => {
                            rows.insert(*id, StoredParkedRow { row: Bytes::copy_from_slice(row), is_retried: false })
                        }
                        None => rows.remove(id),
                    };
                    ids.push(*id);
                }
            }
            SinkChange::Append { position, .. } | SinkChange::AppendEvents { position, .. } => {
                sink.position = Bytes::copy_from_slice(position);
            }
            SinkChange::Report { report } => sink.report = Bytes::copy_from_slice(report),
            SinkChange::Flush => sink.flush_requested = lsn,
            SinkChange::Mark { .. } => sink.mark = Some(lsn),
            SinkChange::Retry { id } | SinkChange::Skip { id } => {
                sink.parked_edited = lsn;
                let chosen = id.map_or(0..=u64::MAX, |id| id..=id);
                for (id, row) in rows.range_mut(chosen.clone()) {
                    row.is_retried = true;
                    ids.push(*id);
                }
                if matches!(change, SinkChange::Skip { .. }) {
                    rows.retain(|id, _| !chosen.contains(id));
                }
            }
        }

        // The proposer gets its new epoch, the LSN of its mark, or else the number of parked rows that have changed.
        let answer = match change {
            SinkChange::Claim { .. } => sink.epoch.into(),
            SinkChange::Mark { .. } => lsn.0,
            _ => ids.len() as u64,
        };
        self.changed.extend(ids.into_iter().chain([HEAD]).map(|id| (name.to_owned(), id)));
        Ok(answer)
    }

    /// Fails if [`Self::update`] would refuse the change.
    pub fn check(&self, name: &str, change: &SinkChange) -> Result<(), SinkRefusal> {
        let (SinkChange::Advance { epoch, .. }
        | SinkChange::Append { epoch, .. }
        | SinkChange::AppendEvents { epoch, .. }
        | SinkChange::Mark { epoch }) = change
        else {
            return Ok(());
        };
        let (_, rows) = self.sinks.get(name).filter(|(sink, _)| sink.epoch == *epoch).ok_or(SinkRefusal::Fenced)?;

        let SinkChange::Advance { parked, .. } = change else { return Ok(()) };
        let added = parked.iter().filter(|(id, row)| row.is_some() && !rows.contains_key(id)).count();
        if rows.len() + added > PARKED_MAX { Err(SinkRefusal::TooManyParked) } else { Ok(()) }
    }

    pub fn forget(&mut self, name: &str) {
        if let Some((_, rows)) = self.sinks.remove(name) {
            self.changed.extend(rows.into_keys().chain([HEAD]).map(|id| (name.to_owned(), id)));
        }
    }

    /// Keeps the progress and the parked rows of a renamed sink.
    pub fn rename(&mut self, name: &str, to: &str) {
        let Some((sink, rows)) = self.sinks.remove(name) else { return };
        for id in rows.keys().chain(&[HEAD]) {
            self.changed.extend([(name.to_owned(), *id), (to.to_owned(), *id)]);
        }
        self.sinks.insert(to.to_owned(), (sink, rows));
    }

    /// Records what the sinks of a deleted topic had not delivered. `ends` has the end of each of its partitions.
    pub fn note_deleted_topic(&mut self, topic: TopicId, ends: &[Offset]) {
        for (name, (sink, _)) in &mut self.sinks {
            let Some(needed) = sink.needed.as_ref().filter(|needed| needed.topic == topic) else { continue };
            for (index, end) in ends.iter().enumerate() {
                let from = needed.from.get(index).copied().unwrap_or_default().min(*end);
                sink.deleted_offsets = sink.deleted_offsets.saturating_add(end.0.abs_diff(from.0));
            }
            self.changed.insert((name.clone(), HEAD));
        }
    }

    /// Records that the targets can contain rows of the entries after `last`, which were lost.
    pub fn note_lost_entries(&mut self, last: Lsn, ends_of: impl Fn(TopicId) -> Vec<Offset>) {
        for (name, (sink, _)) in &mut self.sinks {
            if sink.restored_ends.is_none() {
                sink.mark = sink.mark.map(|_| last);
            }
            let ends = sink.needed.as_ref().map(|needed| ends_of(needed.topic));
            sink.restored_ends.get_or_insert(ends.unwrap_or_default());
            self.changed.insert((name.clone(), HEAD));
        }
    }

    /// Lets the sinks that have delivered all records before the skipped offsets `gap` need none of those.
    pub(crate) fn move_across(&mut self, partition: PartitionId, gap: &Range<Offset>) {
        for (name, (sink, _)) in &mut self.sinks {
            let needed = sink.needed.as_mut().filter(|needed| needed.topic == partition.topic);
            let from = needed.and_then(|needed| needed.from.get_mut(partition.index.0 as usize));
            if let Some(from) = from.filter(|from| gap.contains(&**from)) {
                *from = gap.end;
                self.changed.insert((name.clone(), HEAD));
            }
        }
    }

    /// The keys of all stored values.
    pub fn keys(&self) -> impl Iterator<Item = (String, u64)> {
        self.sinks.iter().flat_map(|(name, (_, rows))| rows.keys().chain(&[HEAD]).map(|id| (name.clone(), *id)))
    }

    pub fn take_changed_keys(&mut self) -> BTreeSet<(String, u64)> {
        std::mem::take(&mut self.changed)
    }

    pub fn encode(&self, name: &str, id: u64) -> Option<Bytes> {
        let (sink, rows) = self.sinks.get(name)?;
        if id == HEAD { Some(sink.encode()) } else { rows.get(&id).map(StoredParkedRow::encode) }
    }

    pub fn restore(&mut self, name: String, id: u64, value: Bytes) -> Result<(), DecodeError> {
        let (sink, rows) = self.sinks.entry(name).or_default();
        if id == HEAD {
            *sink = StoredSink::decode(value)?;
        } else {
            rows.insert(id, StoredParkedRow::decode(value)?);
        }
        Ok(())
    }
}
