//! Recognizes a join whose one side is a scalar subquery that is only compared, and compiles it to `ScalarComparison`.
//! With a plain join, each change of the scalar would replace all rows. That operator changes only the rows for which
//! the comparison gets another result.
//!
//! The plan of `SELECT id FROM orders WHERE amount > (SELECT avg(amount) FROM orders)` is on the left, and its operators are
//! on the right:
//!
//! ```text
//! Projection id                    Project id
//!   Filter amount > avg              Filter CASE WHEN is_decided THEN result_0 ELSE amount > avg END
//!     Left Join                        ScalarComparison amount > avg
//!       orders                           orders
//!       Aggregate avg(amount)            Aggregate avg(amount)
//! ```
//!
//! In a comparison, the operand from the rows (`amount`) is called the *value*, and the operand from the scalar (`avg`)
//! a *limit*. All comparisons must have the same value, because the operator sorts its rows by it. It adds a result
//! column for each limit, and the column `is_decided`. That is false if an operand has failed, and the filter then
//! evaluates the comparison as it was written.
//!
//! The output of a decided row does not have the value of the scalar. So a projection must remove the scalar, and
//! nothing before that may use it otherwise.
//!
//! `Compiler` (in `compile.rs`) turns the plan of a materialized view into a *dataflow*: a list of operators,
//! `self.nodes`, that compute the changes of the result from the changes of the inputs. Its methods return the index of
//! the new operator. `plan` compiles an input, and `cache` opens a stored table for the next operator. The *lineage* of
//! a node is a hash of what its rows mean, by which a restarted view recognizes its stored state. A *watermark* is the
//! time before which a table expects no more rows. `SideOutput::Extended` makes the operator keep a row that has no
//! scalar, as a left join does.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType, NullEquality, Result};
use datafusion::logical_expr::{
    BinaryExpr, EmptyRelation, Expr, ExprSchemable, Join, LogicalPlan, Operator, Projection, binary_expr, ident, when,
};
use daybook_query::{TimeCondition, on_expr, uses_clock};

use super::unique_keys::is_unique;
use super::{Compiler, NodeDescription, codec, list};
use crate::CompileError;
use crate::operator::join::scalar_comparison::{Comparisons, ScalarComparison};
use crate::operator::join::{Side, SideOutput};
use crate::state::Sorted;

/// The columns that the operator adds.
const IS_DECIDED: &str = "daybook_is_decided";
const RESULT: &str = "daybook_result";

/// A join with a scalar, and the nodes up to the projection that removes the scalar.
pub(super) struct ComparedScalar<'a> {
    reader: &'a Projection,
    join: &'a Join,
    rows: JoinSide<'a>,
    scalar: JoinSide<'a>,
    operands: Operands,
    /// The columns of the operator.
    schema: DFSchema,
    /// The conditions in the order in which they apply, each as it is written and over `schema`.
    conditions: Vec<(&'a Expr, Expr)>,
    /// The expressions of `reader` over `schema`.
    outputs: Vec<Expr>,
}

#[derive(Clone)]
struct JoinSide<'a> {
    plan: &'a LogicalPlan,
    keys: Vec<&'a Expr>,
}

/// The operands of the comparisons that were found so far.
#[derive(Default)]
struct Operands {
    value: Option<(Expr, DataType)>,
    limits: Vec<(Operator, Expr)>,
}

