//! Compiles an optimized logical plan of DataFusion to the incremental operators of a dataflow, or refuses it with the
//! reason.
//!
//! Each node of the plan becomes one or a few operators. For each, the compiler also derives its key, its *finality*
//! (which of its rows can no longer change) and its *lineage* (a hash of what its rows mean, by which stored state is
//! recognized). This file has the simple nodes and what all share. The files in `compile/` have the others.
//!
//! A view is compiled again whenever it opens, and must then find its stored state. That state is named by the order in
//! which operators are created, so this order must depend only on the plan.
//!
//! A *dataflow* keeps the result of a materialized view current: each operator computes the change of its output from
//! the changes of its inputs. A *source* is the operator through which the changes of a table enter. A *codec* encodes
//! rows as bytes, a `Digest` is a hash, and the *fingerprint* is the hash of the lineages that the stored state must
//! match.

mod aggregate;
mod clock;
mod fold;
mod join;
mod order;
mod recursive;
mod scalar_comparison;
mod scan;
mod time;
pub(crate) mod unique_keys;
mod window;

use std::cell::RefCell;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, DFSchemaRef, JoinType};
use datafusion::execution::SessionState;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection, TableScan, Unnest};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::unnest::{ListUnnest, UnnestExec};
use daybook_kv::KvTable;
use daybook_query::{Finality, PlanFinality, uses_clock};
use hashbrown::HashMap;

use crate::affected_rows::column_index;
use crate::batch_plan::SlotPlan;
use crate::closed_windows::Closing;
use crate::codec::RowCodec;
use crate::lineage::{Digest, Lineage};
use crate::operator::constant::Constant;
use crate::operator::filter::Filter;
use crate::operator::flat_map::{FlatMap, with_weight};
use crate::operator::project::Project;
use crate::operator::source::SourceOperator;
use crate::operator::union::Union;
use crate::operator::{Operator, recompute};
use crate::optimize::{for_maintenance, refuse_changing_functions};
use crate::state::{Cache, Entry};
use crate::state_layout::StateLayout;
use crate::{CompileError, Source, SourceId, StateTables};

/// A dataflow's operators, each after its inputs. The one with the index `root` gives the result.
pub(crate) struct CompiledOperators {
    pub nodes: Vec<Node>,
    pub root: usize,
    pub layout: StateLayout,
    pub tables: Vec<KvTable>,
}

pub(crate) struct Node {
    pub operator: NodeOperator,
    pub inputs: Vec<usize>,
    pub schema: SchemaRef,
    /// Columns that identify a row of its output.
    pub key: Option<Vec<usize>>,
    /// Which rows of its output are final.
    pub finality: Finality,
    /// Deletes the state of closed windows. Set if the key of that state includes a time with a *watermark*, before
    /// which no more rows arrive.
    pub closing: Option<Closing>,
    /// Whether it is directly below a *barrier*: the node above a row policy that keeps the hidden rows from the
    /// expressions of the user.
    pub hides_rows: bool,
    /// Set at the barrier above a row policy. A join can add and remove a hidden row in one step, and the expressions of
    /// the user must not get that row. The codec finds such pairs.
    pub barrier: Option<RowCodec>,
    pub lineage: Lineage,
    pub name: &'static str,
    pub detail: String,
}

pub(crate) enum NodeOperator {
    Source(Box<SourceOperator>),
    Other(Box<dyn Operator>),
}

pub(crate) fn compile_plan(
    plan: &LogicalPlan,
    session: &SessionState,
    sources: &dyn Fn(&TableScan) -> Option<Source>,
    state: &StateTables,
    stored_table_numbers: &[u32],
) -> Result<CompiledOperators, CompileError> {
    refuse_changing_functions(plan)?;
    let mut compiler = Compiler {
        session: for_maintenance(session, |builder| builder),
        sources,
        state,
        stored_table_numbers,
        stateful: Vec::new(),
        tables: RefCell::default(),
        nodes: Vec::new(),
        scanned: HashMap::new(),
        finality: PlanFinality::of(plan, &|scan| Some(sources(scan)?.finality)),
    };
    compiler.sources(plan)?;
    let root = compiler.plan(plan)?;

    let result = &compiler.nodes[root];
    let key = result.key.as_ref().map(|key| Digest::new("key", key.iter().map(|column| Digest(*column as u128))));
    let (table_numbers, states): (Vec<_>, Vec<_>) = compiler.stateful.into_iter().unzip();
    let parts = states.into_iter().chain(key).chain([result.lineage.stored(plan.schema().as_arrow())]);
    let layout = StateLayout { fingerprint: Digest::new("dataflow", parts), table_numbers };
    Ok(CompiledOperators { nodes: compiler.nodes, root, layout, tables: compiler.tables.into_inner() })
}

