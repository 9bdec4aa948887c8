//! An expression that is compiled once, and gets the values of its parameters when it runs.
//!
//! Functions treat a constant unlike a column, so a parameter must reach them as a constant. For `price * ($1 + 1)`, the
//! compiled form is `price * slot`, where the slot is a column that the rows do not have. Each run computes `$1 + 1` once,
//! and puts the result in the place of that column.
//!
//! A slot is computed even if no row needs it, so it can fail where the query would not. Any failure therefore only
//! gives `None`. The caller then runs an ordinary physical plan, which reports the error if there really is one.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::catalog::Session;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{ColumnarValue, Expr, ExprSchemable, ident};
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use daybook_query::{bound_constants, on_expr};

/// The row over which a constant is computed.
static ONE_ROW: LazyLock<RecordBatch> = LazyLock::new(|| {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let row = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options);
    row.expect("a batch with a count of rows needs no columns")
});

/// An expression that can have parameters.
#[derive(Clone, Debug)]
pub(crate) enum Computed {
    Constant(ScalarValue),
    Parameter(usize),
    Column(usize),
    /// Any other expression without parameters.
    Fixed(Arc<dyn PhysicalExpr>),
    /// Any other expression with parameters.
    Open(Arc<OpenExpression>),
}

#[derive(Debug)]
pub(crate) struct OpenExpression {
    compiled: Arc<dyn PhysicalExpr>,
    /// The index of the column that stands for the first slot.
    first_slot: usize,
    /// The expression that fills each slot, with the annotations of its type.
    slots: Vec<(Computed, Option<FieldMetadata>)>,
}

impl Computed {
    pub fn compile(expr: &Expr, columns: &DFSchema, state: &dyn Session) -> Option<Self> {
        Some(match expr {
            Expr::Alias(alias) => Self::compile(&alias.expr, columns, state)?,
            Expr::Literal(value, _) => Self::Constant(value.clone()),
            Expr::Placeholder(parameter) => Self::Parameter(parameter_index(&parameter.id)?),
            Expr::Column(column) => Self::Column(columns.maybe_index_of_column(column)?),
            _ if has_part(expr, is_subquery) => return None,
            _ if has_part(expr, is_parameter) => Self::Open(Arc::new(OpenExpression::compile(expr, columns, state)?)),
            _ => Self::Fixed(physical(expr, columns, state.execution_props())?),
        })
    }

    /// Compiles an expression that has one value for the whole statement. Returns `None` for any other.
    pub fn constant(expr: &Expr, state: &dyn Session) -> Option<Self> {
        is_constant(expr).then(|| Self::compile(expr, &DFSchema::empty(), state))?
    }

    /// The value of a constant, as an array with one element.
    pub fn value(&self, parameters: &[ScalarValue]) -> Option<ArrayRef> {
        self.evaluate(&ONE_ROW, parameters)
    }

    /// The value of a constant.
    pub fn scalar(&self, parameters: &[ScalarValue]) -> Option<ScalarValue> {
        match self.compute(&ONE_ROW, parameters)? {
            ColumnarValue::Scalar(value) => Some(value),
            ColumnarValue::Array(values) => ScalarValue::try_from_array(&values, 0).ok(),
        }
    }

    pub fn evaluate(&self, rows: &RecordBatch, parameters: &[ScalarValue]) -> Option<ArrayRef> {
        self.compute(rows, parameters)?.into_array(rows.num_rows()).ok()
    }

    /// The same expression with the values of its parameters.
    pub fn bind(&self, parameters: &[ScalarValue]) -> Option<Self> {
        Some(match self {
            Self::Parameter(at) => Self::Constant(parameters.get(*at)?.clone()),
            Self::Open(open) => Self::Fixed(open.with_values(parameters)?),
            other => other.clone(),
        })
    }

    /// Computes a result of [`Self::bind`]. It fails only where the query does.
    pub fn evaluate_bound(&self, rows: &RecordBatch) -> Result<ArrayRef> {
        match self {
            Self::Constant(value) => value.to_array_of_size(rows.num_rows()),
            Self::Column(at) => Ok(Arc::clone(rows.column(*at))),
            Self::Fixed(expr) => expr.evaluate(rows)?.into_array(rows.num_rows()),
            Self::Parameter(_) | Self::Open(_) => internal_err!("the expression still has parameters"),
        }
    }