impl Compiler<'_> {
    /// `None` unless `reader` is the projection above such a join.
    pub(super) fn compared_scalar<'a>(&self, reader: &'a Projection) -> Option<ComparedScalar<'a>> {
        let mut conditions = Vec::new();
        let mut node = &*reader.input;
        let join = loop {
            node = match node {
                LogicalPlan::Join(join) => break join,
                LogicalPlan::Projection(own) if only_selects(own) => &own.input,
                LogicalPlan::Filter(own) => {
                    conditions.push(&own.predicate);
                    &own.input
                }
                _ => return None,
            };
        };
        conditions.extend(&join.filter);
        conditions.reverse();

        // A plain join can delete its state as a watermark passes, and can promise that its rows are final (never
        // change again). This operator does neither, so it is not used where the plan's `finality` allows one of these.
        let has_watermark =
            |plan: &LogicalPlan| self.finality.of_node(plan).is_some_and(|own| own.watermarks().next().is_some());
        if self.finality.of_node(node)?.is_append_only() || has_watermark(node) {
            return None;
        }

        let left = JoinSide { plan: &join.left, keys: join.on.iter().map(|(key, _)| key).collect() };
        let right = JoinSide { plan: &join.right, keys: join.on.iter().map(|(_, key)| key).collect() };
        let choices = match join.join_type {
            JoinType::Inner => vec![(left.clone(), right.clone()), (right, left)],
            JoinType::Left if join.filter.is_none() => vec![(left, right)],
            _ => return None,
        };
        let mut choices = choices
            .into_iter()
            .filter(|(_, scalar)| self.is_scalar(scalar, join.join_type) && !has_watermark(scalar.plan));
        choices.find_map(|(rows, scalar)| ComparedScalar::new(reader, &conditions, join, rows, scalar))
    }

    /// Whether `side` looks like a scalar subquery. The operator is correct for any side, but a plain join writes less
    /// if that side seldom changes.
    fn is_scalar(&self, side: &JoinSide<'_>, join_type: JoinType) -> bool {
        if side.keys.is_empty() {
            return join_type == JoinType::Left
                || side.plan.max_rows() == Some(1)
                || is_unique(side.plan, &[], self.sources);
        }
        let has_aggregate = side
            .plan
            .exists(|node| Ok(matches!(node, LogicalPlan::Aggregate(aggregate) if !aggregate.aggr_expr.is_empty())));
        matches!(has_aggregate, Ok(true)) && is_unique(side.plan, &side.keys, self.sources)
    }

    pub(super) fn scalar_comparison(&mut self, compared: ComparedScalar<'_>) -> Result<usize, CompileError> {
        let mut node = self.comparing_join(&compared)?;
        let ComparedScalar { reader, schema, conditions, outputs, .. } = compared;

        for (written, condition) in conditions {
            node = self.filter(&condition, &schema, node)?;
            self.nodes[node].detail = written.to_string();
        }

        let input = LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: false, schema: Arc::new(schema) });
        let projection = Projection::try_new_with_schema(outputs, Arc::new(input), Arc::clone(&reader.schema))?;
        node = self.projection(&projection, node)?;
        self.nodes[node].detail = list(&reader.expr);
        Ok(node)
    }

    fn comparing_join(&mut self, compared: &ComparedScalar<'_>) -> Result<usize, CompileError> {
        let ComparedScalar { join, rows, scalar, operands, schema, .. } = compared;
        let (value, data_type) = operands.value.as_ref().expect("a compared scalar has a comparison");
        let limits = || operands.limits.iter().map(|(_, limit)| limit);
        let inputs = [self.plan(rows.plan)?, self.plan(scalar.plan)?];

        let keep = if join.join_type == JoinType::Left { SideOutput::Extended } else { SideOutput::Nothing };
        let of_rows = self.comparing_side(rows, keep, Sorted::new(self.cache("compared")?))?;
        let of_scalars = self.comparing_side(scalar, SideOutput::Nothing, self.cache("scalars")?)?;

        let scalar_schema = nullable(scalar.plan.schema())?;
        let compiled_limits = self.expressions(&Vec::from_iter(limits().cloned()), &scalar_schema)?;
        let comparisons = Comparisons::new(
            self.expression(value, rows.plan.schema())?,
            operands.limits.iter().map(|(operator, _)| *operator).zip(compiled_limits).collect(),
            data_type,
            Arc::clone(scalar_schema.inner()),
            &of_scalars.codec,
        )?;

        let output = Arc::clone(schema.inner());
        let null_equals_null = join.null_equality == NullEquality::NullEqualsNull;
        let [row_node, scalar_node] = inputs.map(|input| &self.nodes[input]);
        let mut parameters =
            row_node.lineage.expressions(rows.keys.iter().copied().chain([value]), rows.plan.schema())?;
        parameters
            .extend(scalar_node.lineage.expressions(scalar.keys.iter().copied().chain(limits()), &scalar_schema)?);
        let operators = String::from_iter(operands.limits.iter().map(|(operator, _)| format!(" {operator}")));
        let words = format!("scalar comparison {keep:?} {null_equals_null}{operators}");
        let lineage = self.lineage(words, parameters, &inputs, &output);

        // The columns that identify an input row identify an output row too, if there is at most one scalar. An empty
        // key says so.
        let key = row_node.key.clone().filter(|_| scalar_node.key.as_ref().is_some_and(Vec::is_empty));
        let about = NodeDescription::new("ScalarComparison", compared.detail(value));
        let operator = ScalarComparison {
            rows: of_rows,
            scalars: of_scalars,
            null_equals_null,
            comparisons,
            output: Arc::clone(&output),
        };
        Ok(self.add(operator, inputs.to_vec(), output, key, lineage, about))
    }

    fn comparing_side<Rows>(
        &self,
        side: &JoinSide<'_>,
        keep: SideOutput,
        rows: Rows,
    ) -> Result<Side<Rows>, CompileError> {
        let schema = side.plan.schema();
        let keys = self.expressions(&Vec::from_iter(side.keys.iter().copied().cloned()), schema)?;
        Ok(Side {
            key_codec: self.codec_of(&keys, schema.inner())?,
            keys,
            codec: Arc::new(codec(schema.inner())?),
            width: schema.fields().len(),
            keep,
            counted_only: false,
            rows,
        })
    }
}

