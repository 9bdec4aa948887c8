//! Remembers where each partition ended when schemas were registered. Such an offset is a *mark*.
//!
//! A record names its schema by an id, and a producer can send an id that does not exist yet. A table that reads the
//! record at once cannot decode it, but one that reads it after the registration could. With the marks, both recognize
//! that the record is older than its schema, and so get the same rows.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::DefinitionKind;
use daybook_types::{Lsn, Offset, PartitionId};

use crate::apply::derived::DerivedState;
use crate::apply::state::ShardState;

#[derive(Debug, Default)]
pub(crate) struct SchemaMarks {
    /// Ascending in both parts. A registration adds nothing to a partition that has not grown.
    pub ends: BTreeMap<PartitionId, Vec<(Lsn, Offset)>>,
    pub changed: BTreeSet<PartitionId>,
    /// An entry is marked once, however many schemas it has.
    marked: Option<Lsn>,
}

impl ShardState {
    /// Records where each partition ends now. Must be called before readers can see a schema of this entry.
    pub(crate) fn mark_registration(&self, lsn: Lsn) {
        // A table accepts all registrations that are older than itself, so no marks are needed while there is no table.
        let has_tables = self.derived.definitions.borrow().of_kind(DefinitionKind::Table).next().is_some();
        let mut marks = self.derived.schema_marks.write();
        let SchemaMarks { ends, changed, marked } = &mut *marks;
        if !has_tables || marked.replace(lsn) == Some(lsn) {
            return;
        }

        changed.extend(ends.extract_if(.., |id, _| !self.partitions.contains_key(id)).map(|(id, _)| id));
        for (id, partition) in &self.partitions {
            let (start, end) = partition.log().look(|tail| (tail.start, tail.end));
            if end > ends.get(id).and_then(|marks| marks.last()).map_or(Offset(0), |(_, end)| *end) {
                let marks = ends.entry(*id).or_default();
                marks.retain(|(_, end)| *end > start);
                marks.push((lsn, end));
                changed.insert(*id);
            }
        }
    }
}

impl DerivedState {
    /// Returns the offset below which the retained records were written before the schemas of the entry `lsn` were registered.
    pub fn end_at_registration(&self, partition: PartitionId, lsn: Lsn) -> Offset {
        let all = self.schema_marks.read();
        let mut marks = all.ends.get(&partition).into_iter().flatten();
        marks.rfind(|(marked, _)| *marked <= lsn).map_or(Offset(0), |(_, end)| *end)
    }
}
