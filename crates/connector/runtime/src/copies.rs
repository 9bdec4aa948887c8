//! Keeps a sink from writing the rows of a table that a source has not copied completely (decisions 112 and 142).
//!
//! During a first copy, the table has only some rows. A sink that followed it would delete the others in its target.

use daybook_shards::ShardClient;
use daybook_sink_target::TargetError;
use daybook_types::Lsn;
use daybook_view::{KeyedView, ViewHandle};

use crate::fault::Fault;

const ABANDONED: &str = "a table of the input is no longer captured, and not all of its rows were copied; capture it \
    again, or drop the sink";

/// The topics of the captured tables that a view reads.
pub(crate) struct CapturedTopics {
    view: ViewHandle,
    topics: Vec<String>,
}

impl CapturedTopics {
    pub fn of(view: &KeyedView) -> Self {
        // A changelog shows every state of its input.
        let tables = view.view.definitions().captured_inputs(&view.view.name());
        let topics = tables.into_iter().filter(|_| !view.is_changelog()).map(|table| table.topic).collect();
        Self { view: view.view.clone(), topics }
    }

    /// Fails unless all tables had all their rows at `lsn`. The fault is [`Fault::Incomplete`] if waiting can help.
    pub fn check_complete(&self, shard: &ShardClient, lsn: Lsn) -> Result<(), Fault> {
        if self.topics.is_empty() || !shard.are_complete(self.topics.clone(), lsn).contains(&false) {
            return Ok(());
        }

        let definitions = self.view.definitions();
        let tables = definitions.captured_inputs(&self.view.name()).into_iter();
        let released = tables.filter(|table| table.is_missing || definitions.source_of(table).is_none());
        if shard.are_complete(released.map(|table| table.topic).collect(), shard.applied()).contains(&false) {
            return Err(TargetError::invalid(ABANDONED).into());
        }
        Err(Fault::Incomplete)
    }
}
