//! Plans the query of a materialized view, and describes the result.
//!
//! `Compiled` has the optimized plan, and what it reads: topics, the stored rows of tables, and other views.
//! `planner.rs` creates it, and a running view makes its dataflow (the incremental operators) from it whenever it
//! opens. A table with a key gets a trivial plan, so that it can run like a view.
//!
//! `Shape` is the summary that other views and sinks need: the columns, the key, and hashes that say whether two plans
//! can use the same stored state.
//!
//! For example, `SELECT shop, sum(amount) FROM orders GROUP BY shop` reads the stored rows of `orders` if that table
//! has a key, so the table is in `views`. Otherwise it reads the records of the topic, and the table is in `inputs`.
//! Either way, it is one *source* of the dataflow, which here means an input and not a connector. The shape has two
//! columns, and the key `shop`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::common::TableReference;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, TableScan};
use daybook_dataflow::{
    CompileError, Dataflow, OperatorStatus, RecursionLimit, Source, SourceId, StateTables, ZBatch, compile,
    optimize_for_maintenance,
};
use daybook_handle::{HidingCuts, ShardClient};
use daybook_query::{
    Finality, Names, PlanFinality, QueryContext, SqlError, StoredQuery, WatermarkKey, awaited_watermarks, to_sql_error,
};
use daybook_sql_catalog::{Binding, InputTopics, SqlCatalog};
use daybook_table::{ColumnOrigin, Relation, TableDefinition};
use daybook_text::sqlstate;
use daybook_types::ColumnId;

use crate::plan::names::{DefinedNames, EnumOrders, Input, InputColumns, NoNames};
use crate::plan::view_input::{ViewInput, scanned_columns};
use crate::store::row_codec::RowCodec;
use crate::types::read_columns::ReadTable;

/// Adds the row policies of a session to the resolver of a view.
pub(crate) type Restrict<'a> = &'a dyn Fn(Arc<dyn Names>) -> Arc<dyn Names>;

/// A planned query.
pub(crate) struct Compiled {
    /// The optimized plan. Its joins still have the order in which they were written.
    pub plan: LogicalPlan,
    /// The order of joins that was chosen when the state was created. See [`Binding::join_order`].
    pub join_order: Vec<u32>,
    /// The columns of the plan before it was optimized.
    planned_columns: SchemaRef,
    context: QueryContext,
    /// The input relations, indexed by source id.
    pub inputs: Vec<Arc<Relation>>,
    /// The materialized views and the tables whose stored rows it reads. Their source ids follow those of the relations.
    pub views: Vec<ViewInput>,
    /// The relations that it reads, also through those views.
    pub all_inputs: Vec<Arc<Relation>>,
    /// The columns that it reads from each table, whether from stored rows or from records.
    pub tables: Arc<[ReadTable]>,
    /// The columns that it reads from stored rows with another type than they have now.
    pub converted: InputColumns,
    pub enum_orders: EnumOrders,
    /// The definitions that the query uses, directly or through plain views.
    pub uses: Vec<String>,
    /// A hash of the query, of the plain views and functions that it uses, and of the columns that it reads.
    pub definition_hash: u128,
    /// Whether it reads tables with a key from their stored rows, instead of their topics. See
    /// [`Binding::reads_stored_tables`].
    pub reads_stored_tables: bool,
    /// An event is *hidden* when its stream is deleted or truncated. This has, for each event topic, the position as of
    /// which hidden events are omitted from the start. See [`Binding::hiding_cuts`].
    pub hiding_cuts: HidingCuts,
    /// See [`Binding::keeps_events`].
    /// It is set for the view of a sink that appends, which must keep the events that become hidden later.
    pub keeps_events: bool,
    /// Whether the result is the rows of the only input, which is a table with keys.
    is_table: bool,
    /// The watermarks that its operators use. Some can belong to the tables of the views that it reads.
    pub watermarks: BTreeSet<WatermarkKey>,
    /// See [`Shape::finality`].
    finality: Finality,
    recursion_limit: RecursionLimit,
    counts_exactly: bool,
}

/// The schema and key of a result.
#[derive(Debug, PartialEq)]
pub(crate) struct Shape {
    pub schema: SchemaRef,
    /// The columns that identify a row, if known.
    pub key: Option<Vec<usize>>,
    /// Like `key`, but as the query expresses it, and known more often.
    pub natural_key: Option<Vec<usize>>,
    pub operators: Vec<OperatorStatus>,
    /// Whether the query keeps more state than the rows of its inputs.
    pub combines_rows: bool,
    /// Members can copy the state of a view from each other if this is equal.
    pub fingerprint: u64,
    /// The part of the fingerprint that describes the computation, and depends neither on how it is written nor on
    /// the chosen order of joins.
    lineage: u128,
    /// Which rows of the result can no longer change, such as those of closed time windows. Its readers may rely on
    /// that.
    pub finality: Finality,
    change_cause: Option<String>,
    /// The relations that the view reads, also through other views.
    pub all_inputs: Vec<Arc<Relation>>,
}

