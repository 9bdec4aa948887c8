//! Resolves the names in the query of a materialized view for the planner, and records what the query has used.
//!
//! A view must get the same plan on every member and after every restart. So names are resolved from the definitions
//! alone, and never from a session. A new view uses the current definitions. An existing view is *bound*: it uses the
//! statements and columns that its inputs had when its state was created, which are stored in its `Binding`. A later
//! rename or a new column therefore cannot change its plan.
//!
//! For example, a view was created over the table `orders`, which is later renamed to `sales` and gets a new column.
//! When the view is planned after a restart, the planner asks `DefinedNames` for `orders`, through the trait `Names`.
//! It gets the table from the binding, with the old name and without the new column. `present_table` leads from there
//! to `sales`. Each answer is recorded in `Asked`, from which `bound_inputs` makes the binding of a new view.
//!
//! The tables that this returns can only be planned with. The running view feeds their rows to its operators itself.

mod bound_columns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result as PlanResult, plan_err};
use datafusion::datasource::empty::EmptyTable;
use datafusion::datasource::{TableType, source_as_provider};
use datafusion::logical_expr::{Expr, TableScan};
use datafusion::physical_plan::ExecutionPlan;
use daybook_handle::DefinitionKind;
use daybook_query::{CreateFunction, Finality, Named, Names, SqlError, Versions};
use daybook_sql_catalog::{Binding, BoundInput, CatalogItem, Content, SqlCatalog};
use daybook_table::{Relation, RelationId, TableDefinition};
use daybook_text::{PresentColumn, SYSTEM_SCHEMAS, sqlstate, stored_name};
use daybook_value::{EnumName, EnumOrder, EnumType, Locale};
use parking_lot::Mutex;

use self::bound_columns::{bound_type, captured_table, changed_key, is_retyped, with_bound_type};
use crate::plan::compiled::{Shape, finality_of};
use crate::plan::planner::Planner;
use crate::types::columns::key_names;

/// Columns of inputs, each as the names that the query has for the input and for the column.
pub(crate) type InputColumns = BTreeSet<(String, String)>;

/// The enums by which a plan sorts. A view is planned again when one of them changes.
pub(crate) type EnumOrders = BTreeMap<EnumName, EnumOrder>;

/// Resolves names against a snapshot of the definitions and records which ones were used.
#[derive(Debug)]
pub(crate) struct DefinedNames {
    planner: Planner,
    /// Empty for a new view.
    bound: BTreeMap<String, BoundInput>,
    /// The columns that have their present types instead of the bound ones.
    present_types: InputColumns,
    /// Whether the bound statements can be newer than the definitions. That is so while a new state for a view (a
    /// *replacement*) is built for a transaction that has not committed.
    is_ahead: bool,
    /// Whether tables with a key are read from their stored rows, instead of their topics. See
    /// [`Binding::reads_stored_tables`].
    pub reads_stored_tables: bool,
    /// Whether the view keeps the events of streams that are deleted or truncated later. See [`Binding::keeps_events`].
    pub keeps_events: bool,
    /// See [`Binding::filters_first`].
    pub filters_first: bool,
    /// False if the query is planned only to learn what it uses.
    is_maintained: bool,
    /// The definitions as the query sees them. For a bound view, these come from its binding, while
    /// `planner.definitions` has the present ones.
    definitions: Arc<SqlCatalog>,
    asked: Mutex<Asked>,
}

#[derive(Debug, Default)]
struct Asked {
    definitions: BTreeSet<String>,
    relations: BTreeMap<RelationId, Arc<Relation>>,
    results: BTreeMap<String, StoredResult>,
    /// The columns that were planned with another type than they have now.
    retyped: InputColumns,
    enum_orders: EnumOrders,
}

/// The result of a materialized view as a table that can be planned with.
#[derive(Clone, Debug)]
pub(crate) struct StoredResult {
    pub table: Arc<dyn TableProvider>,
    pub key: Option<Vec<String>>,
    pub shape: Arc<Shape>,
    /// Which rows can no longer change, in terms of the columns of `table`.
    pub finality: Finality,
}

/// A relation as a table that can be planned with, but not scanned.
#[derive(Debug)]
pub(crate) struct Input {
    pub relation: Arc<Relation>,
}

/// For a plan that is not made from a query, and so resolves no names.
#[derive(Debug)]
pub(crate) struct NoNames;

impl Names for NoNames {
    fn known(&self) -> Vec<String> {
        Vec::new()
    }

    fn relation(&self, _schema: Option<&str>, _name: &str) -> Result<Option<Named>, SqlError> {
        Ok(None)
    }

