//! Separates the correlated subqueries from a plan, for an executor that runs each of them once for each outer row.
//!
//! ```sql
//! SELECT c.name, (SELECT max(o.at) FROM orders o WHERE o.customer = c.id) FROM customers c WHERE c.id = $1
//! ```
//!
//! The subquery becomes the query `SELECT max(o.at) FROM orders o WHERE o.customer = $2`, and a [`SubqueryCall`] with the
//! argument `c.id` takes its place. `x IN (SELECT …)` becomes `x = ANY(…)` of a call that returns a list, unless it is a
//! whole condition, which a join serves better. A `LATERAL` relation becomes a [`LateralJoin`]. The optimizer then treats each plan
//! on its own. To it, a call is an ordinary function, so it does not move one below the barrier of a row policy.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DFSchemaRef, JoinType, Result, ScalarValue, exec_err, not_impl_err};
use datafusion::logical_expr::expr::{Placeholder, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, Extension, Join, LogicalPlan, LogicalPlanBuilder, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Subquery, UserDefinedLogicalNodeCore, Volatility, lit,
};

use super::free_columns::{free_columns, is_correlated, subquery_mut};
use super::lateral_subquery;
use super::outer::conditions;
use crate::walk::plan::{on_expr, on_plan, rewrite, subquery, transform_expr, visit_plan_expressions};

/// A plan whose subqueries run for each outer row.
#[derive(Debug)]
pub struct NestedPlan {
    pub main: LogicalPlan,
    pub subqueries: Vec<NestedQuery>,
    /// The number of the statement's parameters, and of the arguments of all subqueries.
    pub parameter_count: usize,
}

#[derive(Debug)]
pub struct NestedQuery {
    pub plan: LogicalPlan,
    /// Its arguments are the parameters from this index on, with these types.
    pub first_argument: usize,
    pub argument_types: Vec<DataType>,
}

/// The function that stands for a subquery in an expression.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct SubqueryCall {
    /// An index into [`NestedPlan::subqueries`].
    pub subquery: usize,
    pub form: SubqueryForm,
    pub result: FieldRef,
    name: String,
    signature: Signature,
}

/// How the rows of a subquery become a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SubqueryForm {
    Scalar,
    Exists,
    /// The values of its only column.
    List,
}

/// Joins each row of its input with the rows that a subquery returns for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LateralJoin {
    pub input: LogicalPlan,
    /// An index into [`NestedPlan::subqueries`].
    pub subquery: usize,
    pub arguments: Vec<Expr>,
    /// Whether a row stays if the subquery returns nothing.
    pub is_outer: bool,
    added: DFSchemaRef,
    schema: DFSchemaRef,
}

