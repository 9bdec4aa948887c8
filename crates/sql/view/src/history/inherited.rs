//! The changes that a state inherits from the state that it has replaced.
//!
//! For example, a sink has committed LSN 90, and its view is replaced at LSN 100. The new state inherits these changes:
//!
//! ```text
//! 93, 97   the steps of the earlier state that a reader has not stored
//! 100      the *difference*: the earlier rows that the new state lacks (-1), and the rows that only it has (+1)
//! ```
//!
//! The two states can have other columns. An old step keeps the columns of its time, and is converted when it is read.
//! The difference has values only in the *common* columns, which both states have.
//!
//! The changes have a store of their own. They can contain the data of an erased person, which then disappears with
//! that directory, and without writing the files of the state again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use datafusion::arrow::array::{RecordBatch, new_null_array};
use datafusion::arrow::datatypes::{Field, FieldRef, Schema, SchemaRef};
use daybook_dataflow::ZBatch;
use daybook_handle::Erasures;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_types::{Lsn, TimestampMs, TopicId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::held::malformed;
use super::{Change, HistoryGap, Piece, decode_change, encode_change};
use crate::store::row_codec::RowCodec;
use crate::types::columns::{batch_of, converted, decode_schema, encode_schema, position_of};
use crate::types::continuity::{Need, continued_at};
use crate::types::run_error::{RunError, cannot_encode, state_failed};

/// Has the pieces by their numbers, and the keys below.
const TABLE: &str = "handover";
const SUBJECT: &[u8] = b"subject";
const SUMMARY: &[u8] = b"summary";
const EARLIER_COLUMNS: &[u8] = b"earlier columns";
const COLUMNS: &[u8] = b"columns";

/// What is known about a switch when it begins.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Subject {
    /// Set if only this sink passes from one state to the other, because it has got another input.
    pub sink: Option<Uuid>,
    /// The names of the states that the readers have before `at`, and from `at` on. They can be equal.
    pub earlier: Option<String>,
    pub input: String,
    pub at: Lsn,
    /// No reader needs the changes up to this LSN.
    pub oldest: Lsn,
    /// The earlier rows stay the same up to this LSN, even if their checkpoint is older.
    pub unchanged_until: Lsn,
    /// The fingerprint of the earlier view, and the checksum of the records that it has missed.
    pub earlier_result: Option<[u64; 2]>,
    /// The topics of both states. Their rows have no record that was erased up to `free_of_erased_up_to`.
    pub topics: BTreeSet<TopicId>,
    pub free_of_erased_up_to: Lsn,
    /// Whether a sink cannot continue without these changes, so that no limit applies to their size.
    pub is_required: bool,
}

/// It is stored last, so a store without it is incomplete.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub subject: Subject,
    /// It has all changes after `oldest` and up to `end`. If the new state has skipped the LSN `at`, `end` is later.
    pub oldest: Lsn,
    pub end: Lsn,
    /// The ids of the earlier and of the new history.
    pub histories: Option<[u64; 2]>,
    /// The names that the common columns have in the new state. `None` if both have the same columns.
    pub common_columns: Option<BTreeSet<String>>,
    /// The earlier results with the same columns: see [`Subject::earlier_result`].
    pub earlier_results: Vec<[u64; 2]>,
    pub pieces: Vec<PieceHead>,
}

/// A [`Piece`] without its rows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PieceHead {
    pub lsn: Lsn,
    pub time: TimestampMs,
    pub after: Lsn,
    pub skips_lsns: bool,
    pub is_empty: bool,
    #[serde(default)]
    pub has_earlier_columns: bool,
}

/// The store of one switch.
#[derive(Clone, Debug)]
pub(crate) struct InheritedStore {
    tables: Tables,
    table: KvTable,
}

/// The complete changes of one switch.
#[derive(Debug)]
pub(crate) struct Inherited {
    pub summary: Summary,
    store: InheritedStore,
    /// A random number in the `location` of its pieces, which distinguishes them from those of other stores.
    opening: u64,
    /// Those of the earlier and of the new state.
    columns: OnceLock<[SchemaRef; 2]>,
    /// The pieces that a reader is using, by their number. All readers need a piece at about the same time.
    in_use: Mutex<BTreeMap<u64, Weak<Change>>>,
}

impl Subject {
    /// Whether the earlier state can have had values that are erased by now.
    pub fn has_erased_rows(&self, erasures: &Erasures) -> bool {
        self.topics.iter().any(|topic| erasures.last_of(*topic) > self.free_of_erased_up_to)
    }
}

impl InheritedStore {
    pub fn new(tables: Tables) -> Result<Self, RunError> {
        Ok(Self { table: tables.table(TABLE).map_err(state_failed)?, tables })
    }

    pub fn subject(&self) -> Option<Subject> {
        serde_json::from_slice(&self.table.get(SUBJECT).ok()??).ok()
    }

    /// `None` unless it is complete.
    pub fn changes(&self) -> Option<Inherited> {
        let summary = serde_json::from_slice(&self.table.get(SUMMARY).ok()??).ok()?;
        let columns = OnceLock::new();
        if let (Some(earlier), Some(new)) = (self.table.get(EARLIER_COLUMNS).ok()?, self.table.get(COLUMNS).ok()?) {
            columns.set([decode_schema(&earlier)?, decode_schema(&new)?]).ok()?;
        }

        let opening = Uuid::new_v4().as_u64_pair().1;
        Some(Inherited { summary, store: self.clone(), opening, columns, in_use: Mutex::default() })
    }

    pub fn put_subject(&self, subject: &Subject) -> Result<(), RunError> {
        self.put(SUBJECT, serde_json::to_vec(subject).expect("plain values become JSON"), true)
    }

