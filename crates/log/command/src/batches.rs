//! Finds the record batches and the end of a transaction in any command.
//!
//! Many commands carry records: those of producers, events, SQL commits, sources and sinks. Code that needs all records
//! of an entry, whichever command has them, uses these methods. A new command with records must be added here.

use bytes::Bytes;
use daybook_types::PartitionId;

use crate::{AdvanceCopies, AppendBatch, AppendEvents, Command, EndTransaction};

impl Command {
    /// Visits the batches that the command appends to partitions that it names.
    pub fn for_each_batch<'a>(&'a self, mut visit: impl FnMut(PartitionId, &'a Bytes)) {
        let (records, events): (&[AppendBatch], &[AppendEvents]) = match self {
            Self::AppendToTransaction(append) => return visit(append.partition, &append.batch),
            Self::StageBatch(stage) => return visit(stage.partition, &stage.batch),
            Self::AdvanceMirror(step) => {
                return step.appends.iter().for_each(|each| visit(each.partition, &each.batches));
            }
            Self::AppendBatch(append) => (std::slice::from_ref(append), &[]),
            Self::AppendEvents(append) => (&[], std::slice::from_ref(append)),
            Self::CommitWrites(commit) => (&commit.batches, &[]),
            Self::UpdateSink(update) => (update.batches(), update.events()),
            Self::AdvanceSource(step) | Self::AdvanceCopies(AdvanceCopies { step, .. }) => {
                (&step.batches, &step.events)
            }
            Self::WriteDeadLetters(write) => (std::slice::from_ref(&write.letters), &[]),
            Self::PutSpreadShare(put) => (put.letters.as_slice(), &[]),
            _ => return,
        };

        records.iter().for_each(|append| visit(append.partition, &append.batch));
        events.iter().flat_map(|append| &append.batches).for_each(|events| visit(events.partition, &events.batch));
    }

    /// The end of a transaction, if the command contains one.
    pub fn transaction_end(&self) -> Option<&EndTransaction> {
        match self {
            Self::EndTransaction(end) => Some(end),
            Self::CommitWrites(commit) => commit.end.as_ref(),
            Self::AdvanceSource(step) | Self::AdvanceCopies(AdvanceCopies { step, .. }) => step.end.as_ref(),
            _ => None,
        }
    }
}
