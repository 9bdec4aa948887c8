//! The *parked* rows of a running sink: those that its target has refused, and that wait for a retry.
//!
//! One bad row must not stop a sink. So the sink stores it in the log and continues, and users see it in
//! `daybook.parked_rows`. [`Parking`] is the copy in memory, which decides when a row is due and collects the changes
//! for the log.
//!
//! An upsert is parked as its key and a record as its offset, so a retry reads the row again, whatever its size and its
//! columns are by then. A row that is sent again stays in the log until that write is committed.
//!
//! A sink either sends *upserts*, which replace the row of a key, or *appends*. An append is identified by its
//! `Origin`: the partition and offset of its record, and its *ordinal* among the rows of that record. Appends with the
//! same key must stay in order, so later ones are parked behind a refused one.
//!
//! A refused row is sent again without a request, after pauses that double. All pauses end at multiples of their length, so
//! rows that the target accepts only together are also sent together.
//!
//! A *growing result* is a view whose new rows are appended. The *position* is what the target stores with each commit.
//! It names the parked appends, so that they survive a restore of the log.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use daybook_connector_api::sink::{Origin, ParkedAppend, ParkedAppends, RefusedRow, TargetError};
use daybook_handle::StoredParkedRow;
use daybook_types::{Lsn, TimestampMs};
use daybook_view::RowKey;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::fault::Fault;
use crate::progress::unreadable;
use crate::table_progress::ONLY_TABLE;

