//! Applies the commands that advance time for SQL.
//!
//! A *watermark* is the event time up to which a table assumes that all records have arrived. It advances by a command,
//! so that every member judges the same records as late. This file stores it with the current ends of the partitions,
//! and removes it with its table. It also says which commands are *ticks*: they advance the clock that views use for
//! `now()`, even if they write no record.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. A watermark's `id` has its
//! topic, and the LSN at which its table was `created`. A *cut* has the end offset and the open transactions of a
//! partition.

use std::collections::BTreeSet;

use daybook_command::{AdvanceWatermark, Command};
use daybook_types::{Lsn, TimestampMs};

use crate::apply::state::ShardState;

impl ShardState {
    /// Returns false if the table or its topic no longer exists, and otherwise whether the watermark has advanced.
    pub(crate) fn advance_watermark(&mut self, lsn: Lsn, time: TimestampMs, advance: &AdvanceWatermark) -> bool {
        let created = self.derived.definitions.borrow().get(&advance.table).map(|table| table.created);
        let catalog = self.derived.catalog();
        let Some(topic) = catalog.topic_by_id(advance.id.topic).filter(|_| created == Some(advance.id.created)) else {
            return false;
        };

        let partitions = topic.partition_ids().filter_map(|id| self.partitions.get(&id));
        // The cuts say to which records the new watermark applies. The start offsets show which older watermarks have
        // no records left.
        let (cuts, starts): (Vec<_>, Vec<_>) =
            partitions.map(|partition| (partition.cut(), partition.log().look(|tail| tail.start))).unzip();
        // A watermark never passes the time of its entry.
        let limited = AdvanceWatermark { time_us: advance.time_us.min(time.0.saturating_mul(1000)), ..advance.clone() };

        // Counting one partition as changed makes the views of the topic take a step at this LSN, and so see the
        // watermark.
        self.changed.step.extend(topic.partition_ids().next());
        self.derived.watermarks.write().advance(&limited, lsn, cuts, &starts)
    }

    /// Forgets the watermarks of the tables and topics that `commands` have removed.
    pub(crate) fn forget_watermarks(&self, commands: &[Command]) {
        use Command::{ChangeDefinitions, DeleteTopic, DropDefinition};
        let removes = |command| matches!(command, &DropDefinition(_) | &ChangeDefinitions(_) | &DeleteTopic(_));
        if !commands.iter().any(|command| removes(command) || commits_definitions(command)) {
            return;
        }

        let created: BTreeSet<Lsn> = self.derived.definitions.borrow().all().map(|each| each.created).collect();
        let catalog = self.derived.catalog();
        self.derived
            .watermarks
            .write()
            .forget(|id| !created.contains(&id.created) || catalog.topic_by_id(id.topic).is_none());
    }
}

/// Whether a command advances the clock without changing a partition. A new view must not begin at an old time.
pub(crate) fn is_tick(command: &Command) -> bool {
    use Command::{AlterDefinition, ChangeDefinitions, CreateDefinition, Tick};
    matches!(command, Tick(_) | CreateDefinition(_) | AlterDefinition(_) | ChangeDefinitions(_))
        || commits_definitions(command)
}

/// Whether a SQL commit changes definitions. Most only list in `expected` the definitions that must be unchanged, and
/// do not count. One with neither conditions nor changes does count, but has no other effect than to advance the clock
/// and to repeat the check for removed watermarks.
fn commits_definitions(command: &Command) -> bool {
    let Command::CommitWrites(commit) = command else { return false };
    commit.definitions.as_ref().is_some_and(|all| all.expected.is_empty() || !all.changes.is_empty())
}
