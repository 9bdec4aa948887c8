//! Lets a sink continue without sending all rows again after the view that it reads was replaced.
//!
//! A sink copies a table or view to another system, and reads its changes through a `KeyedView`. After a replacement,
//! the position of the sink is an LSN in the old view, whose changes the new one does not have. A *handover*
//! (`handover.rs`) stores the remaining changes of the old view, and the difference between the two.
//!
//! For example, the sink has committed LSN 90, and the view is replaced at LSN 100 (`subject.at`).
//! `continue_earlier_input` checks that the handover is ready and has the columns of the sink's key. `earlier_changes`
//! then returns the changes after LSN 90 from the handover, as a list of `Piece` values, and `rows_of_piece` loads
//! their rows. `keyed_view.rs` continues with the changes of the new view from the LSN at which those end.

use std::sync::Arc;

use daybook_dataflow::ZBatch;
use daybook_types::Lsn;
use uuid::Uuid;

use super::keyed_view::KeyedView;
use super::relations::state_of;
use crate::change_history::Piece;
use crate::columns::nullable;
use crate::handover::{HandedChanges, State, described_columns};
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, cannot_encode};
use crate::{SnapshotError, Views};

impl Views {
    /// Whether `sink` has got a handover to the relation of `input` since that was planned. It must then plan it again.
    pub fn has_new_handover(&self, sink: Uuid, input: &KeyedView) -> bool {
        let state = self.definitions().get(&input.view.name()).and_then(|stored| state_of(stored));
        let latest = state.and_then(|state| self.handovers().find(sink, &state));
        latest.is_some_and(|latest| input.handover.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &latest)))
    }
}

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

    /// Whether the changes up to `lsn` are only sent together with later ones, so that the sink cannot commit that LSN.
    pub fn combines_steps_at(&self, lsn: Lsn) -> bool {
        self.continues_earlier_input && lsn < self.successors_from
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
        // After an erasure, that also keeps the sink from sending the erased values that those steps can have.
        if summary.common_columns.is_some() || summary.subject.has_erased_rows(&self.view.shared.shard.erasures()) {
            self.successors_from = self.successors_from.max(summary.end);
        }
        self.continues_earlier_input = lsn < summary.subject.at;
        // The view can have discarded its state while the sink has waited for the handover.
        if self.continues_earlier_input {
            self.copies = self.view.shared.status.copies();
        }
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
        let pieces = changes.pieces_after(lsn).map_err(|gap| self.view.shared.history_gap_error(lsn, gap))?;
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