impl<'a> ComparedScalar<'a> {
    fn new(
        reader: &'a Projection,
        conditions: &[&'a Expr],
        join: &'a Join,
        rows: JoinSide<'a>,
        scalar: JoinSide<'a>,
    ) -> Option<Self> {
        let schemas = [&**rows.plan.schema(), &**scalar.plan.schema()];
        let mut keys = rows.keys.iter().zip(&scalar.keys);
        if !keys.all(|(of_row, of_scalar)| common_type([of_row, of_scalar], schemas).is_some()) {
            return None;
        }

        let mut operands = Operands::default();
        let conditions = conditions.iter().map(|written| Some((*written, operands.extract(written, schemas)?)));
        let conditions = conditions.collect::<Option<Vec<_>>>()?;
        let outputs = reader.expr.iter().map(|output| operands.extract(output, schemas)).collect::<Option<Vec<_>>>()?;
        if operands.limits.is_empty() {
            return None;
        }

        let added = (0..operands.limits.len()).map(|at| format!("{RESULT}_{at}"));
        let added =
            [IS_DECIDED.to_owned()].into_iter().chain(added).map(|name| Field::new(name, DataType::Boolean, true));
        let added = DFSchema::from_unqualified_fields(added.collect(), std::collections::HashMap::new()).ok()?;
        // This fails if a name would be ambiguous.
        let schema = schemas[0].join(&nullable(schemas[1]).ok()?).ok()?.join(&added).ok()?;
        Some(Self { reader, join, rows, scalar, operands, schema, conditions, outputs })
    }

    fn detail(&self, value: &Expr) -> String {
        let limits = self.operands.limits.iter();
        let comparisons = limits.map(|(operator, limit)| binary_expr(value.clone(), *operator, limit.clone()));
        let comparisons = list(&Vec::from_iter(comparisons));

        let keys = Vec::from_iter(self.join.on.iter().map(|(left, right)| format!("{left} = {right}")));
        if keys.is_empty() { comparisons } else { format!("{comparisons} ON {}", keys.join(" AND ")) }
    }
}

impl Operands {
    /// Records the comparisons of `written`, and returns an expression that uses their results. `None` if it reads the
    /// scalar in another way. `schemas` are those of the rows and of the scalar.
    fn extract(&mut self, written: &Expr, schemas: [&DFSchema; 2]) -> Option<Expr> {
        let is_special = |part: &Expr| TimeCondition::of(part).is_some() || matches!(part, Expr::LambdaVariable(_));
        if uses_clock(written) || written.exists(|part| Ok(is_special(part))).ok()? {
            return None;
        }

        let mut has_other_use = false;
        let replaced = written.clone().transform_down(on_expr(&mut |part| {
            let Some(number) = self.add(&part, schemas) else {
                has_other_use |= part.try_as_col().is_some_and(|column| !has_column(schemas[0], column));
                return Ok(Transformed::no(part));
            };
            let result = when(ident(IS_DECIDED), ident(format!("{RESULT}_{number}"))).otherwise(part)?;
            Ok(Transformed::new(result, true, TreeNodeRecursion::Jump))
        }));
        replaced.ok().filter(|_| !has_other_use).map(|replaced| replaced.data)
    }

