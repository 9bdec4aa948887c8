//! `SET daybook.on_error = 'skip'`: a query omits the rows over which an expression fails, as a view with that option does.
//!
//! A condition that fails becomes null. Before any other expression, a filter removes the rows over which it fails. This
//! happens after optimization, so that no expression can move past its filter.
//!
//! For example, `SELECT a / b FROM t` gets the filter `skip_errors(a, b)`, which computes `a / b`, and is false if that
//! fails.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, Once};

use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, Filter, LogicalPlan, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, ident,
};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use daybook_dataflow::{evaluate_rows, row_expressions};
use daybook_query::{QueryContext, SqlError, on_expr, on_plan, to_sql_error, transform_plan};
use daybook_text::sqlstate;

use crate::context::notices::Notices;

/// Rewrites an optimized plan. The first row that is skipped causes a notice.
pub(crate) fn rewrite(plan: LogicalPlan, context: &QueryContext, notices: Notices) -> Result<LogicalPlan, SqlError> {
    context.check_constants(&plan)?;
    let plan = context.with_watermarks(&plan)?;

    let rewriter = Rewriter { context, report: Arc::new((Once::new(), notices)) };
    let rewritten = transform_plan(plan, &mut |node| rewriter.node(node).map(Transformed::yes));
    Ok(rewritten.map_err(to_sql_error)?.data)
}

struct Rewriter<'a> {
    context: &'a QueryContext,
    report: Arc<(Once, Notices)>,
}

impl Rewriter<'_> {
    fn node(&self, node: LogicalPlan) -> Result<LogicalPlan> {
        match node {
            LogicalPlan::Filter(mut filter) => {
                let attempt = self.attempt(&filter.predicate, filter.input.schema(), true)?;
                filter.predicate = attempt.unwrap_or(filter.predicate);
                Ok(LogicalPlan::Filter(filter))
            }
            LogicalPlan::Join(mut join) => {
                let (left, right): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
                join.left = Arc::new(self.without_failing(Arc::unwrap_or_clone(join.left), &left)?);
                join.right = Arc::new(self.without_failing(Arc::unwrap_or_clone(join.right), &right)?);

                if let Some(condition) = &join.filter {
                    let pairs = join.left.schema().join(join.right.schema())?;
                    join.filter = self.attempt(condition, &pairs, true)?.or(join.filter);
                }
                Ok(LogicalPlan::Join(join))
            }
            LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) | LogicalPlan::Sort(_) => {
                let expressions = row_expressions(&node);
                Ok(node
                    .map_children(on_plan(&mut |input| {
                        self.without_failing(input, &expressions).map(Transformed::yes)
                    }))?
                    .data)
            }
            other => Ok(other),
        }
    }

    fn without_failing(&self, input: LogicalPlan, expressions: &[Expr]) -> Result<LogicalPlan> {
        // A volatile function must not run twice.
        let checked = expressions.iter().filter(|expression| !expression.is_volatile());
        let attempts = checked.map(|expression| self.attempt(expression, input.schema(), false));

        match attempts.collect::<Result<Vec<_>>>()?.into_iter().flatten().reduce(Expr::and) {
            Some(succeeds) => Filter::try_new(succeeds, Arc::new(input)).map(LogicalPlan::Filter),
            None => Ok(input),
        }
    }

    /// A call of [`Attempt`] with the columns and subqueries of `expression`. `None` if no row can make it fail.
    fn attempt(&self, expression: &Expr, input: &DFSchema, is_condition: bool) -> Result<Option<Expr>> {
        let mut arguments = Vec::new();
        let mut fields = Vec::new();
        let body = expression.clone().transform_down(on_expr(&mut |part| {
            if !matches!(part, Expr::Column(_) | Expr::ScalarSubquery(_)) {
                return Ok(Transformed::no(part));
            }

            let name = format!("argument {}", arguments.len());
            fields.push(Arc::unwrap_or_clone(part.to_field(input)?.1).with_name(&name).with_nullable(true));
            arguments.push(part);
            Ok(Transformed::new(ident(name), true, TreeNodeRecursion::Jump))
        }))?;
        if arguments.is_empty() || matches!(body.data, Expr::Column(_)) {
            return Ok(None);
        }

        let schema = DFSchema::try_from(Schema::new(fields))?;
        let properties = self.context.state().execution_props();
        let attempt = Attempt {
            body: create_physical_expr(&body.data, &schema, properties, &PhysicalPlanningContext::default())?,
            schema: Arc::clone(schema.inner()),
            is_condition,
            signature: Signature::variadic_any(Volatility::Volatile),
            report: Arc::clone(&self.report),
        };
        Ok(Some(ScalarUDF::new_from_impl(attempt).call(arguments)))
    }
}

/// Evaluates `body`. Returns its value or null if it is a condition, and otherwise whether it has a value.
#[derive(Debug)]
struct Attempt {
    body: Arc<dyn PhysicalExpr>,
    schema: SchemaRef,
    is_condition: bool,
    signature: Signature,
    report: Arc<(Once, Notices)>,
}

impl ScalarUDFImpl for Attempt {
    fn name(&self) -> &str {
        "skip_errors"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = call.args.iter().map(|argument| argument.to_array(call.number_rows)).collect::<Result<_>>()?;
        let (values, failed) = evaluate_rows(&self.body, &RecordBatch::try_new(Arc::clone(&self.schema), columns)?)?;

        if let Some((_, error)) = failed.first() {
            // The message of the error can quote a value that the user may not read.
            let message = format!("the query skipped rows that fail; the first has SQLSTATE {}", error.sqlstate);
            let notice = SqlError::new(sqlstate::WARNING, message).with_hint("RESET daybook.on_error to see the error");
            let (once, notices) = &*self.report;
            once.call_once(|| notices.push(notice));
        }
        if self.is_condition {
            return Ok(ColumnarValue::Array(values));
        }

        let mut succeeds = vec![true; call.number_rows];
        failed.iter().for_each(|(index, _)| succeeds[*index] = false);
        Ok(ColumnarValue::Array(Arc::new(BooleanArray::from(succeeds))))
    }
}

impl PartialEq for Attempt {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.body, &other.body)
    }
}

impl Eq for Attempt {}

impl Hash for Attempt {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.body.hash(state);
    }
}