    fn compute(&self, rows: &RecordBatch, parameters: &[ScalarValue]) -> Option<ColumnarValue> {
        match self {
            Self::Constant(value) => Some(ColumnarValue::Scalar(value.clone())),
            Self::Parameter(at) => parameters.get(*at).cloned().map(ColumnarValue::Scalar),
            Self::Column(at) => rows.columns().get(*at).cloned().map(ColumnarValue::Array),
            Self::Fixed(expr) => expr.evaluate(rows).ok(),
            Self::Open(open) => open.with_values(parameters)?.evaluate(rows).ok(),
        }
    }
}

impl OpenExpression {
    fn compile(expr: &Expr, columns: &DFSchema, state: &dyn Session) -> Option<Self> {
        // The variables of a lambda also follow the columns.
        if has_part(expr, |part| matches!(part, Expr::Lambda(_))) {
            return None;
        }

        let is_slot: fn(&Expr) -> bool =
            if is_constant(expr) { is_parameter } else { |part| is_constant(part) && has_part(part, is_parameter) };
        let mut parts = Vec::new();
        let with_slots = expr.clone().transform_down(on_expr(&mut |part| {
            if !is_slot(&part) {
                return Ok(Transformed::no(part));
            }
            parts.push(part);
            Ok(Transformed::yes(ident(slot_name(parts.len() - 1))))
        }));
        let with_slots = with_slots.ok()?.data;

        let mut fields = Vec::new();
        let mut slots = Vec::new();
        for (at, part) in parts.iter().enumerate() {
            let (_, field) = part.to_field(columns).ok()?;
            let annotations = Some(FieldMetadata::from(&*field)).filter(|annotations| !annotations.is_empty());
            slots.push((Computed::constant(part, state)?, annotations));
            fields.push(Field::clone(&field).with_name(slot_name(at)).with_nullable(true));
        }

        let all = columns.join(&DFSchema::try_from(Schema::new(fields)).ok()?).ok()?;
        let compiled = physical(&with_slots, &all, state.execution_props())?;
        Some(Self { compiled, first_slot: columns.fields().len(), slots })
    }

    fn with_values(&self, parameters: &[ScalarValue]) -> Option<Arc<dyn PhysicalExpr>> {
        let constant = |(slot, annotations): &(Computed, Option<FieldMetadata>)| {
            let constant = Literal::new_with_metadata(slot.scalar(parameters)?, annotations.clone());
            Some(Arc::new(constant) as Arc<dyn PhysicalExpr>)
        };
        let constants = self.slots.iter().map(constant).collect::<Option<Vec<_>>>()?;
        self.filled(&self.compiled, &constants).map(bound_constants)
    }

    fn filled(
        &self,
        part: &Arc<dyn PhysicalExpr>,
        constants: &[Arc<dyn PhysicalExpr>],
    ) -> Option<Arc<dyn PhysicalExpr>> {
        if let Some(slot) = part.downcast_ref::<Column>().and_then(|column| column.index().checked_sub(self.first_slot))
        {
            return constants.get(slot).cloned();
        }

        let operands = part.children();
        let filled = operands.iter().map(|operand| self.filled(operand, constants)).collect::<Option<Vec<_>>>()?;
        if operands.iter().zip(&filled).all(|(old, new)| Arc::ptr_eq(old, new)) {
            return Some(Arc::clone(part));
        }
        Arc::clone(part).with_new_children(filled).ok()
    }
}

pub(crate) fn is_subquery(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_))
}

/// 0 for `$1`.
pub(crate) fn parameter_index(name: &str) -> Option<usize> {
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

pub(crate) fn physical(expr: &Expr, schema: &DFSchema, properties: &ExecutionProps) -> Option<Arc<dyn PhysicalExpr>> {
    create_physical_expr(expr, schema, properties, &PhysicalPlanningContext::default()).ok().map(bound_constants)
}

fn is_constant(expr: &Expr) -> bool {
    !expr.any_column_refs() && !expr.is_volatile()
}

fn is_parameter(expr: &Expr) -> bool {
    matches!(expr, Expr::Placeholder(_))
}

fn has_part(expr: &Expr, is_wanted: fn(&Expr) -> bool) -> bool {
    expr.exists(|part| Ok(is_wanted(part))).unwrap_or(true)
}

/// No name in a query can contain U+0000.
fn slot_name(at: usize) -> String {
    format!("\0slot {at}")
}