    /// If `part` compares the value with a limit, the number of that comparison.
    fn add(&mut self, part: &Expr, schemas: [&DFSchema; 2]) -> Option<usize> {
        use Operator::*;
        let Expr::BinaryExpr(BinaryExpr { left, op, right }) = part else { return None };
        if !matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom) {
            return None;
        }

        let reads_only =
            |operand: &Expr, schema: &DFSchema| operand.column_refs().into_iter().all(|own| has_column(schema, own));
        let directions = [(&**left, *op, &**right), (&**right, op.swap()?, &**left)];
        let (value, operator, limit) = directions.into_iter().find(|(value, _, limit)| {
            limit.any_column_refs() && reads_only(limit, schemas[1]) && reads_only(value, schemas[0])
        })?;

        let data_type = common_type([value, limit], schemas).filter(sorts_as_it_compares)?;
        if self.value.get_or_insert_with(|| (value.clone(), data_type)).0 != *value {
            return None;
        }

        let comparison = (operator, limit.clone());
        if !self.limits.contains(&comparison) {
            self.limits.push(comparison.clone());
        }
        self.limits.iter().position(|known| *known == comparison)
    }
}

/// Whether a projection only omits or reorders columns.
fn only_selects(projection: &Projection) -> bool {
    let columns = projection.schema.columns();
    projection.expr.iter().zip(&columns).all(|(output, column)| output.try_as_col() == Some(column))
}

/// Unlike [`DFSchema::has_column`], it requires the same qualifier.
fn has_column(schema: &DFSchema, column: &Column) -> bool {
    schema.iter().any(|(table, field)| table == column.relation.as_ref() && *field.name() == column.name)
}

fn common_type([one, other]: [&Expr; 2], schemas: [&DFSchema; 2]) -> Option<DataType> {
    let data_type = one.get_type(schemas[0]).ok()?;
    (data_type == other.get_type(schemas[1]).ok()?).then_some(data_type)
}

/// Whether the encoded values of a type have the order of its operators. Other types are compared by a `sort_key`, which
/// has one of these.
fn sorts_as_it_compares(data_type: &DataType) -> bool {
    use DataType::*;
    data_type.is_numeric()
        || data_type.is_string()
        || data_type.is_binary()
        || matches!(data_type, Boolean | Date32 | Time64(_) | Timestamp(..))
}

fn nullable(schema: &DFSchema) -> Result<DFSchema> {
    let fields =
        schema.iter().map(|(table, field)| (table.cloned(), Arc::new(Field::clone(field).with_nullable(true))));
    DFSchema::new_with_metadata(fields.collect(), schema.metadata().clone())
}
