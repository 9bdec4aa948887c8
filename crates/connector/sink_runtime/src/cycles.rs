//! Stops a running sink whose records reach its own input.
//!
//! Statements refuse such a cycle (`daybook_view::refuse_new_cycles`). But two concurrent ones can close it together, and
//! an earlier release has accepted some. So a sink that writes to this cluster checks itself before each write.

use std::sync::Arc;

use daybook_handle::{Definitions, ShardClient};
use daybook_text::SqlError;
use daybook_view::{Views, refuse_cycle};

use crate::runner::Environment;

/// The check of one connection of a sink.
pub(crate) struct CycleCheck {
    views: Views,
    shard: ShardClient,
    sink: String,
    /// The definitions in which the sink was last found to be in no forbidden cycle.
    checked: Option<Arc<Definitions>>,
}

impl CycleCheck {
    /// Fails if the sink is in a cycle that it does not allow.
    pub fn begin(environment: &Environment, sink: &str) -> Result<Self, SqlError> {
        let Environment { views, shard, .. } = environment;
        let mut check = Self { views: views.clone(), shard: shard.clone(), sink: sink.to_owned(), checked: None };
        check.repeat().map(|()| check)
    }

    /// Checks again if a definition has changed.
    pub fn repeat(&mut self) -> Result<(), SqlError> {
        let definitions = self.views.definitions();
        if self.checked.as_ref().is_none_or(|checked| !Arc::ptr_eq(checked, definitions.stored())) {
            refuse_cycle(&self.sink, &definitions, &self.shard.catalog())?;
            self.checked = Some(Arc::clone(definitions.stored()));
        }
        Ok(())
    }
}
