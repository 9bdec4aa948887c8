//! Gives a sink the difference between the relation that it has read and the one that it reads now.
//!
//! A *sink* sends the changes of a table or view to another system. It continues at its position by reading the changes
//! of its input after that LSN. If a view is replaced, the new view does not have these changes, because it has its own
//! history. Without them, the sink would have to send all rows again.
//!
//! For example, a sink has committed LSN 90, and its view is replaced at LSN 100. The *handover* then has these changes:
//!
//! ```text
//! 93, 97   the steps of the old view that the sink has not sent
//! 100      the old rows at LSN 99 that the new view lacks (-1), and its rows that the old view has lacked (+1)
//! ```
//!
//! After them, the sink reads the changes of the new view. Every member that keeps both relations computes the handover, and
//! stores it in a directory of its own. So the sink can be paused, be restarted, or move to another member.
//!
//! For the sinks that must not send all rows, there is also a handover if a view is built again with new types, or if
//! an *erasure* removes a person's data from a table or view. It can contain that data, so the erasure waits for it.
//!
//! A handover is only a cache. If a member has none, the sink sends all rows again. A *step* is one update of a view,
//! from the LSN `after` to `lsn`. Its changes are stored as one or more *pieces*. It *skips LSNs* if it combines
//! several writes, so a sink cannot continue from an LSN within it.

mod compute;
mod set;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use daybook_kv::{KvTable, Tables};
use daybook_types::{Lsn, TimestampMs, TopicId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use self::set::{HANDOVERS, Handovers, NewInput, new_inputs, rebuilt_inputs};
use crate::change_history::{Change, HistoryGap, Piece, decode_change};
use crate::checkpoint::open_tables;
use crate::options::ViewOptions;
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, lost};
use crate::shared::SharedView;
use crate::state_dir::remove_state;

/// Has the pieces by their numbers, and the [`Summary`].
const TABLE: &str = "handover";
const SUMMARY: &[u8] = b"summary";

/// The handover of one sink to one relation.
pub(crate) struct Handover {
    pub subject: Subject,
    dir: PathBuf,
    state: Mutex<State>,
    /// The name of the state to which it leads. An erasure can replace the state `subject.input` before it is computed.
    input: Mutex<String>,
    /// Whether its input is built again for the same query, so that the old and the new rows never exist together.
    is_rebuilt: bool,
    /// The new rows that it waits for or is comparing.
    awaited: Mutex<Option<Arc<AwaitedRows>>>,
    /// Whether it has yet to copy what it needs of the earlier input.
    is_copying: AtomicBool,
}

/// The first rows that `run`, the job of a relation, has at `lsn_min` or later.
struct AwaitedRows {
    run: Arc<SharedView>,
    lsn_min: Lsn,
}

/// What is known about a handover before it is computed.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub sink: Uuid,
    /// The name of the state that the sink reads from `at` on.
    pub input: String,
    pub at: Lsn,
    /// The topics of both inputs. Their rows have no record that was erased up to `free_of_erased_up_to`.
    topics: BTreeSet<TopicId>,
    free_of_erased_up_to: Lsn,
    /// Whether the sink cannot continue without it. An erasure then waits until the sink has passed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_required: bool,
}

#[derive(Clone)]
pub(crate) enum State {
    Computing,
    /// It is no longer wanted, and its thread has not ended yet.
    Cancelled,
    Ready(Arc<HandedChanges>),
    Unavailable,
}

/// A complete handover.
pub(crate) struct HandedChanges {
    pub summary: Summary,
    /// A random number in the `location` of its pieces, which distinguishes them from those of a relation.
    opening: u64,
    table: KvTable,
    _tables: Tables,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub subject: Subject,
    /// It has all changes after `oldest` and up to `end`. If the new input has skipped the LSN `at`, `end` is later.
    oldest: Lsn,
    pub end: Lsn,
    /// The names and types of the columns of the new input, which the pieces have too.
    pub columns: String,
    /// If the earlier input had other columns, those that both have. Only they were compared, and the others are NULL.
    pub common_columns: Option<BTreeSet<String>>,
    /// The fingerprint of each earlier result with the same columns, and the checksum of the records that it has missed.
    pub earlier_results: Vec<[u64; 2]>,
    pieces: Vec<PieceHead>,
}

