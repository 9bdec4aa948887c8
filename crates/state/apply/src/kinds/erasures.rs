//! Erasures, by their number in the order of the log. Apply stores their rules, and reads no records.

use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::DecodeError;
use daybook_command::Erase;
use daybook_erasure_rule::{Erasure, Erasures};
use daybook_kv::Space;
use daybook_types::{Lsn, TimestampMs};
use tokio::sync::watch;

use super::MapKind;
use crate::{DerivedState, Metadata, ShardState};

pub(super) struct ErasuresKind;

impl DerivedState {
    pub fn erasures(&self) -> Arc<Erasures> {
        Arc::clone(&self.erasures.borrow())
    }

    pub fn watch_erasures(&self) -> watch::Receiver<Arc<Erasures>> {
        self.erasures.subscribe()
    }
}

impl ShardState {
    pub(crate) fn erase(&mut self, lsn: Lsn, time: TimestampMs, Erase(asked): &Erase) -> Lsn {
        if let Some(known) = self.derived.erasures().get(asked.id) {
            return known.lsn;
        }
        if self.changed.erasures_of_entry.iter().any(|known| known.id == asked.id) {
            return lsn;
        }

        let time = if asked.time == TimestampMs(0) { time } else { asked.time };
        let (mut erasure, catalog) = (Erasure { lsn, time, ..asked.clone() }, self.derived.catalog());
        for rule in &mut erasure.rules {
            let ids = catalog.topic_by_id(rule.topic).into_iter().flat_map(|topic| topic.partition_ids());
            let ends = ids.map(|id| self.partitions.get(&id).map(|found| found.stored().end).unwrap_or_default());
            rule.ends = match rule.ends.is_empty() {
                true => ends.collect(),
                // After a restore, the later offsets belong to other records.
                false => ends.zip(&rule.ends).map(|(end, given)| end.min(*given)).collect(),
            };
        }

        self.changed.erasures_of_entry.push(erasure);
        lsn
    }

    /// Progress is measured in LSNs, so readers must see all erasures of an entry together.
    pub(crate) fn publish_erasures(&mut self) {
        let new = std::mem::take(&mut self.changed.erasures_of_entry);
        self.changed.erasures += new.len();
        if !new.is_empty() {
            self.derived.erasures.send_modify(|all| {
                self.derived.note_change(Metadata::Erasures);
                new.into_iter().for_each(|erasure| Arc::make_mut(all).push(erasure));
            });
        }
    }
}

impl MapKind for ErasuresKind {
    const NAME: &'static str = "erasures";
    const SPACE: Space = Space::Erasures;
    type Key = u64;

    fn restore_value(state: &mut ShardState, _: Self::Key, value: Bytes) -> Result<(), DecodeError> {
        let erasure = Erasure::decode(value)?;
        state.derived.erasures.send_modify(|all| Arc::make_mut(all).push(erasure));
        Ok(())
    }

    fn take_changes(state: &mut ShardState) -> Vec<(Self::Key, Option<Bytes>)> {
        let all = state.derived.erasures();
        let new = all.iter().enumerate().rev().take(std::mem::take(&mut state.changed.erasures));
        new.map(|(number, erasure)| (number as u64, Some(erasure.encode()))).collect()
    }

    fn for_each(state: &ShardState, mut visit: impl FnMut(Self::Key, Bytes)) {
        for (number, erasure) in state.derived.erasures().iter().enumerate() {
            visit(number as u64, erasure.encode());
        }
    }
}
