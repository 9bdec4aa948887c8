//! Lets a sink continue without sending all rows again after its input was replaced.
//!
//! The position of the sink is then an LSN in the old relation, whose changes the new one does not have. A *handover*
//! (`handover.rs`) has the remaining changes of the old relation, and the difference between the two. These methods
//! make `KeyedView` return the handover's changes first, and then those of the new relation.
//!
//! A `Piece` is one change, or a part of a large one. `subject.at` is the LSN of the switch. `common_columns` is set if
//! the two relations have different columns; only those were then compared.
//!
//! `KeyedView` (`keyed_view.rs`) gives a sink the changed keys of a table or view, and the rows of those keys. Its
//! `view` is the handle of that relation, and `keys` has the columns of the sink's key. `continues_earlier_input` is
//! true while its position is in the old relation. It returns all steps before `successors_from` as one. An *identity*
//! is a hash that the sink stores with its position, to notice that its input now has other rows. `summary.end` is the
//! LSN at which the changes of the handover end.

use std::sync::Arc;

use daybook_dataflow::ZBatch;
use daybook_types::Lsn;

use super::keyed_view::KeyedView;
use crate::SnapshotError;
use crate::change_history::Piece;
use crate::columns::nullable;
use crate::handover::{HandedChanges, State, described_columns};
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, cannot_encode};

impl KeyedView {
    /// Fails with [`SnapshotError::NotYet`] while the difference to the earlier input of the sink is being computed.
    pub fn check_handover(&self) -> Result<(), SnapshotError> {
        match &self.handover {
            Some(handover) if matches!(handover.state(), State::Computing) => {
                Err(self.view.shared.refusal(handover.subject.at))
            }
            _ => Ok(()),
        }
    }

    /// What [`Self::identity`] has returned for the earlier inputs of the sink that had the same columns.
    pub fn earlier_identities(&self) -> Vec<u64> {
        let changes = self.handed_changes();
        let results = changes.iter().flat_map(|changes| &changes.summary.earlier_results);
        results.map(|result| self.identity_of(*result)).collect()
    }

    /// Prepares to read the changes after `lsn`, where the sink may have read another relation. Returns false if the
    /// difference to that relation is not known.
    pub fn continue_earlier_input(&mut self, lsn: Lsn) -> bool {
        let Some(changes) = self.handed_changes() else { return false };
        let summary = &changes.summary;
        let is_common = |column: &usize| {
            let name = self.view.shared.schema.field(*column).name();
            summary.common_columns.as_ref().is_none_or(|common| common.contains(name))
        };
        if !self.keys.columns().iter().all(is_common) {
            return false;
        }

        // With other columns, the earlier steps have only the keys of the present rows. `successors_from` therefore
        // makes the sink take them together with the switch, and look up their rows in the new relation.
        if summary.common_columns.is_some() {
            self.successors_from = self.successors_from.max(summary.end);
        }
        self.continues_earlier_input = lsn < summary.subject.at;
        true
    }

    /// If `lsn` belongs to the earlier input: the changes up to a later LSN, and that LSN. Otherwise no changes, and `lsn`.
    pub(super) fn earlier_changes(&self, lsn: Lsn) -> Result<(Vec<Piece>, Lsn), SnapshotError> {
        let handover = self.handover.as_ref().filter(|_| self.continues_earlier_input);
        let Some(at) = handover.map(|handover| handover.subject.at).filter(|at| lsn < *at) else {
            return Ok((Vec::new(), lsn));
        };

        let erased = || SnapshotError::TooOld { view: self.view.name(), wanted: lsn, oldest: at };
        let changes = self.handed_changes().ok_or_else(erased)?;
        let pieces = changes.pieces_after(lsn).map_err(|gap| self.view.shared.gone(lsn, gap))?;
        Ok((pieces, changes.summary.end))
    }

    /// The rows of a piece of either input.
    pub(super) fn rows_of_piece(&self, piece: &Piece) -> Result<ZBatch, RunError> {
        if piece.rows.is_none()
            && let Some(changes) = self.handed_changes()
        {
            let codec = RowCodec::new(nullable(&self.view.shared.schema), None).map_err(cannot_encode)?;
            if let Some(change) = changes.load(piece, &codec) {
                return Ok(change?.batch);
            }
        }
        Ok(self.view.shared.load(piece)?.batch.clone())
    }

    /// A table can have got other columns since its handover was computed.
    fn handed_changes(&self) -> Option<Arc<HandedChanges>> {
        let State::Ready(changes) = self.handover.as_ref()?.state() else { return None };
        (changes.summary.columns == described_columns(&self.view.shared.schema)).then_some(changes)
    }
}
