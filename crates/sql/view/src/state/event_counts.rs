//! Counts the rows that the query of a sink of events has produced for each cause, stream and type.
//!
//! After its query is replaced, such a sink must not append the events of a cause again. But one cause can have several
//! equal-looking events, and a join can add one at any time. For example, an order has two parts, and each gives an event
//! `ToPick`. The query is replaced between them. The second row is new only because the new query has already produced
//! the first one. So the sink compares these counts with the number of events that it has appended.
//!
//! Invariant: the counts are stored in the same checkpoint as the outbox, and include all rows of the state.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use daybook_connector_statements::sink::events::IDENTIFYING_COLUMNS;
use daybook_dataflow::ZBatch;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_types::Lsn;
use daybook_types::codec::Codec;
use xxhash_rust::xxh3::xxh3_128;

use crate::state::failing_rows::malformed;
use crate::store::row_codec::RowCodec;
use crate::types::columns::{nullable, with_columns};
use crate::types::run_error::{RunError, cannot_encode, state_failed};

const FORMAT_VERSION: u8 = 1;
const TABLE: &str = "event counts";
/// The approximate memory of an entry.
const ENTRY_BYTES: usize = 128;

pub(super) struct EventCounts {
    table: KvTable,
    /// Encodes the identifying columns.
    codec: RowCodec,
    /// The entries that have changed since the last checkpoint, by the hash of those columns.
    unstored: BTreeMap<u128, Counts>,
}

#[derive(Default, Codec)]
#[codec(version = FORMAT_VERSION)]
struct Counts {
    delivered: i64,
    /// The later rows, by the mark after which they were added.
    runs: Vec<(Lsn, i64)>,
}

impl EventCounts {
    /// `schema` has the columns of the query. The sink reports a missing one.
    pub fn open(tables: &Tables, schema: &Schema) -> Result<Self, RunError> {
        let columns = Vec::from_iter(IDENTIFYING_COLUMNS.iter().filter_map(|name| schema.index_of(name).ok()));
        let identifying = nullable(schema).project(&columns).map_err(cannot_encode)?;
        Ok(Self {
            table: tables.table(TABLE).map_err(state_failed)?,
            codec: RowCodec::new(Arc::new(identifying), None).map_err(cannot_encode)?,
            unstored: BTreeMap::new(),
        })
    }

    /// Counts rows that were added after the mark `run`, or else are before the mark `delivered`.
    pub fn add(&mut self, changes: &ZBatch, run: Option<Lsn>, delivered: Lsn) -> Result<(), RunError> {
        for (hash, copies) in self.hashes(&changes.rows)?.into_iter().zip(&changes.weights) {
            let counts = match self.unstored.entry(hash) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(stored(&self.table, hash)?),
            };

            counts.delivered = counts.before(delivered);
            counts.runs.retain(|(mark, _)| *mark >= delivered);
            match (run, counts.runs.last_mut()) {
                (None, _) => counts.delivered += copies,
                (Some(run), Some((mark, count))) if *mark == run => *count += copies,
                (Some(run), _) => counts.runs.push((run, *copies)),
            }
        }
        Ok(())
    }

    /// For each of `rows`, how many rows with its cause, stream and type were added up to `mark`.
    pub fn before(&self, rows: &RecordBatch, mark: Lsn) -> Result<Vec<usize>, RunError> {
        let count_of = |hash: u128| {
            let count = match self.unstored.get(&hash) {
                Some(counts) => counts.before(mark),
                None => stored(&self.table, hash)?.before(mark),
            };
            Ok(usize::try_from(count).unwrap_or(0))
        };
        self.hashes(rows)?.into_iter().map(count_of).collect()
    }

    pub fn dirty_bytes(&self) -> usize {
        self.unstored.len() * ENTRY_BYTES
    }

    /// The caller must commit `batch` and call [`Self::committed`], or drop this value.
    pub fn commit_into(&self, batch: &mut TablesBatch) -> Result<(), RunError> {
        let put = |(hash, counts): (&u128, &Counts)| batch.put(&self.table, &hash.to_be_bytes(), counts.encode());
        self.unstored.iter().try_for_each(put).map_err(state_failed)
    }

    pub fn committed(&mut self) {
        self.unstored.clear();
    }

    fn hashes(&self, rows: &RecordBatch) -> Result<Vec<u128>, RunError> {
        let encoded = self.codec.encode(&with_columns(rows, self.codec.schema())?).map_err(cannot_encode)?;
        Ok((0..rows.num_rows()).map(|row| xxh3_128(encoded.row(row))).collect())
    }
}

impl Counts {
    fn before(&self, mark: Lsn) -> i64 {
        self.delivered + self.runs.iter().filter(|(run, _)| *run < mark).map(|(_, count)| count).sum::<i64>()
    }
}

fn stored(table: &KvTable, hash: u128) -> Result<Counts, RunError> {
    let found = table.get(&hash.to_be_bytes()).map_err(state_failed)?;
    Ok(found.map(Counts::decode).transpose().map_err(malformed)?.unwrap_or_default())
}