struct Compiler<'a> {
    session: SessionState,
    sources: &'a dyn Fn(&TableScan) -> Option<Source>,
    state: &'a StateTables,
    /// For each operator with state, the number in the names of its stored tables. Empty for a new state.
    stored_table_numbers: &'a [u32],
    /// The table number and the description of each operator that has state.
    stateful: Vec<(u32, Digest)>,
    /// The tables that the operators have opened.
    tables: RefCell<Vec<KvTable>>,
    nodes: Vec<Node>,
    /// The node of each source.
    scanned: HashMap<SourceId, usize>,
    finality: PlanFinality<'a>,
}

/// A human-readable description of a node.
struct NodeDescription {
    name: &'static str,
    detail: String,
}

impl NodeDescription {
    fn new(name: &'static str, detail: impl ToString) -> Self {
        Self { name, detail: detail.to_string() }
    }
}

impl Compiler<'_> {
    /// Adds the operators for `plan` and its inputs. Like the other methods, it returns the index in `nodes` of the
    /// operator that gives the result.
    fn plan(&mut self, plan: &LogicalPlan) -> Result<usize, CompileError> {
        let node = self.operators_of(plan)?;
        if let Some(finality) = self.finality.of_node(plan) {
            self.nodes[node].finality = finality.clone();
        }
        Ok(node)
    }

    fn operators_of(&mut self, plan: &LogicalPlan) -> Result<usize, CompileError> {
        match plan {
            LogicalPlan::RecursiveQuery(query) => self.recursive(query),
            LogicalPlan::TableScan(scan) if recursive::work_table_name(scan).is_some() => self.work_table(scan),
            LogicalPlan::TableScan(scan) => self.scan(scan),
            LogicalPlan::Projection(projection) if projection.expr.iter().any(uses_clock) => {
                let (values, rows, input) = self.clock_values(&projection.expr, &projection.input)?;
                self.projection(&Projection::try_new_with_schema(values, rows, Arc::clone(&projection.schema))?, input)
            }
            LogicalPlan::Aggregate(aggregate) if aggregate.aggr_expr.iter().any(uses_clock) => {
                let (calls, rows, input) = self.clock_values(&aggregate.aggr_expr, &aggregate.input)?;
                let keys = aggregate.group_expr.clone();
                let schema = Arc::clone(&aggregate.schema);
                self.aggregate(&Aggregate::try_new_with_schema(rows, keys, calls, schema)?, input)
            }
            LogicalPlan::Projection(projection) => {
                if let Some(compared) = self.compared_scalar(projection) {
                    return self.scalar_comparison(compared);
                }
                let input = match &*projection.input {
                    LogicalPlan::Window(window) => self.timed_window(window, Some(projection))?,
                    other => self.plan(other)?,
                };
                self.projection(projection, input)
            }
            LogicalPlan::Filter(filter) => {
                let input = match order::first_numbers(filter) {
                    Some(first) => self.numbered(first)?,
                    None => self.plan(&filter.input)?,
                };
                self.timed_filter(&filter.predicate, filter.input.schema(), input)
            }
            LogicalPlan::SubqueryAlias(alias) => self.plan(&alias.input),
            LogicalPlan::Subquery(subquery) => self.plan(&subquery.subquery),
            LogicalPlan::Repartition(repartition) => self.plan(&repartition.input),
            LogicalPlan::Union(union) => {
                let inputs = union.inputs.iter().map(|input| self.plan(input)).collect::<Result<Vec<_>, _>>()?;
                self.union(inputs, union.schema.inner())
            }
            LogicalPlan::Aggregate(aggregate) => {
                let input = self.plan(&aggregate.input)?;
                self.closing_aggregate(aggregate, input)
            }
            LogicalPlan::Window(window) => self.timed_window(window, None),
            LogicalPlan::Join(join) => self.closing_join(join),
            LogicalPlan::Sort(sort) => self.sort(sort),
            LogicalPlan::Limit(limit) => self.limit(limit),
            LogicalPlan::Unnest(unnest) => self.unnest(unnest),
            LogicalPlan::Values(_) | LogicalPlan::EmptyRelation(_) => self.constant(plan),
            other => Err(CompileError::unsupported(other.display(), "there is no incremental operator for it")),
        }
    }

    fn projection(&mut self, projection: &Projection, input: usize) -> Result<usize, CompileError> {
        let expressions = self.expressions(&projection.expr, projection.input.schema())?;
        let key = self.nodes[input].key.as_ref();
        let key_indexes =
            key.map(|key| key.iter().map(|column| output_index(*column, &expressions)).collect::<Option<Vec<_>>>());
        let detail = list(&projection.expr);
        let schema = Arc::clone(projection.schema.inner());
        let columns = self.nodes[input].lineage.expressions(&projection.expr, projection.input.schema())?;

        Ok(self.project(expressions, columns, schema, input, key_indexes.flatten(), detail))
    }

    fn project(
        &mut self,
        expressions: Vec<Arc<dyn PhysicalExpr>>,
        columns: Vec<Digest>,
        schema: SchemaRef,
        input: usize,
        key: Option<Vec<usize>>,
        detail: String,
    ) -> usize {
        let width = self.nodes[input].schema.fields().len();
        let same = |(at, expression): (usize, &Arc<dyn PhysicalExpr>)| column_index(expression) == Some(at);
        if expressions.len() == width && expressions.iter().enumerate().all(same) {
            return input;
        }

        let lineage = Lineage { rows: self.nodes[input].lineage.rows, columns };
        let finality = self.nodes[input].finality.select(expressions.iter().map(column_index));
        let project = Project { expressions, schema: Arc::clone(&schema) };

        let node = self.add(project, vec![input], schema, key, lineage, NodeDescription::new("Project", detail));
        self.nodes[node].finality = finality;
        node
    }

    fn filter(&mut self, predicate: &Expr, schema: &DFSchema, input: usize) -> Result<usize, CompileError> {
        let filter = Filter { predicate: self.expression(predicate, schema)? };
        let lineage = self.nodes[input].lineage.filtered(predicate, schema)?;
        let key = self.nodes[input].key.clone();
        let schema = Arc::clone(&self.nodes[input].schema);

        let node = self.add(filter, vec![input], schema, key, lineage, NodeDescription::new("Filter", predicate));
        self.nodes[node].finality = self.nodes[input].finality.clone();
        Ok(node)
    }

    fn union(&mut self, inputs: Vec<usize>, schema: &SchemaRef) -> Result<usize, CompileError> {
        for input in &inputs {
            let fields = self.nodes[*input].schema.fields().iter().zip(schema.fields());
            if let Some((field, wanted)) = fields.into_iter().find(|(a, b)| a.data_type() != b.data_type()) {
                return Err(CompileError::unsupported(
                    format!("column {} of a UNION", wanted.name()),
                    format!("it is {} on one side and {} in the result", field.data_type(), wanted.data_type()),
                ));
            }
        }

        let lineage = self.lineage("union", Vec::new(), &inputs, schema);
        let union = Union { schema: Arc::clone(schema) };

        Ok(self.add(union, inputs, Arc::clone(schema), None, lineage, NodeDescription::new("Union", "")))
    }

    fn constant(&mut self, plan: &LogicalPlan) -> Result<usize, CompileError> {
        let rows = SlotPlan::new(plan, &self.session)?.run(Vec::new())?;
        let schema = Arc::clone(plan.schema().inner());

        let no_input = Lineage { rows: Digest(0), columns: Vec::new() };
        let values = no_input.expressions(&plan.expressions(), &DFSchema::empty())?;
        let lineage = self.lineage(format!("constant {}", plan.max_rows().unwrap_or_default()), values, &[], &schema);

        let constant = Constant { rows, schema: Arc::clone(&schema) };
        Ok(self.add(constant, Vec::new(), schema, None, lineage, NodeDescription::new("Constant", plan.display())))
    }

    fn unnest(&mut self, unnest: &Unnest) -> Result<usize, CompileError> {
        let input = self.plan(&unnest.input)?;
        // Each changed row has a *weight*, such as +1 for an insertion. It passes through DataFusion's operator as a
        // further column.
        let input_schema = with_weight(unnest.input.schema().as_arrow());
        let output = Arc::clone(unnest.schema.inner());
        let list = |(index, list): &(usize, datafusion::logical_expr::ColumnUnnestList)| ListUnnest {
            index_in_input_schema: *index,
            depth: list.depth,
        };
        let lists = unnest.list_type_columns.iter().map(list).collect();
        let structs = unnest.struct_type_columns.clone();
        let options = unnest.options.clone();
        let plan = SlotPlan::over(Arc::clone(&input_schema), &self.session, |slot| {
            let unnest = UnnestExec::new(slot, lists, structs, with_weight(&output), options)?;
            Ok(Arc::new(unnest) as Arc<dyn ExecutionPlan>)
        })?;

        let lists = unnest.list_type_columns.iter().map(|(at, list)| format!(" array {at} {}", list.depth));
        let records = unnest.struct_type_columns.iter().map(|at| format!(" record {at}"));
        let words = format!("unnest {}{}", unnest.options.null_handling as u8, String::from_iter(lists.chain(records)));
        let lineage = self.lineage(words, Vec::new(), &[input], &output);

        let columns = unnest.exec_columns.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let lists = unnest.list_type_columns.iter().map(|(at, _)| *at).collect();
        let is_copied = |&(to, from): &(usize, usize)| {
            input_schema.fields().get(from).is_some_and(|field| Some(field) == output.fields().get(to))
        };
        let copied = unnest.dependency_indices.iter().copied().enumerate().filter(is_copied).collect();
        let flat_map = FlatMap { plan, lists, input: input_schema, output: Arc::clone(&output), copied };

        Ok(self.add(flat_map, vec![input], output, None, lineage, NodeDescription::new("Unnest", columns)))
    }

    /// Runs a DataFusion operator over the rows of the changed keys. `node` has a leaf in place of its input.
    fn recompute(
        &mut self,
        node: &LogicalPlan,
        input_schema: &DFSchemaRef,
        keys: &[Expr],
        input: usize,
        key: Option<Vec<usize>>,
        about: NodeDescription,
    ) -> Result<usize, CompileError> {
        let output = Arc::clone(node.schema().inner());
        let computed = self.nodes[input].lineage.expressions(keys.iter().chain(&node.expressions()), input_schema)?;
        let lineage = self.lineage(format!("recompute {}", keys.len()), computed, &[input], &output);

        let collected = self.expressions(&window::collected_values(node, keys), input_schema)?;
        let keys = self.expressions(keys, input_schema)?;
        let input_arrow = Arc::clone(input_schema.inner());
        let recompute = recompute::Recompute {
            plan: SlotPlan::new(node, &self.session)?,
            key_codec: self.codec_of(&keys, &input_arrow)?,
            is_aggregate: matches!(node, LogicalPlan::Aggregate(_)),
            is_global: keys.is_empty() && matches!(node, LogicalPlan::Aggregate(_)),
            keys,
            collected,
            arguments: self.expressions(&crate::row_expressions(node), input_schema)?,
            failures: Default::default(),
            input_codec: codec(&input_arrow)?,
            input: input_arrow,
            output_codec: codec(&output)?,
            output: Arc::clone(&output),
            rows: self.cache("rows")?,
        };
        Ok(self.add(recompute, vec![input], output, key, lineage, about))
    }

    /// The lineage of an operator that uses the whole rows of its inputs.
    fn lineage(
        &self,
        words: impl Into<String>,
        parameters: Vec<Digest>,
        inputs: &[usize],
        output: &SchemaRef,
    ) -> Lineage {
        let inputs = inputs.iter().map(|input| &self.nodes[*input]).map(|input| input.lineage.stored(&input.schema));
        Lineage::of_operator(Digest::new(words, inputs.chain(parameters)), output)
    }

    fn add(
        &mut self,
        operator: impl Operator + 'static,
        inputs: Vec<usize>,
        schema: SchemaRef,
        key: Option<Vec<usize>>,
        lineage: Lineage,
        NodeDescription { name, detail }: NodeDescription,
    ) -> usize {
        if !operator.states().is_empty() {
            self.stateful.push((self.table_number(), lineage.stored(&schema)));
        }

        let operator = NodeOperator::Other(Box::new(operator));
        // `Self::plan` replaces this for the last operator of each node of the plan.
        let finality = Finality::changing(name);
        self.nodes.push(Node {
            operator,
            inputs,
            schema,
            key,
            finality,
            closing: None,
            hides_rows: false,
            barrier: None,
            lineage,
            name,
            detail,
        });
        self.nodes.len() - 1
    }

    /// Whether an operator over `input`, which computes `plan`, uses its layout for append-only rows.
    ///
    /// The layout is a part of the fingerprint, the hash of all lineages that must match the stored state. Existing
    /// views have this layout only over filters, unions and inner joins of tables, and would lose their state if other
    /// append-only input got it too.
    fn has_append_layout(&self, plan: &LogicalPlan, input: usize) -> bool {
        let has_other_node = plan.exists(|node| {
            Ok(match node {
                LogicalPlan::Join(join) => join.join_type != JoinType::Inner,
                LogicalPlan::Aggregate(_) | LogicalPlan::Values(_) | LogicalPlan::EmptyRelation(_) => true,
                _ => false,
            })
        });
        self.nodes[input].finality.is_append_only() && matches!(has_other_node, Ok(false))
    }

    /// Opens the state `name` of the node that is added next: a table on disk with a cache in memory.
    fn cache<E: Entry>(&self, name: &str) -> Result<Cache<E>, CompileError> {
        self.cache_of(self.table_number(), name)
    }

    fn cache_of<E: Entry>(&self, number: u32, name: &str) -> Result<Cache<E>, CompileError> {
        let Some(tables) = &self.state.tables else { return Ok(Cache::new(None, true)) };
        let table = tables.table(&format!("op{number}/{name}"))?;
        self.tables.borrow_mut().push(table.clone());
        // If the table is empty, the cache has all its entries, and need not look for a missing key on disk.
        let fresh = table.scan(&[]).next().transpose()?.is_none();
        Ok(Cache::new(Some(table), fresh))
    }

    /// The number in the table names of the node that is added next.
    fn table_number(&self) -> u32 {
        self.stored_table_numbers.get(self.stateful.len()).copied().unwrap_or(self.nodes.len() as u32)
    }

    fn expressions(&self, expressions: &[Expr], schema: &DFSchema) -> Result<Vec<Arc<dyn PhysicalExpr>>, CompileError> {
        expressions.iter().map(|expression| self.expression(expression, schema)).collect()
    }

    fn expression(&self, expression: &Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>, CompileError> {
        refuse_subqueries(expression)?;
        if daybook_query::uses_clock(expression)
            || expression.exists(|part| Ok(daybook_query::TimeCondition::of(part).is_some()))?
        {
            let reason = "it is a part of an outer join or a subquery, and does not just filter the rows of one side; \
                          move it into WHERE, or compare now() with a column of the joined table";
            return Err(CompileError::unsupported("this comparison with now()", reason));
        }

        let context = PhysicalPlanningContext::default();
        let physical = create_physical_expr(expression, schema, self.session.execution_props(), &context)?;
        Ok(daybook_query::bound_constants(physical))
    }

    /// A codec for the values of `expressions` over rows of `schema`.
    fn codec_of(&self, expressions: &[Arc<dyn PhysicalExpr>], schema: &SchemaRef) -> Result<RowCodec, CompileError> {
        let types = expressions.iter().map(|expression| expression.data_type(schema));
        Ok(row_codec(types.collect::<Result<Vec<_>, _>>()?)?.with_keys(expressions.len()))
    }
}

