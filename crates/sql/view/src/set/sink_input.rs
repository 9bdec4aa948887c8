//! Plans what a sink reads. Sessions call this to check `CREATE SINK`, and the runtime of sinks calls it to start one.
//!
//! The result is a `SinkPlan` with the columns, the key, and one of three ways to get rows:
//!
//! - A sink of upserts reads the changed keys of a materialized view or a stored table (`KeyedView`). So does a
//!   *changelog*, which is the sink behind the option `topic` of a view.
//! - A sink that appends a query without state, such as a filter, converts the records of one topic directly
//!   (`RecordQuery`).
//! - A sink that appends a query with state, such as closed time windows, reads the new rows of a view (`GrowingView`).
//!
//! For example, a sink of upserts has the query `SELECT shop, sum(amount) FROM orders GROUP BY shop`. For
//! `CREATE SINK`, `plan_sink` returns the key `shop` and `SinkFeed::NewView`, so a materialized view with that query is
//! created together with the sink. When the sink starts, `plan_sink` finds this view, and returns a `KeyedView` over
//! it.
//!
//! If the handle of the views `shows_draft()`,
//! the planner sees the uncommitted definitions of an open transaction. The plan of a stored input then
//! has the columns and the key, but cannot be read.

mod description;
mod earlier_keys;
mod growing_view;
mod json_shapes;
pub(crate) mod key_choice;
mod keyed_view;
mod keys;
mod record_query;
mod single_stream;
mod unfit_rows;

use std::sync::Arc;

use daybook_command::{AlterDefinition, ChangeDefinitions};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput, SinkTableName, TableDescription};
use daybook_query::{SqlError, StoredQuery};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog, query_of_sink};
use daybook_text::sqlstate;
use daybook_types::TopicId;

use self::description::{described, with_present_names};
pub use self::growing_view::{GrowingView, NextBatch};
use self::key_choice::{append_keys, upsert_keys};
pub use self::keyed_view::{ChangedKeys, KeyRows, KeyedView, LaterKeys};
pub use self::keys::{RowKey, RowKeys};
pub use self::record_query::{RecordQuery, RecordRows};
use self::single_stream::reads_only_stream_of_cause;
use crate::plan::compiled::{Compiled, Shape};
use crate::plan::planner::Planner;
use crate::read::handle::ViewHandle;
use crate::relation::sink_relations::{stored_inputs, view_of};
use crate::set::draft::{Draft, DraftError};
use crate::set::views::Views;
use crate::types::columns::nullable;

/// The rows of a sink, or of one of its tables.
pub struct SinkPlan {
    pub table: TableDescription,
    pub keys: RowKeys,
    /// The topics from which the rows are computed.
    pub topics: Vec<TopicId>,
    pub feed: SinkFeed,
}

/// Where the rows of a sink come from.
pub enum SinkFeed {
    View(Box<KeyedView>),
    /// The sink's own view of a result that only grows.
    Growing(Box<GrowingView>),
    /// A materialized view with this query, which must be created with the sink.
    NewView(String),
    /// A view or a table as an open transaction has defined it. It cannot be read yet.
    Uncommitted,
    /// The records of the only topic, as they are or through a query.
    Records(Option<Box<RecordQuery>>),
}

/// Plans sinks over the definitions of `views`.
#[derive(Clone, Copy)]
pub struct SinkPlanner<'a> {
    pub(crate) views: &'a Views,
}