    /// Returns the size of the piece.
    pub fn put_piece(&self, number: usize, head: PieceHead, batch: ZBatch) -> Result<usize, RunError> {
        let codec = RowCodec::new(batch.rows.schema(), None).map_err(cannot_encode)?;
        let rows = codec.encode(&batch.rows).map_err(cannot_encode)?;
        let PieceHead { lsn, time, after, skips_lsns, .. } = head;
        let stored = encode_change(&Change { lsn, time, after, skips_lsns, batch }, &rows);
        let bytes = stored.len();
        self.put(&(number as u64).to_be_bytes(), stored, false).map(|()| bytes)
    }

    /// `columns` are those of the earlier and of the new state.
    pub fn finish(&self, summary: &Summary, columns: [&Schema; 2]) -> Result<Inherited, RunError> {
        self.put(EARLIER_COLUMNS, encode_schema(columns[0])?, false)?;
        self.put(COLUMNS, encode_schema(columns[1])?, false)?;
        self.put(SUMMARY, serde_json::to_vec(summary).expect("plain values become JSON"), true)?;
        self.changes().ok_or_else(malformed)
    }

    fn put(&self, key: &[u8], value: Vec<u8>, is_durable: bool) -> Result<(), RunError> {
        let mut batch = TablesBatch::default();
        batch.put(&self.table, key, value).map_err(state_failed)?;
        self.tables.commit(batch, is_durable).map_err(state_failed)
    }
}

impl Inherited {
    /// The columns of the earlier and of the new state. If the store does not name them, both are `following`, which are
    /// those of the changes after these. `None` if the summary describes other ones.
    pub fn columns(&self, following: &SchemaRef) -> Option<&[SchemaRef; 2]> {
        if self.columns.get().is_none() && self.described_columns()? != described(following) {
            return None;
        }
        Some(self.columns.get_or_init(|| [Arc::clone(following), Arc::clone(following)]))
    }

    /// Whether a reader of `column` can continue through all its changes.
    pub fn has_column(&self, column: &Field, need: Need) -> bool {
        let Some(schemas) = self.columns.get() else { return false };
        let [earlier, new] = schemas.each_ref().map(|schema| Some(schema.field(continued_at(column, schema, need)?)));
        let is_common = |new: &Field| self.summary.common_columns.as_ref().is_none_or(|all| all.contains(new.name()));
        earlier.is_some() && new.is_some_and(is_common)
    }

    /// The changes after `lsn`, oldest first.
    pub fn pieces_after(self: &Arc<Self>, lsn: Lsn) -> Result<Vec<Piece>, HistoryGap> {
        if lsn < self.summary.oldest {
            return Err(HistoryGap::Before { oldest: self.summary.oldest });
        }

        let mut pieces = Vec::new();
        for (number, head) in (0..).zip(&self.summary.pieces).filter(|(_, head)| head.lsn > lsn) {
            let PieceHead { lsn, time, after, skips_lsns, is_empty, .. } = *head;
            let location = Some((self.opening, number));
            let inherited = Some(Arc::clone(self));
            pieces.push(Piece { lsn, time, after, skips_lsns, is_empty, rows: None, location, inherited, bytes: 0 });
        }
        match pieces.first() {
            Some(next) if next.skips_lsns && next.after < lsn => {
                Err(HistoryGap::Skipped { before: next.after, after: next.lsn })
            }
            _ => Ok(pieces),
        }
    }

    /// The rows of one of its pieces, with the columns that it was stored with.
    pub fn load(&self, piece: &Piece) -> Result<Arc<Change>, RunError> {
        let (_, number) = piece.location.expect("an inherited piece is on disk");
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, change| change.strong_count() > 0);
        if let Some(change) = in_use.get(&number).and_then(Weak::upgrade) {
            return Ok(change);
        }

        let [earlier, new] = self.columns.get().expect("a cursor checks the columns before it returns a piece");
        let schema = if self.summary.pieces[number as usize].has_earlier_columns { earlier } else { new };
        let codec = RowCodec::new(Arc::clone(schema), None).map_err(cannot_encode)?;
        let stored = self.store.table.get(&number.to_be_bytes()).map_err(state_failed)?;
        let change = Arc::new(stored.and_then(|stored| decode_change(stored, &codec)).ok_or_else(malformed)?);
        in_use.insert(number, Arc::downgrade(&change));
        Ok(change)
    }

    fn described_columns(&self) -> Option<String> {
        let summary: serde_json::Value = serde_json::from_slice(&self.store.table.get(SUMMARY).ok()??).ok()?;
        Some(summary.get("columns")?.as_str()?.to_owned())
    }
}

/// Gives inherited rows the present `columns` of their relation. A column is NULL if the rows lack it, or if one of their
/// values does not fit its present type. That is an error for the columns of `key`.
pub(crate) fn with_present_columns(
    rows: &RecordBatch,
    columns: &SchemaRef,
    key: &[usize],
) -> Result<RecordBatch, RunError> {
    let column = |(at, field): (usize, &FieldRef)| {
        let earlier = position_of(rows.schema_ref(), field);
        match earlier.and_then(|at| converted(rows.column(at), rows.schema_ref().field(at), field, "").ok()) {
            Some(values) => Ok(values),
            None if key.contains(&at) => {
                let name = field.name();
                Err(RunError::UnfitValue(format!(
                    "an earlier value of the key column \"{name}\" does not fit its type"
                )))
            }
            None => Ok(new_null_array(field.data_type(), rows.num_rows())),
        }
    };
    batch_of(columns, columns.fields().iter().enumerate().map(column).collect::<Result<_, _>>()?, rows.num_rows())
}

fn described(schema: &Schema) -> String {
    let columns = schema.fields().iter().map(|field| format!("{:?} {}", field.name(), field.data_type()));
    Vec::from_iter(columns).join(", ")
}