impl Shape {
    /// See [`Compiled::change_cause`].
    pub fn change_cause(&self) -> Option<&str> {
        self.change_cause.as_deref()
    }

    /// Whether both compute the same result, if their sources are the same.
    pub fn has_same_rows(&self, other: &Self) -> bool {
        self.lineage == other.lineage && self.schema == other.schema && self.key == other.key
    }

    /// Whether a state that was stored with one plan is valid for the other.
    pub fn has_same_state(&self, other: &Self) -> bool {
        self.has_same_rows(other) && self.fingerprint == other.fingerprint
    }
}

impl Compiled {
    /// Plans a SELECT over the definitions. The error names any part that cannot be maintained.
    pub fn plan(select: &StoredQuery, time_zone: &str, names: &Arc<DefinedNames>) -> Result<Self, SqlError> {
        Self::plan_through(select, time_zone, names, &|names| names)
    }

    /// Like [`Self::plan`]. `restrict` gets `names`, and returns the resolver that the query uses.
    pub fn plan_through(
        select: &StoredQuery,
        time_zone: &str,
        names: &Arc<DefinedNames>,
        restrict: Restrict<'_>,
    ) -> Result<Self, SqlError> {
        let context = QueryContext::in_time_zone(restrict(Arc::clone(names) as _), time_zone);
        let context = context.filtering_first(names.filters_first);
        let plan = context.maintainable_stored(select)?;
        let planned_columns = context.collated_columns(&plan)?;
        let plan = optimize_for_maintenance(plan, context.state()).map_err(refused)?;
        let plan = daybook_query::finish_view_plan(plan).map_err(daybook_query::to_sql_error)?;

        let reads_stored_tables = names.reads_stored_tables;
        let mut all_inputs: Vec<_> = names.relations().into_values().collect();
        let mut inputs = Vec::new();
        let mut views = Vec::new();
        for relation in &all_inputs {
            match &**relation {
                Relation::Table { definition, .. } if reads_stored_tables && definition.is_keyed() => {
                    let table = ViewInput::of_table(definition.name.clone(), Arc::clone(relation), &plan);
                    views.extend(table.map_err(to_sql_error)?);
                }
                _ => inputs.push(Arc::clone(relation)),
            }
        }

        for (name, result) in names.results() {
            all_inputs.retain(|known| !result.shape.all_inputs.contains(known));
            all_inputs.extend(result.shape.all_inputs.iter().cloned());
            views.extend(ViewInput::of(name, result, &plan).map_err(to_sql_error)?);
        }

        let watermarks = follow_watermarks(&plan, &inputs, &mut views)?;
        // Without a watermark, no result depends on the finality, so the query need not be planned again.
        let finality = match all_inputs.iter().any(|input| input.watermark().is_some()) {
            true => context.finality(select)?,
            false => PlanFinality::of(&plan, &|scan| finality_of_scan(scan, &views, names.keeps_events)).result,
        };

        let tables = read_tables(&plan, &inputs, names)?;
        let mut converted = names.retyped();
        converted
            .retain(|(name, column)| views.iter().any(|view| view.name == *name && view.read.index_of(column).is_ok()));

        // A new label leaves the stored keys of an enum valid, but a new order does not.
        let enum_orders = names.enum_orders();
        let mut texts = names.used_texts();
        texts
            .extend(enum_orders.iter().map(|(name, order)| format!("{}.{} {}", name.schema, name.name, order.version)));
        texts.extend(tables.iter().map(ReadTable::layout));
        texts.extend(views.iter().map(ViewInput::layout).chain([select.text().to_owned()]));
        texts.extend((time_zone != "UTC").then(|| time_zone.to_owned()));
        let definition_hash = xxhash_rust::xxh3::xxh3_128(texts.join("\0").as_bytes());
        Ok(Self {
            plan,
            planned_columns,
            context,
            inputs,
            views,
            all_inputs,
            tables,
            converted,
            enum_orders,
            uses: names.used(),
            definition_hash,
            reads_stored_tables,
            hiding_cuts: HidingCuts::new(),
            keeps_events: names.keeps_events,
            is_table: false,
            watermarks,
            finality,
            recursion_limit: RecursionLimit::default(),
            counts_exactly: true,
            join_order: Vec::new(),
        })
    }

