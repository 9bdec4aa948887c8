//! Collects the *marks* at which one running view must end a *step*, which is an atomic update that can combine the
//! writes of many LSNs.
//!
//! A mark is an LSN at which a sink, which appends the rows of a query to another system, ends a batch. The sink's own
//! view must stop there to know which rows belong to the batch, and it can do so only if the views that it reads stop
//! there too. Each view therefore follows the marks of all appending sinks that depend on it. `live/pass.rs` refreshes
//! them before it chooses its steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::WatermarkId;
use daybook_handle::{Cut, ShardClient};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_types::Lsn;

use crate::relation::StoredRelation;
use crate::relation::sink_relations::outbox_of;
use crate::state::sink_batch_marks::{MarkedInput, SinkMarks};

/// The marks of all sinks that append the rows of one view, directly or through other views.
#[derive(Default)]
pub(crate) struct Marks {
    definitions: Option<Arc<SqlCatalog>>,
    sinks: Vec<Arc<CatalogItem>>,
    of_sinks: Vec<SinkMarks>,
}

impl Marks {
    /// Reads the marks up to the last applied entry. Returns false if the catalog (`definitions`) is changing, which
    /// can rename a sink. The view must then wait until it has been connected to the new definitions.
    pub fn refresh(&mut self, view: &StoredRelation) -> bool {
        // The rows of a table with keys are never appended.
        if view.is_table {
            return true;
        }
        let definitions = view.definitions.current();
        if view.current_links().is_none() {
            return false;
        }
        if !self.definitions.as_ref().is_some_and(|known| Arc::ptr_eq(known, &definitions)) {
            self.sinks = appending_sinks(view, &definitions);
            self.definitions = Some(Arc::clone(&definitions));
            self.of_sinks.clear();
        }
        if self.sinks.is_empty() {
            view.hold.set_for_correction(None);
            return true;
        }

        let read = Vec::from_iter(self.sinks.iter().map(|sink| SinkMarks::read(sink, &view.shard)));
        // The marks of a sink never go back. If they seem to, its progress may have been read under an outdated name.
        let has_lost_marks = read.iter().zip(&self.of_sinks).any(|(new, old)| new.lsns.last() < old.lsns.last());
        if has_lost_marks || !Arc::ptr_eq(definitions.stored(), &view.shard.definitions()) {
            return false;
        }
        self.of_sinks = read;
        view.hold.set_for_correction(self.oldest_of_events());
        true
    }

    /// The first mark at which a sink of events can stop because its query fails. The corrected query begins there.
    fn oldest_of_events(&self) -> Option<Lsn> {
        let appends_events = |sink: &CatalogItem| sink.sink().is_ok_and(|sink| sink.appends_events());
        let of_events = self.sinks.iter().zip(&self.of_sinks).filter(|(sink, _)| appends_events(sink));
        of_events.filter_map(|(_, marks)| marks.lsns.iter().copied().find(|lsn| *lsn > Lsn(0))).min()
    }

    /// For the view of a sink, the marks of that sink. `None` if it was dropped.
    pub fn of_own_sink(&self) -> Option<&SinkMarks> {
        self.of_sinks.first()
    }

    /// The marks after `after` and before `end`.
    pub fn between(&self, after: Lsn, end: Lsn) -> BTreeSet<Lsn> {
        let all = self.of_sinks.iter().flat_map(|sink| &sink.lsns);
        all.copied().filter(|lsn| after < *lsn && *lsn < end).collect()
    }

    /// The ends of the input partitions (the *cut*) at `lsn`, if a sink has stored it.
    pub fn cut_at(&self, lsn: Lsn) -> Option<Cut> {
        self.inputs().find(|input| input.lsn == lsn).map(MarkedInput::to_cut)
    }

    /// A watermark at `lsn`, in microseconds. At a mark, it is exact even if the log has forgotten it.
    pub fn watermark_at(&self, shard: &ShardClient, id: WatermarkId, lsn: Lsn) -> Option<i64> {
        let stored = self.inputs().filter(|input| input.lsn <= lsn).flat_map(|input| &input.watermarks_us);
        let times_us = stored.filter(|(known, _)| *known == id).map(|(_, time_us)| *time_us);
        times_us.fold(shard.watermark_at(id, lsn).0, Ord::max)
    }

    fn inputs(&self) -> impl Iterator<Item = &MarkedInput> {
        self.of_sinks.iter().flat_map(|sink| &sink.inputs)
    }
}

/// The appending sinks that depend on `view`. A view that is being built to replace another has the sinks of that other
/// one, whose name is its `future_name`.
fn appending_sinks(view: &StoredRelation, definitions: &SqlCatalog) -> Vec<Arc<CatalogItem>> {
    if definitions.sinks().all(|sink| outbox_of(sink, definitions).is_none()) {
        return Vec::new();
    }
    let Some(own) = view.links().id.and_then(|id| definitions.by_id(id)) else { return Vec::new() };

    let name = definitions.get(&own.name).and_then(|own| own.future_name()).unwrap_or(&own.name);
    let dependents = definitions.dependents(name);
    let readers = dependents.iter().filter_map(|name| definitions.get(name));
    readers.filter(|reader| reader.sink().is_ok_and(|sink| outbox_of(sink, definitions).is_some())).cloned().collect()
}