/// Whether [`separate`] would change `plan`.
pub(crate) fn has_nested_form(plan: &LogicalPlan) -> bool {
    let search = visit_plan_expressions(plan, &mut |node, part| {
        let is_nested = matches!(part, Expr::OuterReferenceColumn(..) | Expr::Exists(_))
            || membership(part).is_some() && !joined_tests(node).contains(&part);
        Ok(if is_nested { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    matches!(search, Ok(TreeNodeRecursion::Stop))
}

/// Fails if a subquery cannot be separated. `plan` has `parameter_count` parameters. `has` is the function for `= ANY`.
pub(crate) fn separate(plan: LogicalPlan, parameter_count: usize, has: Arc<ScalarUDF>) -> Result<NestedPlan> {
    let mut separator = Separator { subqueries: Vec::new(), parameter_count, has };
    let main = separator.plan(plan)?;
    Ok(NestedPlan { main, subqueries: separator.subqueries, parameter_count: separator.parameter_count })
}

/// The operand of `IN (SELECT …)` or of `= ANY (SELECT …)`, and whether the test is negated.
fn membership(value: &Expr) -> Option<(&Expr, bool)> {
    match value {
        Expr::InSubquery(test) => Some((&test.expr, test.negated)),
        Expr::SetComparison(test) if test.op == Operator::Eq && test.quantifier == SetQuantifier::Any => {
            Some((&test.expr, false))
        }
        _ => None,
    }
}

/// The conditions of `node` that become semi joins.
fn joined_tests(node: &LogicalPlan) -> Vec<&Expr> {
    let LogicalPlan::Filter(filter) = node else { return Vec::new() };
    let mut tests = split_conjunction(&filter.predicate);
    tests.retain(
        |term| matches!(term, Expr::InSubquery(test) if !test.negated && !is_correlated(&test.subquery.subquery)),
    );
    tests
}

/// Whether a search in a list compares these types as `=` does.
fn is_searchable(value: &DataType, item: &DataType) -> bool {
    value.is_signed_integer() && item.is_signed_integer()
        || value.is_string() && item.is_string()
        || value == item && !value.is_floating() && !value.is_nested() && !value.is_null()
}

struct Separator {
    subqueries: Vec<NestedQuery>,
    parameter_count: usize,
    has: Arc<ScalarUDF>,
}

impl Separator {
    fn plan(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let node = match plan {
            LogicalPlan::Join(join) if lateral_subquery(&join).is_some_and(|own| is_correlated(&own.subquery)) => {
                return self.lateral(&join);
            }
            LogicalPlan::Subquery(rows) if !is_correlated(&rows.subquery) => {
                return self.plan(Arc::unwrap_or_clone(rows.subquery));
            }
            node => node.map_children(on_plan(&mut |input| self.plan(input).map(Transformed::yes)))?.data,
        };

        let outer = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let joined = Vec::from_iter(joined_tests(&node).into_iter().cloned());
        let changed = node.map_expressions(on_expr(&mut |value| {
            let name = names.save(&value);
            let value = transform_expr(value, &mut |part| self.expression(part, &outer, &joined))?;
            Ok(value.update_data(|value| name.restore(value)))
        }));
        Ok(changed?.data)
    }

    fn expression(&mut self, mut value: Expr, outer: &DFSchema, joined: &[Expr]) -> Result<Transformed<Expr>> {
        let Some(rows) = subquery(&value).map(|own| LogicalPlan::clone(&own.subquery)) else {
            return Ok(Transformed::no(value));
        };

        if let Some((operand, is_negated)) = membership(&value).filter(|_| !joined.contains(&value))
            && let [item] = &rows.schema().fields()[..]
            && is_searchable(&operand.get_type(outer)?, item.data_type())
        {
            let result = Field::new("", DataType::new_list(item.data_type().clone(), true), false);
            let list = self.call(rows, outer, result, SubqueryForm::List)?;
            let test = self.has.call(vec![list, operand.clone()]);
            return Ok(Transformed::yes(if is_negated { !test } else { test }));
        }

        let result = match &value {
            Expr::Exists(test) => {
                let first = LogicalPlanBuilder::from(rows).limit(0, Some(1))?.project([lit(true)])?.build()?;
                let call = self.call(first, outer, Field::new("", DataType::Boolean, false), SubqueryForm::Exists)?;
                if test.negated { !call } else { call }
            }
            _ if !is_correlated(&rows) => {
                let rows = Arc::new(self.plan(rows)?);
                if let Some(own) = subquery_mut(&mut value) {
                    *own = Subquery { subquery: rows, outer_ref_columns: Vec::new(), spans: own.spans.clone() };
                }
                value
            }
            Expr::ScalarSubquery(_) => {
                let result = Field::clone(rows.schema().field(0)).with_nullable(true);
                self.call(rows, outer, result, SubqueryForm::Scalar)?
            }
            _ => return not_impl_err!("this correlated comparison runs only as a join"),
        };
        Ok(Transformed::yes(result))
    }

    fn call(&mut self, rows: LogicalPlan, outer: &DFSchema, result: Field, form: SubqueryForm) -> Result<Expr> {
        let (subquery, arguments) = self.add(rows, outer)?;
        let signature = match arguments.len() {
            0 => Signature::nullary(Volatility::Immutable),
            count => Signature::any(count, Volatility::Immutable),
        };
        let name = format!("daybook_subquery{subquery}");
        let call = SubqueryCall { subquery, form, result: Arc::new(result), name, signature };
        Ok(ScalarUDF::new_from_impl(call).call(arguments))
    }

    fn lateral(&mut self, join: &Join) -> Result<LogicalPlan> {
        if !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
            return not_impl_err!("a lateral relation is on the side of a join whose rows all stay");
        }
        let left = join.left.schema();
        let unmarked = |node| match node {
            LogicalPlan::Subquery(own) => {
                Ok(Transformed::new(Arc::unwrap_or_clone(own.subquery), true, TreeNodeRecursion::Stop))
            }
            other => Ok(Transformed::no(other)),
        };
        let mut rows = LogicalPlan::clone(&join.right).transform_down(on_plan(&mut { unmarked }))?.data;

        // The condition of the join becomes a part of the subquery.
        if let Some(condition) = conjunction(conditions(join)).filter(|condition| *condition != lit(true)) {
            let condition = transform_expr(condition, &mut |part| {
                let Some(at) = part.try_as_col().and_then(|column| left.maybe_index_of_column(column)) else {
                    return Ok(Transformed::no(part));
                };
                let column = Column::from(left.qualified_field(at));
                Ok(Transformed::yes(Expr::OuterReferenceColumn(Arc::clone(&left.fields()[at]), column)))
            });
            rows = LogicalPlanBuilder::from(rows).filter(condition?.data)?.build()?;
        }

        let (subquery, arguments) = self.add(rows, left)?;
        let added = join.schema.iter().skip(left.fields().len()).map(|(of, field)| (of.cloned(), Arc::clone(field)));
        let added = Arc::new(DFSchema::new_with_metadata(added.collect(), join.schema.metadata().clone())?);
        let input = self.plan(LogicalPlan::clone(&join.left))?;
        let schema = Arc::new(input.schema().join(&added)?);
        let is_outer = join.join_type == JoinType::Left;
        let node = LateralJoin { input, subquery, arguments, is_outer, added, schema };
        Ok(LogicalPlan::Extension(Extension { node: Arc::new(node) }))
    }

    /// Adds `rows` as a subquery over the rows of `outer`. Returns its index, and its arguments.
    fn add(&mut self, rows: LogicalPlan, outer: &DFSchema) -> Result<(usize, Vec<Expr>)> {
        let mut seen = HashSet::new();
        let mut columns = free_columns(&rows, &[]);
        columns.retain(|column| seen.insert(column.clone()));
        // A reference does not say to which query it belongs, so its name must be unique.
        rows.apply_with_subqueries(|node| match columns.iter().any(|column| node.schema().has_column(column)) {
            true => not_impl_err!("a subquery has a column with the name of an outer one"),
            false => Ok(TreeNodeRecursion::Continue),
        })?;

        let field = |column| Ok(Field::clone(outer.qualified_field_from_column(column)?.1).with_nullable(true));
        let fields = columns.iter().map(field).collect::<Result<Vec<_>>>()?;
        let first_argument = self.parameter_count;
        self.parameter_count += columns.len();

        let rows = rewrite(rows, &|part, _| {
            let Expr::OuterReferenceColumn(_, column) = &part else { return Ok(Transformed::no(part)) };
            let Some(at) = columns.iter().position(|own| own == column) else { return Ok(Transformed::no(part)) };
            let name = format!("${}", first_argument + at + 1);
            Ok(Transformed::yes(Expr::Placeholder(Placeholder::new_with_field(name, Some(fields[at].clone().into())))))
        })?;
        let plan = self.plan(rows)?;

        let argument_types = fields.iter().map(|field| field.data_type().clone()).collect();
        self.subqueries.push(NestedQuery { plan, first_argument, argument_types });
        Ok((self.subqueries.len() - 1, columns.into_iter().map(Expr::Column).collect()))
    }
}

impl SubqueryCall {
    /// If `value` is such a call, its function and its arguments.
    pub fn of(value: &Expr) -> Option<(&Self, &[Expr])> {
        let Expr::ScalarFunction(call) = value else { return None };
        Some((call.func.inner().downcast_ref()?, &call.args))
    }
}

impl ScalarUDFImpl for SubqueryCall {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.result.data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::clone(&self.result))
    }

    fn should_evaluate_const(&self, _: &[&ScalarValue]) -> bool {
        false
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        exec_err!("only the executor of its plan can run a subquery")
    }
}

impl LateralJoin {
    pub fn of(node: &LogicalPlan) -> Option<&Self> {
        let LogicalPlan::Extension(extension) = node else { return None };
        extension.node.as_any().downcast_ref()
    }
}

impl PartialOrd for LateralJoin {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        let order = (self.subquery, &self.input).partial_cmp(&(other.subquery, &other.input));
        order.filter(|order| order.is_ne() || self == other)
    }
}

impl UserDefinedLogicalNodeCore for LateralJoin {
    fn name(&self) -> &str {
        "Lateral"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        self.arguments.clone()
    }

    fn prevent_predicate_push_down_columns(&self) -> HashSet<String> {
        self.added.fields().iter().map(|field| field.name().clone()).collect()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lateral: subquery {}", self.subquery)
    }

    fn with_exprs_and_inputs(&self, arguments: Vec<Expr>, mut inputs: Vec<LogicalPlan>) -> Result<Self> {
        let input = inputs.swap_remove(0);
        let schema = Arc::new(input.schema().join(&self.added)?);
        Ok(Self { input, arguments, schema, added: Arc::clone(&self.added), ..*self })
    }

    fn necessary_children_exprs(&self, outputs: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![outputs.iter().copied().filter(|at| *at < self.input.schema().fields().len()).collect()])
    }
}