    fn events(&self, _topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(SqlError::unknown_relation("events"))
    }
}

impl DefinedNames {
    /// For a new view, whose names have their present meaning.
    pub fn current(planner: Planner) -> Self {
        Self {
            definitions: Arc::clone(&planner.definitions),
            reads_stored_tables: true,
            keeps_events: planner.keeps_events,
            filters_first: planner.filters_first,
            is_maintained: true,
            planner,
            bound: BTreeMap::new(),
            present_types: InputColumns::new(),
            is_ahead: false,
            asked: Mutex::default(),
        }
    }

    /// For a query that is not maintained, such as that of a plain view.
    pub fn inspecting(planner: Planner) -> Self {
        Self { is_maintained: false, keeps_events: true, ..Self::current(planner) }
    }

    /// For an existing view, whose names have the meaning that `binding` has recorded.
    pub fn bound(planner: Planner, binding: &Binding) -> Self {
        let definitions = Arc::new(SqlCatalog::new(Arc::new(binding.visible(&planner.definitions))));
        Self {
            definitions,
            reads_stored_tables: binding.reads_stored_tables,
            keeps_events: binding.keeps_events,
            filters_first: binding.filters_first,
            is_maintained: true,
            planner,
            bound: binding.inputs.clone(),
            present_types: InputColumns::new(),
            // A replacement is built before its transaction commits, unless an erasure builds it.
            is_ahead: binding.future_name.is_some() && binding.first_origin.is_none(),
            asked: Mutex::default(),
        }
    }

    pub fn with_present_types(self, present_types: InputColumns) -> Self {
        Self { present_types, ..self }
    }

    /// The columns of the inputs so far that were planned with another type than they have now.
    pub fn retyped(&self) -> InputColumns {
        self.asked.lock().retyped.clone()
    }

    /// The enums whose order was asked for so far.
    pub fn enum_orders(&self) -> EnumOrders {
        self.asked.lock().enum_orders.clone()
    }

    /// The present definition of the table that the query calls `name`. `None` if the bound one can be newer.
    pub fn present_table(&self, name: &str) -> Option<&Arc<CatalogItem>> {
        let present = self.planner.definitions.get(self.bound.get(name).map_or(name, |input| &input.name))?;
        (present.kind == DefinitionKind::Table && (!self.is_ahead || present.captured().is_some())).then_some(present)
    }

    /// The meaning of the names that were used so far.
    pub fn bound_inputs(&self) -> BTreeMap<String, BoundInput> {
        let asked = self.asked.lock();
        let bind = |name: &String| match asked.results.get(name) {
            Some(StoredResult { table, key, .. }) => {
                let columns = table.schema().fields().iter().map(|field| field.name().clone()).collect();
                let types = table.schema().fields().iter().map(|field| bound_type(field)).collect();
                Some(BoundInput { name: name.clone(), content: Content::Result { columns, types, key: key.clone() } })
            }
            None => self.definitions.get(name).map(|used| BoundInput::statement(used)),
        };
        asked.definitions.iter().filter_map(|name| Some((name.clone(), bind(name)?))).collect()
    }

    /// The statements that were used so far, except those of tables. A view depends only on the columns that it reads.
    pub fn used_texts(&self) -> Vec<String> {
        let used = self.used().into_iter().filter_map(|name| self.definitions.get(&name));
        used.filter(|used| used.kind != DefinitionKind::Table).map(|used| used.text.clone()).collect()
    }

    /// The materialized views that were asked for so far.
    pub fn results(&self) -> BTreeMap<String, StoredResult> {
        self.asked.lock().results.clone()
    }

    /// The definitions used so far, directly or through plain views.
    pub fn used(&self) -> Vec<String> {
        self.asked.lock().definitions.iter().cloned().collect()
    }

    /// The relations that were asked for so far, by id.
    pub(crate) fn relations(&self) -> BTreeMap<RelationId, Arc<Relation>> {
        self.asked.lock().relations.clone()
    }