    /// Plans a table with a key. Its `definition_hash` is constant, because a table adapts its stored rows to a new
    /// definition by itself.
    pub fn of_table(relation: &Arc<Relation>) -> Result<Self, SqlError> {
        // A context has all functions, and would be most of the memory of a small table.
        static CONTEXT: LazyLock<QueryContext> = LazyLock::new(|| QueryContext::new(Arc::new(NoNames)));

        let source = provider_as_source(Arc::new(Input { relation: Arc::clone(relation) }));
        let plan = LogicalPlanBuilder::scan(TableReference::bare("rows"), source, None).and_then(|scan| scan.build());
        Ok(Self {
            plan: plan.map_err(to_sql_error)?,
            planned_columns: Arc::clone(relation.schema()),
            context: CONTEXT.clone(),
            inputs: vec![Arc::clone(relation)],
            views: Vec::new(),
            all_inputs: vec![Arc::clone(relation)],
            tables: Arc::default(),
            converted: InputColumns::new(),
            enum_orders: EnumOrders::new(),
            uses: Vec::new(),
            definition_hash: 0,
            reads_stored_tables: true,
            hiding_cuts: HidingCuts::new(),
            keeps_events: false,
            is_table: true,
            watermarks: BTreeSet::new(),
            finality: relation.finality(),
            recursion_limit: RecursionLimit::default(),
            counts_exactly: true,
            join_order: Vec::new(),
        })
    }

    /// Applies what `binding` says about the operators. Fails if its option `recursion_limit` is invalid.
    pub fn with_options_of(self, binding: &Binding) -> Result<Self, SqlError> {
        let limit = binding.recursion_limit.as_deref().map(str::parse::<RecursionLimit>).transpose();
        let recursion_limit = limit.map_err(SqlError::invalid_parameter)?.unwrap_or_default();
        Ok(Self { recursion_limit, counts_exactly: binding.counts_exactly, ..self })
    }

    /// The cuts at which a reader that begins now omits the hidden events of its inputs.
    pub fn present_hiding_cuts(&self, shard: &ShardClient) -> Result<HidingCuts, SqlError> {
        let catalog = shard.catalog();
        let events = self.inputs.iter().filter(|input| matches!(***input, Relation::Events { .. }));
        let topics = Vec::from_iter(events.flat_map(|input| input.topics(&catalog).unwrap_or_default()));
        if topics.is_empty() {
            return Ok(HidingCuts::new());
        }

        let cut = shard.cut_of(&topics);
        shard
            .hiding_cuts(topics, &cut, shard.now())
            .map_err(|error| SqlError::new(sqlstate::IO_ERROR, error.to_string()))
    }

    /// Whether it reads events, and retracts those that become hidden.
    pub fn retracts_events(&self) -> bool {
        !self.keeps_events && self.inputs.iter().any(|input| matches!(**input, Relation::Events { .. }))
    }

    /// `None` for a view.
    pub fn table(&self) -> Option<&TableDefinition> {
        match self.inputs.first().filter(|_| self.is_table).map(|input| &**input)? {
            Relation::Table { definition, .. } => Some(definition),
            Relation::Events { .. } => None,
        }
    }

    /// A sentence that says why a row of the result can be retracted. `None` if rows are only added, for as long as no
    /// view that it reads is replaced.
    pub fn change_cause(&self) -> Option<String> {
        let of_table = |scan: &TableScan| finality_of_scan(scan, &self.views, self.keeps_events);
        PlanFinality::for_appends(&self.plan, &of_table).change_cause().map(str::to_owned)
    }

    /// How the plan reads the relation with this index in `inputs`. `None` for events, and if no scan reads it.
    pub fn table_of_input(&self, input: usize) -> Option<&ReadTable> {
        self.tables.iter().find(|table| table.input == Some(input))
    }

    /// The tables whose stored rows it reads.
    pub fn stored_tables(&self) -> Vec<Arc<Relation>> {
        self.views.iter().filter_map(|input| input.relation.clone()).collect()
    }