/// A [`Piece`] without its rows.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct PieceHead {
    lsn: Lsn,
    time: TimestampMs,
    after: Lsn,
    skips_lsns: bool,
    is_empty: bool,
}

impl Handover {
    /// Returns `None` unless `dir` has a complete handover.
    fn open(dir: &Path, options: &ViewOptions) -> Option<Self> {
        let tables = open_tables(dir, options).ok()?;
        let table = tables.table(TABLE).ok()?;
        let summary: Summary = serde_json::from_slice(&table.get(SUMMARY).ok()??).ok()?;

        let subject = summary.subject.clone();
        let changes = Arc::new(HandedChanges::new(summary, tables, table));
        Some(Self::new(subject, dir.to_owned(), State::Ready(changes), None, false))
    }

    fn new(subject: Subject, dir: PathBuf, state: State, awaited: Option<AwaitedRows>, is_rebuilt: bool) -> Self {
        Self {
            input: Mutex::new(subject.input.clone()),
            subject,
            dir,
            is_rebuilt,
            is_copying: AtomicBool::new(matches!(state, State::Computing)),
            state: Mutex::new(state),
            awaited: Mutex::new(awaited.map(Arc::new)),
        }
    }

    pub fn state(&self) -> State {
        self.state.lock().clone()
    }

    /// Removes its files, or asks its thread to do so. Returns whether they are gone.
    fn discard(&self) -> bool {
        let mut state = self.state.lock();
        if matches!(*state, State::Computing | State::Cancelled) {
            *state = State::Cancelled;
            return false;
        }

        *state = State::Unavailable;
        remove_state(&self.dir);
        true
    }
}

impl HandedChanges {
    fn new(summary: Summary, tables: Tables, table: KvTable) -> Self {
        Self { summary, opening: Uuid::new_v4().as_u64_pair().1, table, _tables: tables }
    }

    /// The changes after `lsn`, oldest first.
    pub fn pieces_after(&self, lsn: Lsn) -> Result<Vec<Piece>, HistoryGap> {
        if lsn < self.summary.oldest {
            return Err(HistoryGap::Before { oldest: self.summary.oldest });
        }

        let mut pieces = Vec::new();
        for (number, head) in (0..).zip(&self.summary.pieces).filter(|(_, head)| head.lsn > lsn) {
            let PieceHead { lsn, time, after, skips_lsns, is_empty } = *head;
            let location = Some((self.opening, number));
            pieces.push(Piece { lsn, time, after, skips_lsns, is_empty, rows: None, location, bytes: 0 });
        }
        match pieces.first() {
            Some(next) if next.skips_lsns && next.after < lsn => {
                Err(HistoryGap::Skipped { before: next.after, after: next.lsn })
            }
            _ => Ok(pieces),
        }
    }

    /// The rows of a piece, or `None` if it is not from [`Self::pieces_after`]. `codec` has the columns of the new input.
    pub fn load(&self, piece: &Piece, codec: &RowCodec) -> Option<Result<Change, RunError>> {
        let (_, number) = piece.location.filter(|(opening, _)| *opening == self.opening)?;
        let stored = self.table.get(&number.to_be_bytes()).map_err(lost);
        Some(stored.and_then(|stored| {
            let change = stored.and_then(|stored| decode_change(stored, codec));
            change.ok_or_else(|| RunError::Blocked("the difference to the earlier input is malformed".to_owned()))
        }))
    }
}

/// Computes [`Summary::columns`].
pub(crate) fn described_columns(schema: &datafusion::arrow::datatypes::Schema) -> String {
    let columns = schema.fields().iter().map(|field| format!("{:?} {}", field.name(), field.data_type()));
    Vec::from_iter(columns).join(", ")
}