impl SinkPlanner<'_> {
    /// Plans a sink whose input has the query `select`. The sink need not be in the log.
    pub fn plan_sink(&self, sink: &SinkDefinition, select: String) -> Result<SinkPlan, SqlError> {
        let planner = self.views.planner(self.views.definitions());
        let sink = &SinkDefinition { key: planner.definitions.present_key(sink), ..sink.clone() };
        let stored = view_of(sink, &planner.definitions).and_then(|name| planner.definitions.get(&name));
        // Appends need their own view, also if they name a materialized view.
        let stored = stored.filter(|stored| !sink.requires_appends() || stored.name == sink.view_name());
        let mut plan = match stored {
            Some(stored) => self.plan_stored_rows(sink, stored, &planner)?,
            None => self.plan_sink_query(sink, select, &planner)?,
        };

        if let Some(named) = planner.definitions.named_input(sink) {
            plan.table = described(sink, named, plan.keys.schema());
        }
        Ok(plan)
    }

    /// The query of the materialized view that belongs to `sink`, if it needs one.
    pub fn view_needed_by(&self, sink: &SinkDefinition) -> Result<Option<String>, SqlError> {
        let planner = self.views.planner(self.views.definitions());
        let is_stored = is_stored(planner.definitions.named_input(sink));
        let Some(select) = sink.input.select().filter(|_| sink.requires_appends() || !is_stored) else {
            return Ok(None);
        };

        let sink = &SinkDefinition { key: planner.definitions.present_key(sink), ..sink.clone() };
        let feed = self.plan_sink_query(sink, select, &planner)?.feed;
        Ok(if let SinkFeed::NewView(select) = feed { Some(select) } else { None })
    }

    /// For a new sink whose query converts records without state, their topic.
    pub fn topic_of_query(&self, sink: &SinkDefinition) -> Result<Option<TopicId>, SqlError> {
        let has_query = matches!(sink.input, SinkInput::Relation(_) | SinkInput::Query(_));
        let planner = self.views.planner(self.views.definitions());
        if !has_query || !sink.requires_appends() && is_stored(planner.definitions.named_input(sink)) {
            return Ok(None);
        }

        let sink = &SinkDefinition { key: planner.definitions.present_key(sink), ..sink.clone() };
        let plan = self.plan_sink_query(sink, sink.input.select().unwrap_or_default(), &planner)?;
        Ok(plan.topics.first().copied().filter(|_| matches!(plan.feed, SinkFeed::Records(_))))
    }

    /// Whether each row of a sink of events is computed only from records with the key that it names as its cause. That is so
    /// if the query reads one topic and has no state, or if it keeps a separate state for each stream.
    pub fn rows_have_one_cause(&self, sink: &SinkDefinition) -> Result<bool, SqlError> {
        let select = sink.input.select().unwrap_or_default();
        let planner = self.views.planner(self.views.definitions()).keeping_events(true);
        let (compiled, _) = planner.bind(&StoredQuery::new(&select).with_scope(sink.scope.clone()), "UTC")?;
        Ok(reads_only_stream_of_cause(&compiled) || RecordQuery::of(self.views, sink, &compiled)?.is_some())
    }

    /// Plans each table of a sink with several tables. The sink need not be in the log, and can have no tables yet.
    pub fn plan_sink_tables(&self, sink: &SinkDefinition) -> Result<Vec<SinkPlan>, SqlError> {
        self.plan_sink_tables_or_omit(sink, &mut |_, _| false)
    }

    /// Like [`Self::plan_sink_tables`], but `omits` decides whether a table without stored rows is omitted or causes
    /// its error.
    pub fn plan_sink_tables_or_omit(
        &self,
        sink: &SinkDefinition,
        omits: &mut dyn FnMut(&SinkTableName, &SqlError) -> bool,
    ) -> Result<Vec<SinkPlan>, SqlError> {
        let planner = self.views.planner(self.views.definitions());
        let definitions = &planner.definitions;

        let mut plans = Vec::new();
        for table in definitions.tables_of_sink(sink) {
            let name = definitions.name_in_sink(sink, &table);
            match definitions.check_sink_table(sink, &table) {
                Err(error) if omits(&name, &error) => continue,
                checked => checked?,
            }
            let with_name = |error: SqlError| SqlError { message: format!("table {name}: {}", error.message), ..error };

            let mut plan = self.plan_stored_rows(sink, &table, &planner).map_err(with_name)?;
            plan.table = TableDescription { name: Some(name), ..described(sink, &table, plan.keys.schema()) };
            plans.push(plan);
        }
        Ok(plans)
    }

    /// Plans a sink that reads the table or materialized view `stored`. Fails if that relation does not run with the
    /// planned columns.
    fn plan_stored_rows(
        &self,
        sink: &SinkDefinition,
        stored: &CatalogItem,
        planner: &Planner,
    ) -> Result<SinkPlan, SqlError> {
        if self.views.shows_draft() {
            return self.plan_uncommitted_rows(sink, stored, planner);
        }

        let shape = match stored.is_stored_table() {
            true => planner.running_shape(&Binding::of_table(stored)).cloned(),
            false => Some(planner.shape_of(&stored.name, false)?),
        };
        let (shape, view) = shape.zip(self.stored_rows(sink, stored)).ok_or_else(|| {
            let message = format!("the stored rows of \"{}\" are not available", stored.name);
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })?;

        if sink.requires_appends() {
            let keys = append_keys(sink, &shape)?;
            let feed = SinkFeed::Growing(Box::new(GrowingView::new(self.views, view, &shape)?));
            return Ok(SinkPlan { table: TableDescription::default(), keys, topics: self.topics_of(&shape)?, feed });
        }

        // A table keeps running, with its earlier schema, if only the labels of an enum change.
        let planned = if view.is_table() { &view.shared.schema } else { &shape.schema };
        let has_planned_columns = match stored.table() {
            Ok(table) => {
                planned.fields().iter().map(|field| field.name()).eq(table.columns.iter().map(|column| &column.name))
            }
            Err(_) => nullable(&view.schema()) == nullable(planned),
        };
        if !has_planned_columns {
            return Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, "the input of the sink was changed; try again"));
        }

        let keys = upsert_keys(sink, &shape, &with_present_names(planned, planner.definitions.named_input(sink)))?;
        let feed = SinkFeed::View(Box::new(KeyedView::new(sink, view, keys.clone(), stored)?));
        Ok(SinkPlan { table: TableDescription::default(), keys, topics: self.topics_of(&shape)?, feed })
    }

    fn plan_uncommitted_rows(
        &self,
        sink: &SinkDefinition,
        stored: &CatalogItem,
        planner: &Planner,
    ) -> Result<SinkPlan, SqlError> {
        let shape = match stored.is_stored_table() {
            true => Arc::new(Compiled::of_table(stored.relation()?)?.shape()?),
            false => planner.shape_of(&stored.name, false)?,
        };
        let schema = with_present_names(&shape.schema, planner.definitions.named_input(sink));
        let keys =
            if sink.requires_appends() { append_keys(sink, &shape)? } else { upsert_keys(sink, &shape, &schema)? };
        let topics = self.topics_of(&shape)?;
        Ok(SinkPlan { table: TableDescription::default(), keys, topics, feed: SinkFeed::Uncommitted })
    }

    /// Makes a new sink that has a query but no view omit the events that are *hidden* now, because their streams were
    /// deleted or truncated.
    pub fn bind_hidden_events(&self, sink: &mut SinkDefinition) -> Result<(), SqlError> {
        let Some(select) = query_of_sink(sink) else { return Ok(()) };
        let (compiled, _) = self.views.planner(self.views.definitions()).keeping_events(true).bind(&select, "UTC")?;

        let cuts = compiled.present_hiding_cuts(self.views.shard())?;
        sink.bound.hiding_cuts = cuts.into_iter().map(|(topic, cut)| (topic, (cut.time, cut.ends))).collect();
        Ok(())
    }

    /// Plans a sink that has no stored input yet. It reads records directly if its query needs no state, and it needs
    /// neither upserts nor the order of events. Otherwise the plan asks for a new view.
    fn plan_sink_query(&self, sink: &SinkDefinition, select: String, planner: &Planner) -> Result<SinkPlan, SqlError> {
        // This plan keeps the events of streams that are deleted later, because appended rows cannot be retracted. If
        // the sink turns out to need upserts, its view is planned again, and retracts them.
        let planner = planner.clone().keeping_events(true);
        let (compiled, _) = planner.bind(&StoredQuery::new(&select).with_scope(sink.scope.clone()), "UTC")?;
        let shape = compiled.shape()?;
        let topics = self.topics_of(&shape)?;
        let table = TableDescription::default();
        // Records are read one partition at a time. Only a view can sort events by their causes in all partitions.
        let needs_view = sink.requires_upserts() || sink.appends_events();
        let Some(query) = RecordQuery::of(self.views, sink, &compiled)?.filter(|_| !needs_view) else {
            let keys = match sink.requires_appends() {
                true => append_keys(sink, &shape)?,
                false => upsert_keys(sink, &shape, &shape.schema)?,
            };
            return Ok(SinkPlan { table, keys, topics, feed: SinkFeed::NewView(select) });
        };

        let keys = RowKeys::named(&shape.schema, sink.key.as_deref().unwrap_or_default())?;
        Ok(SinkPlan { table, keys, topics, feed: SinkFeed::Records(Some(Box::new(query))) })
    }

    /// A sink of upserts can read a relation through its own view. If that relation has gained columns, this returns
    /// the change that builds the view again with them.
    pub fn add_sink_columns(&self, sink: &SinkDefinition) -> Result<Option<ChangeDefinitions>, DraftError> {
        // A new view would lack the changes that the sink has not sent, and only a load could replace them.
        if sink.requires_appends() || sink.skips_load() {
            return Ok(None);
        }
        let definitions = self.views.definitions();
        let name = sink.view_name();
        let (SinkInput::Relation(_), Some(stored), Some(view)) =
            (&sink.input, definitions.get(&name), self.views.view(&name))
        else {
            return Ok(None);
        };

        let text = stored.text_without_binding().to_owned();
        let checked = self.views.checker().check_with(stored.view()?, Arc::clone(&definitions))?;
        if view.shared.is_stopped() || checked.schema.fields().len() <= view.schema().fields().len() {
            return Ok(None);
        }
        if let Some(cause) = self.views.rebuild_loss(&name, &|| false)? {
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, cause).into());
        }

        let mut draft = Draft::new(self.views.clone(), Arc::clone(&definitions));
        draft.replace(AlterDefinition { kind: stored.kind, name, text, uses: checked.uses })?;
        draft.finish()?;

        let expected = draft.expected(&definitions)?.into_iter().collect();
        Ok(Some(ChangeDefinitions { expected, changes: draft.changes().cloned().collect() }))
    }

    /// The materialized views and the stored tables that a sink reads.
    pub fn views_of_sink(&self, sink: &SinkDefinition) -> Vec<ViewHandle> {
        stored_inputs(sink, &self.views.definitions())
            .iter()
            .filter_map(|stored| self.stored_rows(sink, stored))
            .collect()
    }

    fn stored_rows(&self, sink: &SinkDefinition, stored: &CatalogItem) -> Option<ViewHandle> {
        // Otherwise, after a change of the definitions, the lookup of each table would compare all of them.
        if sink.input.has_several_tables() {
            self.views.follow_definitions();
        }
        if stored.is_stored_table() {
            self.views.table(stored).map(|table| table.rows)
        } else {
            self.views.view(&stored.name)
        }
    }

    /// Whether `sink` reads the records of its input, and not stored rows.
    pub fn reads_records(sink: &SinkDefinition, definitions: &SqlCatalog) -> bool {
        !sink.input.has_several_tables() && view_of(sink, definitions).is_none()
    }

    /// Whether `sink` appends rows, and so can never update or delete one.
    pub fn appends(sink: &SinkDefinition, definitions: &SqlCatalog) -> bool {
        sink.requires_appends() || Self::reads_records(sink, definitions)
    }

    fn topics_of(&self, shape: &Shape) -> Result<Vec<TopicId>, SqlError> {
        let catalog = self.views.shard().catalog();
        let topics = shape.all_inputs.iter().map(|input| input.topics(&catalog));
        // The topic of a new table is created by the commit.
        let topics: Result<Vec<_>, _> = topics.filter(|topics| topics.is_ok() || !self.views.shows_draft()).collect();
        Ok(topics
            .map_err(|error| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, error.to_string()))?
            .concat())
    }
}

/// Whether the relation that a sink names is a materialized view or a table with keys.
fn is_stored(named: Option<&Arc<CatalogItem>>) -> bool {
    named.is_some_and(|named| named.is_stored_table() || named.kind == daybook_handle::DefinitionKind::MaterializedView)
}