    /// Whether a source writes one of its inputs, or an input of a view that it reads.
    pub fn has_captured_input(&self) -> bool {
        self.all_inputs.iter().any(|input| match &**input {
            Relation::Table { definition, .. } => {
                definition.columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Captured(_)))
            }
            Relation::Events { .. } => false,
        })
    }

    /// The ids of the columns that it now reads from its tables. After a migration, equal plans can differ in these.
    pub fn present_columns(&self, definitions: &SqlCatalog) -> Vec<Option<ColumnId>> {
        let mut ids = Vec::new();
        for table in self.tables.iter() {
            let present = table.present(definitions).and_then(|item| item.table().ok());
            let by_name = BTreeMap::from_iter(table.read_columns().map(|column| (&column.name, column.id)));
            ids.extend(by_name.into_values().map(|id| Some(present?.column_for(id)?.id)));
        }
        ids
    }

    pub fn topics(&self) -> InputTopics {
        let of_tables = InputTopics::of(&self.stored_tables()).named.into_keys().collect();
        InputTopics { of_tables, ..InputTopics::of(&self.inputs) }
    }

    /// The columns of the result.
    pub fn schema(&self, dataflow: &Dataflow) -> SchemaRef {
        self.table().map_or_else(|| output_schema(&self.planned_columns, dataflow), TableDefinition::schema)
    }

    /// Encodes the rows of the result.
    pub fn codec(&self, schema: &SchemaRef, key: Option<Vec<usize>>) -> Result<RowCodec, ArrowError> {
        RowCodec::of_relation(Arc::clone(schema), key, self.table())
    }

    /// Unlike a fingerprint, this also compares the settings that functions carry.
    pub fn equals(&self, other: &Self) -> bool {
        self.plan == other.plan
    }

    pub fn check_constants(&self) -> Result<(), SqlError> {
        self.context.check_constants(&self.plan)
    }

    /// Identifies the sources by their current names, in the order of their ids. `binding` maps the names in the query
    /// to these, because an input can have been renamed since the view was created.
    pub fn source_names(&self, binding: &Binding) -> Vec<String> {
        let current = |name: &String| binding.inputs.get(name).map_or(name, |input| &input.name).clone();
        let relations = self.inputs.iter().map(|input| {
            let mut relation = Relation::clone(input);
            if let Relation::Table { definition, .. } = &mut relation {
                definition.name = current(&definition.name);
            }
            relation.id().to_string()
        });
        relations.chain(self.views.iter().map(|view| format!("view {}", current(&view.name)))).collect()
    }

    /// The result's columns and key. The error names any part that cannot be maintained.
    pub fn shape(&self) -> Result<Shape, SqlError> {
        let dataflow = self.dataflow(StateTables::in_memory()).map_err(refused)?;
        let fingerprint = (dataflow.fingerprint() ^ self.definition_hash) as u64;
        Ok(Shape {
            schema: self.schema(&dataflow),
            key: dataflow.key(),
            natural_key: dataflow.unique_keys().into_iter().next(),
            operators: dataflow.operators(),
            combines_rows: dataflow.combines_rows(),
            fingerprint,
            lineage: dataflow.meaning(),
            finality: self.finality.clone(),
            change_cause: self.change_cause(),
            all_inputs: self.all_inputs.clone(),
        })
    }

    /// Creates the dataflow, resuming from the state in `tables`.
    pub fn dataflow(&self, tables: StateTables) -> Result<Dataflow, CompileError> {
        let tables = tables
            .with_recursion_limit(self.recursion_limit)
            .with_join_order(self.join_order.clone())
            .with_exact_counts(self.counts_exactly);
        compile(&self.plan, self.context.state(), &|scan| self.source(scan), tables)
    }

    /// The input that a scan of its plan reads.
    pub fn source(&self, scan: &TableScan) -> Option<Source> {
        if let Some(number) = self.views.iter().position(|view| view.is_read_by(scan)) {
            return Some(self.views[number].source(SourceId(self.inputs.len() + number)));
        }

        let relation = Input::of(scan)?;
        let id = self.inputs.iter().position(|input| input.id() == relation.id())?;
        let key = relation.key_columns().filter(|_| relation.is_keyed()).map(<[usize]>::to_vec);
        let is_event_topic = matches!(*relation, Relation::Events { topic: Some(_), .. });
        Some(Source {
            id: SourceId(id),
            keyed: relation.is_keyed() && !self.is_table,
            finality: finality_of(&relation, self.keeps_events),
            is_event_topic,
            key,
        })
    }
}