    /// The materialized view `name` as a table to plan with. A bound view sees neither the columns nor the key that
    /// this input has gained since, and sees the bound type of each column that is not in `present_types`.
    fn result(&self, name: &str) -> Result<Arc<dyn TableProvider>, SqlError> {
        let bound = self.bound.get(name);
        let shape = self.planner.shape_of(bound.map_or(name, |input| &input.name), bound.is_some())?;
        let mut key = key_names(&shape.schema, shape.key.as_deref());
        let mut fields: Vec<_> = shape.schema.fields().iter().map(|field| field.as_ref().clone()).collect();

        if let Some(Content::Result { columns, types, key: bound_key }) = bound.map(|input| &input.content) {
            let field = |(at, column): (usize, &String)| {
                let present = shape.schema.field_with_name(column).ok()?;
                let id = (name.to_owned(), column.clone());
                let bound = types.get(at).filter(|_| !self.present_types.contains(&id));
                let earlier = bound.and_then(|bound| with_bound_type(present, bound));

                self.asked.lock().retyped.extend(earlier.is_some().then_some(id));
                Some(earlier.unwrap_or_else(|| present.clone()))
            };
            fields = columns.iter().enumerate().filter_map(field).collect();
            key = key.filter(|key| Some(key) == bound_key.as_ref());
        }

        let fields: Vec<_> = fields.into_iter().map(|field| field.with_nullable(true)).collect();
        let columns = fields.iter().map(|field| shape.schema.index_of(field.name()).ok());
        let finality = shape.finality.of_view(name).select(columns);
        let result =
            StoredResult { table: Arc::new(EmptyTable::new(Arc::new(Schema::new(fields)))), key, shape, finality };
        Ok(Arc::clone(&self.asked.lock().results.entry(name.to_owned()).or_insert(result).table))
    }

    /// Whether a column that a view reads from the `bound` table can have got another type. That is so if a source
    /// copies (*captures*) the table from another database, or if a user has widened a column of a table over the topic
    /// of producers.
    fn follows_types(&self, name: &str, bound: &CatalogItem) -> bool {
        let present = self.present_table(name).and_then(|table| table.table().ok());
        let is_widened = bound.table().ok().zip(present).is_some_and(|(bound, present)| {
            let is_of_producers = present.replaces_by_key() && present.own_topic.is_none();
            is_of_producers && bound.columns.iter().any(|column| is_retyped(column, present))
        });
        is_widened || bound.captured().is_some()
    }

    /// The relation of a table for which `follows_types` holds. The columns in `present_types` get their present types.
    /// Those that still have another type than now are recorded as `retyped`. A former primary key is treated likewise.
    fn with_followed_types(&self, name: &str, bound: &TableDefinition) -> Relation {
        let present = self.present_table(name).and_then(|table| table.table().ok()).unwrap_or(bound);
        let id = |column: &str| (name.to_owned(), column.to_owned());
        let takes_type = |column: &str| self.present_types.contains(&id(column));
        let mut table = captured_table(bound, present, takes_type);

        let mut former_key = Vec::new();
        if let Some(key) = changed_key(bound, present) {
            former_key.extend(bound.primary_key.iter().map(|at| &bound.columns[*at]));
            if former_key.iter().any(|column| takes_type(&column.name)) {
                table.primary_key = key;
                former_key.clear();
            }
        }

        let retyped = table.columns.iter().filter(|column| is_retyped(column, present)).chain(former_key);
        self.asked.lock().retyped.extend(retyped.map(|column| id(&column.name)));
        Relation::table(table)
    }

    fn input(&self, relation: Relation) -> Arc<dyn TableProvider> {
        let mut asked = self.asked.lock();
        let relation = asked.relations.entry(relation.id()).or_insert_with(|| Arc::new(relation));
        Arc::new(Input { relation: Arc::clone(relation) })
    }
}

