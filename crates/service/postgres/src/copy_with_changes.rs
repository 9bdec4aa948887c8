//! How a table's rows are copied while its changes go on.
//!
//! Rows are read in the order of their key, piece by piece, each piece in a snapshot of its own. Of a changed row it is known in which piece it
//! stands: if the piece's snapshot has seen the change, the row was copied with it, and the change is left out; if not, it comes after
//! the copy. A row beyond the last piece will be copied later as it is then, so its change is left out too.

use serde::{Deserialize, Serialize};

use crate::transaction_visibility::Snapshot;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Copying {
    /// Names of the key's columns in the order of its index; none: the table is copied in one piece.
    #[serde(rename = "k")]
    pub key: Vec<String>,
    /// Transactions below this id wrote before the changes were told of. The first piece must see how all of them ended.
    #[serde(rename = "a")]
    pub after: u64,
    #[serde(rename = "p", default, skip_serializing_if = "Vec::is_empty")]
    pub pieces: Vec<Piece>,
    #[serde(rename = "n", default)]
    pub rows: u64,
}

/// The rows after those of the piece before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    /// The key of its last row; `None`: to the table's end.
    #[serde(rename = "u")]
    pub upto: Option<Vec<String>>,
    /// `None`: every change that is still to come is one that it hasn't seen.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Seen>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seen {
    #[serde(rename = "s")]
    pub snapshot: Snapshot,
    /// What it has seen was committed before this place in the database's log.
    #[serde(rename = "l")]
    pub lsn: u64,
}

/// What becomes of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Take,
    Leave,
    /// That depends on the row's piece.
    ByPiece,
}

impl Copying {
    pub fn new(key: Vec<String>, after: u64) -> Self {
        Self { key, after, ..Self::default() }
    }

    /// All rows are read; changes that were copied with them may still come.
    pub fn is_read(&self) -> bool {
        self.pieces.last().is_some_and(|piece| piece.upto.is_none())
    }

    /// Of a change by a transaction, as far as that can be said without its row.
    pub fn verdict(&self, xid: u32) -> Verdict {
        let mut takes = self.pieces.iter().map(|piece| piece.takes(xid));
        let beyond = if self.is_read() { None } else { Some(false) };
        let Some(first) = takes.next().or(beyond) else { return Verdict::Take };
        match takes.chain(beyond).all(|other| other == first) {
            true if first => Verdict::Take,
            true => Verdict::Leave,
            false => Verdict::ByPiece,
        }
    }

    /// Of a change of a row in a piece; `None`: beyond them.
    pub fn verdict_in(&self, piece: Option<usize>, xid: u32) -> Verdict {
        match piece.and_then(|piece| self.pieces.get(piece)) {
            Some(piece) if piece.takes(xid) => Verdict::Take,
            _ => Verdict::Leave,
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

    /// Forgets what changes from `lsn` on have no need of. `true`: nothing is left to mind.
    pub fn settle(&mut self, lsn: u64) -> bool {
        for piece in &mut self.pieces {
            if piece.seen.as_ref().is_some_and(|seen| seen.lsn <= lsn) {
                piece.seen = None;
            }
        }
        // Neighbours of which all changes are taken are one piece.
        let mut settled: Vec<Piece> = Vec::with_capacity(self.pieces.len());
        for piece in self.pieces.drain(..) {
            match settled.last_mut() {
                Some(last) if last.seen.is_none() && piece.seen.is_none() => *last = piece,
                _ => settled.push(piece),
            }
        }
        self.pieces = settled;
        matches!(&self.pieces[..], [Piece { upto: None, seen: None }])
    }
}

impl Piece {
    fn takes(&self, xid: u32) -> bool {
        self.seen.as_ref().is_none_or(|seen| !seen.snapshot.sees(xid))
    }
}
