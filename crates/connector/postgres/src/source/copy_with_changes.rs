//! Decides whether a change is emitted while its table is being copied, so that no change is lost or applied twice.
//!
//! The source copies existing rows in key order while it also reads the change stream. Each *piece* of the copy is a
//! range of keys that was read with its own snapshot. A streamed change may or may not be included in the copied row:
//!
//! - If the snapshot of the row's piece sees the transaction, the copy includes the change, and it is skipped.
//! - If that snapshot does not see it, the change is emitted after the copied row.
//! - If the row is beyond the last piece, the change is skipped. The caller makes sure that the next snapshot sees it.
//!
//! For example, one piece has the keys up to 100, and its snapshot sees the transactions before 740. A change of key 7
//! is skipped in transaction 738, and emitted in transaction 741. A change of key 150 is skipped in both.
//!
//! Finding the piece of a key can need a query, so [`Copying::decision`] first checks whether all pieces give the same
//! answer. When the stream has passed all transactions that a snapshot sees, the piece is *settled*: it forgets its
//! snapshot, and merges with its neighbors. [`Copying`] is stored with the progress of the source, so a restart
//! continues the copy.

use daybook_database::CopyPosition;
use serde::{Deserialize, Serialize};

use crate::source::transaction_visibility::Snapshot;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copying {
    /// Numbers of the key's columns in the order of its index; none: the table is copied in one piece.
    #[serde(rename = "k")]
    pub key: Vec<u32>,
    /// Transactions below this id wrote before streaming began. The first piece must see the end of all of them.
    #[serde(rename = "a")]
    pub after: u64,
    #[serde(rename = "p", default, skip_serializing_if = "Vec::is_empty")]
    pub pieces: Vec<Piece>,
    #[serde(rename = "n", default)]
    pub rows: u64,
}

/// A range of rows that follows the previous piece.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    /// The key of its last row; `None`: to the table's end.
    #[serde(rename = "u")]
    pub upto: Option<Vec<String>>,
    /// `None` once no future change can be visible in the snapshot of the piece.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Seen>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    #[serde(rename = "s")]
    pub snapshot: Snapshot,
    /// All transactions visible in the snapshot committed before this upstream WAL position.
    #[serde(rename = "l")]
    pub lsn: u64,
}

/// Whether a change is emitted or skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeDecision {
    Take,
    Leave,
    /// That depends on the row's piece.
    ByPiece,
}

impl Copying {
    pub fn new(key: Vec<u32>, after: u64) -> Self {
        Self { key, after, ..Self::default() }
    }

    /// Decides about a change by transaction `xid`, as far as possible without knowing its row.
    pub fn decision(&self, xid: u32) -> ChangeDecision {
        let mut takes = self.pieces.iter().map(|piece| piece.takes(xid));
        let beyond = if self.is_read() { None } else { Some(false) };
        let Some(first) = takes.next().or(beyond) else { return ChangeDecision::Take };
        match takes.chain(beyond).all(|other| other == first) {
            true if first => ChangeDecision::Take,
            true => ChangeDecision::Leave,
            false => ChangeDecision::ByPiece,
        }
    }

    /// Decides about a change to a row in `piece`; `None` means beyond the last piece.
    pub fn decision_in(&self, piece: Option<usize>, xid: u32) -> ChangeDecision {
        match piece.and_then(|piece| self.pieces.get(piece)) {
            Some(piece) if piece.takes(xid) => ChangeDecision::Take,
            _ => ChangeDecision::Leave,
        }
    }

    /// Adds rows that were read after those before.
    pub fn add(&mut self, upto: Option<Vec<String>>, seen: &Seen, rows: u64) {
        self.rows += rows;
        match self.pieces.last_mut() {
            Some(last) if last.seen.as_ref() == Some(seen) => last.upto = upto,
            _ => self.pieces.push(Piece { upto, seen: Some(seen.clone()) }),
        }
    }

    /// Discards state that changes from `lsn` on do not need. Returns `true` if no state remains.
    pub fn settle(&mut self, lsn: u64) -> bool {
        for piece in &mut self.pieces {
            if piece.seen.as_ref().is_some_and(|seen| seen.lsn <= lsn) {
                piece.seen = None;
            }
        }
        // Merge adjacent pieces for which all changes are emitted.
        let mut settled: Vec<Piece> = Vec::with_capacity(self.pieces.len());
        for piece in self.pieces.drain(..) {
            match settled.last_mut() {
                Some(last) if last.seen.is_none() && piece.seen.is_none() => *last = piece,
                _ => settled.push(piece),
            }
        }
        self.pieces = settled;
        self.is_settled()
    }
}

impl CopyPosition for Copying {
    fn rows(&self) -> u64 {
        self.rows
    }

    fn is_read(&self) -> bool {
        self.pieces.last().is_some_and(|piece| piece.upto.is_none())
    }

    fn is_settled(&self) -> bool {
        matches!(&self.pieces[..], [Piece { upto: None, seen: None }])
    }
}

impl Piece {
    fn takes(&self, xid: u32) -> bool {
        self.seen.as_ref().is_none_or(|seen| !seen.snapshot.sees(xid))
    }
}