/// The tables that `plan` scans. It reads the records of those among `inputs`.
fn read_tables(
    plan: &LogicalPlan,
    inputs: &[Arc<Relation>],
    names: &DefinedNames,
) -> Result<Arc<[ReadTable]>, SqlError> {
    let mut tables = Vec::new();
    for (id, relation) in names.relations() {
        let Relation::Table { definition, .. } = &*relation else { continue };
        let is_its_scan = |scan: &TableScan| Input::of(scan).is_some_and(|scanned| scanned.id() == id);
        let Some(mut columns) = scanned_columns(plan, is_its_scan).map_err(to_sql_error)? else { continue };

        // The versions of a table have further columns. The decoder itself needs the key and the event time.
        let input = inputs.iter().position(|input| input.id() == id);
        columns.retain(|at| *at < definition.columns.len());
        if input.is_some() {
            columns.extend(definition.primary_key.iter().copied());
            columns.extend(definition.watermark.map(|watermark| watermark.column));
        }

        let id = names.present_table(&definition.name).map(|table| table.id);
        tables.push(ReadTable { id, planned: definition.clone(), columns: Vec::from_iter(columns), input });
    }
    Ok(tables.into())
}

/// Marks the views on whose final rows the operators of `plan` rely, and returns all watermarks that they use.
///
/// A view that relies on final rows needs a new state when that input is replaced. So it relies on them only if it
/// waits for a watermark itself, or reads the event time of the input.
fn follow_watermarks(
    plan: &LogicalPlan,
    inputs: &[Arc<Relation>],
    views: &mut [ViewInput],
) -> Result<BTreeSet<WatermarkKey>, SqlError> {
    let mut keys = awaited_watermarks(plan).map_err(to_sql_error)?;
    let emits_final_rows = !keys.is_empty();
    keys.extend(inputs.iter().filter(|input| !input.is_keyed()).filter_map(|input| Some(input.watermark()?.1)));

    for view in views.iter_mut().filter(|view| view.relation.is_none()) {
        view.is_relied_on = emits_final_rows || view.reads_event_time();
        if view.is_relied_on {
            keys.extend(view.finality.watermarks().flat_map(|(_, watermark)| watermark.keys().cloned()));
        }
    }
    Ok(keys)
}

/// Which rows of an input are final. See [`Binding::keeps_events`].
pub(crate) fn finality_of(relation: &Relation, keeps_events: bool) -> Finality {
    match relation {
        Relation::Events { .. } if !keeps_events => {
            Finality::changing(format!("{relation} loses rows when a stream is deleted, and has no watermark"))
        }
        _ => relation.finality(),
    }
}

/// Which rows of the input that `scan` reads can no longer change.
fn finality_of_scan(scan: &TableScan, views: &[ViewInput], keeps_events: bool) -> Option<Finality> {
    match views.iter().find(|view| view.is_read_by(scan)) {
        Some(view) => Some(view.finality.clone()),
        None => Input::of(scan).map(|relation| finality_of(&relation, keeps_events)),
    }
}

/// Converts a compile error to a SQL error.
pub(crate) fn refused(error: CompileError) -> SqlError {
    match error {
        CompileError::Plan(error) => to_sql_error(error),
        CompileError::State(error) => SqlError::internal(error.to_string()),
        error => SqlError::unsupported(error.to_string()),
    }
}

/// The result's columns, with PostgreSQL's names. As in a table, the type of an instant has the time zone UTC.
///
/// As in a query, the annotations of the types are those of the `planned` columns. See [`daybook_query::result_columns`].
fn output_schema(planned: &Schema, dataflow: &Dataflow) -> SchemaRef {
    let computed = dataflow.schema();
    assert_eq!(planned.fields().len(), computed.fields().len(), "the optimizer keeps the columns of the result");

    let columns = computed.fields().iter().zip(planned.fields()).map(|(field, planned)| {
        in_utc(field).with_name(daybook_query::output_name(field.name())).with_metadata(planned.metadata().clone())
    });
    Arc::new(Schema::new(columns.collect::<Vec<_>>()))
}

/// Gives the changes of a dataflow the types of its [`output_schema`]. No value changes.
pub(crate) fn with_output_types(changes: ZBatch, schema: &SchemaRef) -> Result<ZBatch, ArrowError> {
    let has_type = |(own, field): (&Arc<Field>, &Arc<Field>)| {
        own.data_type() == field.data_type() && own.metadata() == field.metadata()
    };
    if changes.rows.schema_ref().fields().iter().zip(schema.fields()).all(has_type) {
        return Ok(changes);
    }

    let columns = changes.rows.columns().iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| cast(column, field.data_type())).collect::<Result<_, _>>()?;
    Ok(ZBatch { rows: RecordBatch::try_new(Arc::clone(schema), columns)?, weights: changes.weights })
}

fn in_utc(field: &Field) -> Field {
    field.clone().with_data_type(match field.data_type() {
        DataType::Timestamp(unit, Some(_)) => DataType::Timestamp(*unit, Some("UTC".into())),
        DataType::List(item) => DataType::List(Arc::new(in_utc(item))),
        other => other.clone(),
    })
}