fn codec(schema: &SchemaRef) -> Result<RowCodec, CompileError> {
    row_codec(schema.fields().iter().map(|field| field.data_type().clone()).collect())
}

fn row_codec(types: Vec<DataType>) -> Result<RowCodec, CompileError> {
    let names = types.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    RowCodec::new(types).map_err(|_| {
        CompileError::unsupported(format!("a row of the types {names}"), "rows of these types cannot be stored")
    })
}

/// Refuses subqueries that the optimizer could not convert to joins.
fn refuse_subqueries(expression: &Expr) -> Result<(), CompileError> {
    let mut found = None;
    expression.apply(|part| {
        let is_subquery = matches!(
            part,
            Expr::ScalarSubquery(_)
                | Expr::InSubquery(_)
                | Expr::Exists(_)
                | Expr::SetComparison(_)
                | Expr::OuterReferenceColumn(..)
        );
        if is_subquery {
            found = Some(part.to_string());
            return Ok(TreeNodeRecursion::Stop);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    match found {
        None => Ok(()),
        Some(what) => Err(CompileError::unsupported(what, "this subquery cannot be converted to a join")),
    }
}

/// The index of the output in `expressions` that passes on the input `column`, so that a key survives the projection.
/// Two wrappers count too: `representative`, which returns a value for the comparison key in its first argument, and a
/// cast to the time zone of the view, which changes no value.
fn output_index(column: usize, expressions: &[Arc<dyn PhysicalExpr>]) -> Option<usize> {
    expressions.iter().position(|expression| {
        let call = expression.downcast_ref::<datafusion::physical_expr::ScalarFunctionExpr>();
        let key = call.filter(|call| call.name() == "representative").and_then(|call| call.args().first());
        let cast = expression.downcast_ref::<datafusion::physical_expr::expressions::CastExpr>();
        let instant = cast.filter(|cast| has_time_zone(cast.cast_type())).map(|cast| cast.expr());
        column_index(key.or(instant).unwrap_or(expression)) == Some(column)
    })
}

/// Planning replaces each cast to such a type by a function, unless the cast changes only the time zone.
fn has_time_zone(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, Some(_)))
}

fn list(expressions: &[Expr]) -> String {
    expressions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