const FORMAT_VERSION: u8 = 1;
const ROWS_MAX: usize = 10_000;
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most that is stored of the text of a parked row, and of its reason.
const TEXT_BYTES_MAX: usize = 1024;
/// How many parked appends a position names. Every commit stores them in the target.
const LISTED_MAX: usize = 32;
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause grows to about four minutes.
const RETRY_DOUBLINGS_MAX: u32 = 8;
const LOST_REASON: &str = "it was parked in entries that a restore has lost; retry it to see its data and the reason";
/// The ordinal of a parked record whose rows are unknown.
pub(crate) const WHOLE_RECORD: u32 = u32::MAX;
/// The ordinal of an entry that stands for lost records. It holds no record, and can only be skipped.
pub(crate) const LOST_RECORDS: u32 = u32::MAX - 1;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum RowId {
    Upsert(RowKey),
    Append(Origin),
    /// An upsert of a sink with several tables, with the id of its table.
    TableUpsert(String, RowKey),
    /// An append of a growing result, with all its values, because it cannot be read again.
    Computed(Origin, RowKey),
    /// Not a row. It reports that the target has lost rows that were appended, and can only be skipped.
    EmptiedTarget,
    /// Not a row. It reports that the topic was deleted with undelivered records, and can only be skipped.
    DeletedTopic,
    /// Not a row. It reports that the target can have changes which a restore has lost. A skip removes it, and so
    /// does a load of all tables.
    LostChanges,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Parked {
    pub row: RowId,
    /// A hash of the key of an append whose order matters.
    pub order_key: Option<u128>,
    /// Whether the target has not seen it, because an earlier row with its key is parked.
    pub is_waiting: bool,
    pub is_delete: bool,
    pub lsn: Lsn,
    pub time: TimestampMs,
    pub shown: String,
    pub reason: String,
}

#[derive(Default)]
pub(crate) struct Parking {
    rows: BTreeMap<u64, Parked>,
    ids: HashMap<RowId, u64>,
    /// The parked rows that were sent again since the last commit. That commit removes them.
    delivered: BTreeMap<u64, Parked>,
    /// The ids of the rows whose retry is due.
    retried: BTreeSet<u64>,
    /// The ids of the rows whose retry a user has requested. The log has that request until the row is stored again.
    requested: BTreeSet<u64>,
    /// How often each row has become due without a request.
    attempts: HashMap<u64, u32>,
    /// How many of the shortest pauses have passed while rows were parked, and when the last one ended.
    ticks: u64,
    ticked_at: Option<Instant>,
    /// The changes that the log does not have yet, by id: an encoded row, or `None` if it was removed.
    changes: BTreeMap<u64, Option<Bytes>>,
    bytes: usize,
}

impl RowId {
    pub fn upsert(table: &str, key: RowKey) -> Self {
        if table == ONLY_TABLE { Self::Upsert(key) } else { Self::TableUpsert(table.to_owned(), key) }
    }

    /// The id of the table and the key. `None` for an append.
    pub fn as_upsert(&self) -> Option<(&str, &RowKey)> {
        match self {
            Self::Upsert(key) => Some((ONLY_TABLE, key)),
            Self::TableUpsert(table, key) => Some((table, key)),
            Self::Append(_) | Self::Computed(..) | Self::EmptiedTarget | Self::DeletedTopic | Self::LostChanges => None,
        }
    }

    pub fn table(&self) -> Option<&str> {
        self.as_upsert().map(|(table, _)| table)
    }
}

impl Parked {
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        match bytes {
            [FORMAT_VERSION, rest @ ..] => postcard::from_bytes(rest).map_err(unreadable),
            _ => Err(unreadable("a parked row has an unknown format")),
        }
    }

    /// The row for one that only the target's position still names.
    pub fn lost(listed: ParkedAppend, lsn: Lsn, time: TimestampMs) -> Self {
        Self {
            row: RowId::Append(listed.origin),
            order_key: listed.order_key.map(|key| key.as_u128()),
            is_waiting: listed.is_waiting,
            is_delete: false,
            lsn,
            time,
            shown: format!(r#"{{"partition":{},"offset":{}}}"#, listed.origin.partition.0, listed.origin.offset),
            reason: if listed.is_waiting { RefusedRow::WAITING } else { LOST_REASON }.to_owned(),
        }
    }

    pub fn origin(&self) -> Option<Origin> {
        if let RowId::Append(origin) | RowId::Computed(origin, _) = self.row { Some(origin) } else { None }
    }

    /// Whether it stands for records that were removed before the sink read them, or that a restore has lost.
    pub fn is_loss(&self) -> bool {
        matches!(self.row, RowId::DeletedTopic | RowId::LostChanges)
            || self.origin().is_some_and(|origin| origin.ordinal == LOST_RECORDS)
    }

    fn bytes(&self) -> usize {
        let id_bytes = match &self.row {
            RowId::Upsert(values) | RowId::TableUpsert(_, values) | RowId::Computed(_, values) => values.len(),
            RowId::Append(_) | RowId::EmptiedTarget | RowId::DeletedTopic | RowId::LostChanges => 0,
        };
        self.shown.len() + self.reason.len() + id_bytes
    }
}

impl Parking {
    pub fn restore(stored: BTreeMap<u64, StoredParkedRow>) -> Result<Self, Fault> {
        let mut parking = Self::default();
        for (id, StoredParkedRow { row, is_retried }) in stored {
            parking.insert(id, Parked::decode(&row)?);
            parking.retried.extend(is_retried.then_some(id));
        }
        parking.requested.clone_from(&parking.retried);
        Ok(parking)
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether an upsert of the table with this id is parked.
    pub fn has_rows_of(&self, table: &str) -> bool {
        self.rows().any(|parked| parked.row.table() == Some(table))
    }

    /// Like [`Self::has_rows_of`], but a row also counts while its delivery is not committed.
    pub fn stores_rows_of(&self, table: &str) -> bool {
        self.ids.keys().any(|row| row.table() == Some(table))
    }

    pub fn keys_of(&self, table: &str) -> Vec<RowKey> {
        let upserts = self.rows().filter_map(|parked| parked.row.as_upsert());
        upserts.filter(|(own, _)| *own == table).map(|(_, key)| key.clone()).collect()
    }

    /// Replaces each parked key of `table` by the listed ones, and makes those due. No delivery may be uncommitted.
    pub fn replace_keys(
        &mut self,
        table: &str,
        keys: impl Iterator<Item = (RowKey, Vec<RowKey>)>,
        last_id: &mut u64,
    ) -> Result<(), Fault> {
        assert!(self.delivered.is_empty(), "only a commit removes a row that was sent");
        // A new key can equal another old one, so all old keys leave first.
        let mut replacing = Vec::new();
        for (old, new) in keys.filter(|(old, new)| std::slice::from_ref(old) != new) {
            let old = RowId::upsert(table, old);
            let parked = &self.rows[&self.ids[&old]];
            replacing.extend(new.into_iter().map(|key| Parked { row: RowId::upsert(table, key), ..parked.clone() }));
            self.deliver(&old);
        }
        self.remove_delivered();

        replacing.into_iter().try_for_each(|parked| self.park(parked, last_id))?;
        self.retry_where(|parked| parked.row.table() == Some(table));
        Ok(())
    }

    pub fn contains(&self, row: &RowId) -> bool {
        self.ids.contains_key(row)
    }

    /// Returns where each parked append is in its topic. Includes the rows whose delivery is not committed yet.
    pub fn origins(&self) -> impl Iterator<Item = Origin> {
        let origins = self.ids.keys().filter_map(|row| if let RowId::Append(at) = row { Some(*at) } else { None });
        origins.filter(|origin| origin.ordinal != LOST_RECORDS)
    }

    pub fn rows(&self) -> impl Iterator<Item = &Parked> {
        self.rows.values()
    }

    pub fn reason_of(&self, row: &RowId) -> Option<&str> {
        Some(&self.rows.get(self.ids.get(row)?)?.reason)
    }

    /// Describes the parked appends for the position in the target.
    pub fn appends(&self) -> ParkedAppends {
        let mut appends = ParkedAppends::default();
        for parked in
            self.rows.values().rev().filter(|parked| !matches!(parked.row, RowId::EmptiedTarget | RowId::DeletedTopic))
        {
            // A sink has either only appends or only upserts.
            let Some(origin) = parked.origin() else { break };
            if appends.latest.len() < LISTED_MAX {
                let order_key = parked.order_key.map(Uuid::from_u128);
                appends.latest.push(ParkedAppend { origin, order_key, is_waiting: parked.is_waiting });
            } else {
                let offset = origin.offset.0;
                let range = appends.earlier.entry(origin.partition.0).or_insert(offset..offset);
                *range = range.start.min(offset)..range.end.max(offset + 1);
            }
        }

        appends.latest.reverse();
        appends
    }

    /// The keys whose later appends must wait.
    pub fn blocked_keys(&self) -> HashSet<u128> {
        self.rows.values().filter_map(|parked| parked.order_key).collect()
    }

    /// A row that was parked before keeps its id.
    pub fn park(&mut self, mut parked: Parked, last_id: &mut u64) -> Result<(), Fault> {
        parked.shown = shortened(&parked.shown);
        parked.reason = shortened(&parked.reason);
        self.deliver(&parked.row);
        if self.rows.len() >= ROWS_MAX || self.bytes + parked.bytes() > BYTES_MAX {
            return Err(TargetError::Invalid(format!(
                "too many rows would be parked (at most {ROWS_MAX} rows or {} MiB); correct the cause, then retry or skip \
                 the parked rows. The next reason is: {}",
                BYTES_MAX >> 20,
                parked.reason
            ))
            .into());
        }

        let id = self.ids.get(&parked.row).copied().unwrap_or(*last_id + 1);
        *last_id = id.max(*last_id);

        // A retry with the same result adds nothing to the log, and keeps the time of the first refusal.
        let was_requested = self.requested.remove(&id);
        let is_same = |earlier: &Parked| {
            earlier.shown == parked.shown && earlier.reason == parked.reason && earlier.is_delete == parked.is_delete
        };
        if let Some(earlier) = self.delivered.remove(&id).filter(|earlier| !was_requested && is_same(earlier)) {
            self.insert(id, earlier);
            return Ok(());
        }

        let mut encoded = vec![FORMAT_VERSION];
        postcard::to_extend(&parked, &mut encoded).expect("a vector takes any value");
        self.changes.insert(id, Some(encoded.into()));
        self.insert(id, parked);
        Ok(())
    }

    /// The next commit removes the row, unless it is parked again.
    pub fn deliver(&mut self, row: &RowId) {
        if let Some((id, parked)) = self.ids.get(row).and_then(|id| self.rows.remove_entry(id)) {
            self.bytes -= parked.bytes();
            self.retried.remove(&id);
            self.delivered.insert(id, parked);
        }
    }

    pub fn deliver_where(&mut self, is_chosen: impl Fn(u64, &Parked) -> bool) {
        let chosen = self.rows.iter().filter(|(id, parked)| is_chosen(**id, parked));
        Vec::from_iter(chosen.map(|(_, parked)| parked.row.clone())).iter().for_each(|row| self.deliver(row));
    }

    pub fn delivered(&self) -> Vec<u64> {
        self.delivered.keys().copied().collect()
    }

    pub fn remove_delivered(&mut self) {
        for (id, parked) in std::mem::take(&mut self.delivered) {
            self.ids.remove(&parked.row);
            self.attempts.remove(&id);
            self.requested.remove(&id);
            self.changes.insert(id, None);
        }
    }

    /// Makes the rows due whose pause has ended at `now`.
    pub fn end_pauses(&mut self, now: Instant) {
        if self.rows.is_empty() {
            self.ticked_at = None;
            return;
        }
        if now < *self.ticked_at.get_or_insert(now) + RETRY_PAUSE_MIN {
            return;
        }
        self.ticked_at = Some(now);
        self.ticks += 1;

        // A record that is gone, or over which the query fails, would give the same result again.
        let is_refused = |parked: &Parked| parked.origin().is_none_or(|origin| origin.ordinal < LOST_RECORDS);
        for (id, _) in self.rows.iter().filter(|(_, parked)| is_refused(parked)) {
            let attempts = self.attempts.entry(*id).or_default();
            if self.ticks.is_multiple_of(1 << *attempts) {
                *attempts = RETRY_DOUBLINGS_MAX.min(*attempts + 1);
                self.retried.insert(*id);
            }
        }
    }

    /// Makes all rows due.
    pub fn retry_all(&mut self) {
        self.retried.extend(self.rows.keys());
    }

    pub fn retry_where(&mut self, is_chosen: impl Fn(&Parked) -> bool) {
        self.retried.extend(self.rows.iter().filter(|(_, parked)| is_chosen(parked)).map(|(id, _)| *id));
    }

    /// The rows to send now, oldest first. Those behind a refused row follow only after it was accepted or skipped.
    pub fn due(&self) -> Vec<RowId> {
        let mut due = Vec::new();
        let mut blocked = HashSet::new();
        for (id, parked) in &self.rows {
            if (parked.is_waiting || self.retried.contains(id))
                && parked.order_key.is_none_or(|key| !blocked.contains(&key))
            {
                due.push(parked.row.clone());
            }
            blocked.extend(parked.order_key.filter(|_| !parked.is_waiting));
        }
        due
    }

    pub fn has_changes(&self) -> bool {
        !self.changes.is_empty() || !self.delivered.is_empty()
    }

    /// Whether all parked rows were handed to the log.
    pub fn is_saved(&self) -> bool {
        self.changes.is_empty()
    }

    pub fn take_changes(&mut self) -> Vec<(u64, Option<Bytes>)> {
        std::mem::take(&mut self.changes).into_iter().collect()
    }

    fn insert(&mut self, id: u64, parked: Parked) {
        self.bytes += parked.bytes();
        self.ids.insert(parked.row.clone(), id);
        self.rows.insert(id, parked);
    }
}

pub(crate) fn shortened(text: &str) -> String {
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    text[..end].replace('\0', "\\0") + if end < text.len() { "…" } else { "" }
}