impl Names for DefinedNames {
    fn relation(&self, schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        if schema.is_some_and(|schema| SYSTEM_SCHEMAS.contains(&schema)) {
            return Err(SqlError::unsupported(format!(
                "a materialized view cannot read \"{}.{name}\"",
                schema.unwrap_or_default()
            ))
            .with_hint("it can read tables over topics, events('topic') and other views"));
        }

        let name = &*stored_name(schema, name);
        let Some(definition) = self.definitions.get(name) else { return Ok(None) };
        self.asked.lock().definitions.insert(name.to_owned());
        match definition.kind {
            DefinitionKind::Table if self.bound.contains_key(name) && self.follows_types(name, definition) => {
                Ok(Some(Named::Table(self.input(self.with_followed_types(name, definition.table()?)))))
            }
            DefinitionKind::Table => {
                let relation = definition.relation().map_err(|error| {
                    SqlError::internal(format!("the stored definition of \"{name}\" can't be read: {error}"))
                })?;
                Ok(Some(Named::Table(self.input(Relation::clone(relation)))))
            }
            DefinitionKind::Schema | DefinitionKind::Function | DefinitionKind::Connection | DefinitionKind::Policy => {
                Ok(None)
            }
            DefinitionKind::Sink => Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{}\" is a sink, not a table", definition.name),
            )),
            DefinitionKind::Source => {
                Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a source, not a table"))
                    .with_hint(format!("define a table with CREATE TABLE … FROM SOURCE {name} TABLE …")))
            }
            DefinitionKind::MaterializedView => Ok(Some(Named::Table(self.result(name)?))),
            DefinitionKind::View => Ok(Some(Named::View { select: definition.view()?.select.clone() })),
        }
    }

    fn table_columns(&self, name: &str) -> Option<Vec<PresentColumn>> {
        self.definitions.table_columns(name)
    }

    /// The bound tables come first, because a type can have been renamed since.
    fn enums_named(&self, name: &str) -> Vec<EnumType> {
        let bound = self.definitions.enums_named(name);
        let orders = if bound.is_empty() { self.planner.definitions.enums_named(name) } else { bound };
        orders.iter().map(|order| order.kind.without_labels()).collect()
    }

    fn enum_order(&self, name: &EnumName) -> Option<EnumOrder> {
        let order = self.planner.definitions.enum_order(name).or_else(|| self.definitions.enum_order(name))?;
        self.asked.lock().enum_orders.insert(name.clone(), order.clone());
        Some(order)
    }

    fn default_locale(&self, table: &dyn TableProvider) -> Option<Locale> {
        if let Some(input) = table.downcast_ref::<Input>() {
            let Relation::Table { definition, .. } = &*input.relation else { return None };
            return self.definitions.default_locale(&definition.name);
        }

        let asked = self.asked.lock();
        let (name, _) =
            asked.results.iter().find(|(_, result)| std::ptr::addr_eq(Arc::as_ptr(&result.table), table))?;
        self.planner.definitions.default_locale(self.bound.get(name).map_or(name, |input| &input.name))
    }

    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        let events = Relation::events(topic);
        Ok(self.input(events))
    }

    fn records(&self, topic: &str) -> Result<Arc<dyn TableProvider>, SqlError> {
        Ok(self.input(Relation::records(topic)?))
    }

    fn function(&self, schema: Option<&str>, name: &str) -> Result<Option<Arc<CreateFunction>>, SqlError> {
        let found = self.definitions.get(&CreateFunction::definition_name(&stored_name(schema, name)));
        let function = found.filter(|found| found.kind == DefinitionKind::Function);

        self.asked.lock().definitions.extend(function.map(|function| function.name.clone()));
        function.map(|function| function.function().cloned()).transpose()
    }

    fn needs_barrier(&self) -> bool {
        // The planner looks up the functions of a query before its relations.
        let asked = self.asked.lock();
        let mut used = asked.definitions.iter().filter_map(|name| self.definitions.get(name));
        used.any(|used| used.kind == DefinitionKind::Function && used.scope().has_barriers)
    }

    fn versions(&self, table: &dyn TableProvider) -> Option<Versions> {
        let (relation, key) = table.downcast_ref::<Input>()?.relation.versions()?;
        Some(Versions { changes: self.input(relation), key })
    }

    fn late_rows(&self, table: &dyn TableProvider) -> Option<Arc<dyn TableProvider>> {
        Some(self.input(table.downcast_ref::<Input>()?.relation.late_rows()?))
    }

    fn row_versions(&self, _name: &str, table: &dyn TableProvider) -> Result<Arc<dyn TableProvider>, SqlError> {
        if self.is_maintained {
            return Err(SqlError::unsupported(
                "a materialized view, a sink or a subscription cannot read row_versions",
            )
            .with_hint("use a query or a plain view; SUBSCRIBE to the table returns its changes"));
        }
        Ok(Arc::new(EmptyTable::new(daybook_table::versions_schema(&table.schema(), true))))
    }

    fn finality(&self, table: &dyn TableProvider) -> Option<Finality> {
        if let Some(input) = table.downcast_ref::<Input>() {
            return Some(finality_of(&input.relation, self.keeps_events));
        }

        let asked = self.asked.lock();
        let result = asked.results.values().find(|result| std::ptr::addr_eq(Arc::as_ptr(&result.table), table))?;
        Some(result.finality.clone())
    }

    fn known(&self) -> Vec<String> {
        self.definitions.all().map(|definition| definition.name.clone()).collect()
    }
}

impl Input {
    /// The relation that a scan reads.
    pub fn of(scan: &TableScan) -> Option<Arc<Relation>> {
        let provider = source_as_provider(&scan.source).ok()?;
        let input = provider.downcast_ref::<Self>()?;
        Some(Arc::clone(&input.relation))
    }
}

#[async_trait]
impl TableProvider for Input {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.relation.schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        _projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> PlanResult<Arc<dyn ExecutionPlan>> {
        plan_err!("{} is an input of a materialized view and cannot be scanned", self.relation.id())
    }
}
