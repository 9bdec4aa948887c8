//! Sources: their records, events and progress in one step.

use daybook_command::{AdvanceRefusal, AdvanceSource, Advanced, DefinitionKind};
use daybook_kv::KvError;
use daybook_state_machine::EntryId;
use daybook_types::TimestampMs;

use crate::state::ShardState;

impl ShardState {
    /// All checks that could refuse a record run first. After that, only a stream can refuse, and only its own events.
    pub(crate) fn advance_source(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        advance: &AdvanceSource,
    ) -> Result<Result<Advanced, AdvanceRefusal>, KvError> {
        if let Err(refusal) = self.check_step(advance) {
            return Ok(Err(refusal));
        }
        if let Some(end) = &advance.end
            && let Err(refusal) = self.end_transaction(at, time, end)
        {
            return Ok(Err(refusal.into()));
        }
        for append in &advance.batches {
            // A batch built by the server has no producer sequence, so it is never refused.
            if let Err(refusal) = self.append(at, time, append)? {
                tracing::error!(source = advance.source, %refusal, "a source's records were refused");
            }
        }
        let mut events = Vec::with_capacity(advance.events.len());
        for append in &advance.events {
            events.push(self.append_events(at, time, append)?);
        }
        self.derived.sources.write().advance(&advance.source, advance.step, &advance.progress);
        Ok(Ok(Advanced { events }))
    }

    fn check_step(&self, advance: &AdvanceSource) -> Result<(), AdvanceRefusal> {
        let is_source = |kind| kind == DefinitionKind::Source;
        if !self.derived.definitions.borrow().get(&advance.source).is_some_and(|found| is_source(found.kind)) {
            return Err(AdvanceRefusal::UnknownSource { source_name: advance.source.clone() });
        }
        self.derived.sources.read().check(&advance.source, advance.step)?;
        let of_events = advance.events.iter().flat_map(|events| &events.batches).map(|batch| batch.partition);
        for partition in advance.batches.iter().map(|append| append.partition).chain(of_events.clone()) {
            if !self.partitions.contains_key(&partition) {
                return Err(AdvanceRefusal::UnknownPartition { partition });
            }
        }
        for topic in of_events.map(|partition| partition.topic) {
            match self.streams.topic(topic) {
                None => return Err(AdvanceRefusal::NotEventTopic { topic }),
                Some(found) if !found.is_ready() => return Err(AdvanceRefusal::Indexing { topic }),
                Some(_) => {}
            }
        }
        Ok(())
    }
}
