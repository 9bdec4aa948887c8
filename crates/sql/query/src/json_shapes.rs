//! Derives the shapes of the JSON values that a query builds.
//!
//! In `SELECT jsonb_agg(jsonb_build_object('name', name, 'price', price)) FROM items`, every value is an array of objects
//! with a text and a number. A search index can then have these fields. Stored JSON, on the other hand, can have any shape.
//!
//! Each column of each node gets the shape that its values have if they are read as JSON. A shape also includes null,
//! and arrays of its values at any depth, so an array has the shape of its items. That also applies to texts and arrays
//! of texts, because the aggregates of JSON collect their items in them.
//!
//! Invariant: every value has the shape of its column. A node or a function without a rule gives [`JsonShape::Unknown`],
//! which is always correct.
//!
//! A *shape* is what is known about the structure of the values: their JSON type, and for objects the shapes of their
//! fields. `JsonShape::Empty` is that of NULL, and `any_of` gives a shape that includes several others.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, TableScan};
use daybook_function::{Type, argument_types};
use daybook_value::JsonShape;

/// Deeper nodes and expressions count as unknown, so that the stack suffices.
const DEPTH_MAX: usize = 100;

/// Returns the shapes of all columns of a scanned relation, if it knows them.
pub(crate) type ScannedShapes<'a> = &'a dyn Fn(&TableScan) -> Option<Vec<JsonShape>>;

/// The shape of each column of a plan that is not optimized yet.
pub fn json_shapes(plan: &LogicalPlan, scanned: ScannedShapes<'_>) -> Vec<JsonShape> {
    Derivation { scanned, depth: 0 }.columns(plan)
}

#[derive(Clone, Copy)]
struct Derivation<'a> {
    scanned: ScannedShapes<'a>,
    depth: usize,
}

/// The columns that the expressions of a node read.
struct Input<'a> {
    schema: &'a DFSchema,
    shapes: Vec<JsonShape>,
}

impl Derivation<'_> {
    fn columns(self, plan: &LogicalPlan) -> Vec<JsonShape> {
        let count = plan.schema().fields().len();
        let shapes = self.deeper().and_then(|deeper| deeper.known_columns(plan));
        shapes.filter(|shapes| shapes.len() == count).unwrap_or_else(|| vec![JsonShape::Unknown; count])
    }

    fn deeper(self) -> Option<Self> {
        (self.depth < DEPTH_MAX).then_some(Self { depth: self.depth + 1, ..self })
    }

    fn known_columns(self, plan: &LogicalPlan) -> Option<Vec<JsonShape>> {
        let computed = |input: &LogicalPlan, values: Vec<&Expr>| {
            let input = self.input(input);
            Some(Vec::from_iter(values.into_iter().map(|value| self.shape(value, &input))))
        };
        match plan {
            LogicalPlan::TableScan(scan) if scan.projection.is_none() => (self.scanned)(scan),
            LogicalPlan::Projection(node) => computed(&node.input, node.expr.iter().collect()),
            LogicalPlan::Distinct(Distinct::On(node)) => computed(&node.input, node.select_expr.iter().collect()),
            LogicalPlan::Aggregate(node) if !matches!(node.group_expr[..], [Expr::GroupingSet(_)]) => {
                computed(&node.input, node.group_expr.iter().chain(&node.aggr_expr).collect())
            }
            LogicalPlan::SubqueryAlias(node) => Some(self.columns(&node.input)),
            LogicalPlan::Subquery(node) => Some(self.columns(&node.subquery)),
            LogicalPlan::Union(node) => {
                let branches = node.inputs.iter().map(|input| self.columns(input));
                branches.reduce(|left, right| {
                    left.into_iter().zip(right).map(|(left, right)| JsonShape::any_of([left, right])).collect()
                })
            }
            LogicalPlan::Filter(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Join(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Distinct(Distinct::All(_))
            | LogicalPlan::Extension(_) => Some(self.passed_columns(plan)),
            _ => None,
        }
    }

    /// For a node that changes no values, so that a column is that of an input with the same name.
    fn passed_columns(self, plan: &LogicalPlan) -> Vec<JsonShape> {
        let inputs = Vec::from_iter(plan.inputs().into_iter().map(|input| self.input(input)));
        let shape = |column: Column| {
            let found = Vec::from_iter(inputs.iter().filter_map(|input| input.column(&column)));
            if found.is_empty() { JsonShape::Unknown } else { JsonShape::any_of(found) }
        };
        plan.schema().columns().into_iter().map(shape).collect()
    }

    fn input(self, plan: &LogicalPlan) -> Input<'_> {
        Input { schema: plan.schema(), shapes: self.columns(plan) }
    }

    fn shape(self, value: &Expr, input: &Input<'_>) -> JsonShape {
        self.deeper().and_then(|deeper| deeper.known_shape(value, input)).unwrap_or(JsonShape::Unknown)
    }

    fn known_shape(self, value: &Expr, input: &Input<'_>) -> Option<JsonShape> {
        match value {
            Expr::Column(column) => input.column(column),
            Expr::Alias(alias) => Some(self.shape(&alias.expr, input)),
            Expr::Literal(constant, _) if constant.is_null() => Some(JsonShape::Empty),
            Expr::Literal(ScalarValue::List(list), _) if list.values().is_empty() => Some(JsonShape::Empty),
            Expr::Literal(constant, _) => Some(JsonShape::of_constant(constant.try_as_str()??)),
            Expr::Cast(cast) => {
                // The text of an array is not that of its items.
                let from = cast.expr.get_type(input.schema).ok()?;
                let keeps_items = from == DataType::Null || from.is_nested() == cast.field.data_type().is_nested();
                keeps_items.then(|| self.shape(&cast.expr, input))
            }
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, then)| then).chain(&case.else_expr);
                Some(JsonShape::any_of(results.map(|result| self.shape(result, input))))
            }
            Expr::ScalarSubquery(node) => self.columns(&node.subquery).into_iter().next(),
            Expr::AggregateFunction(call) if matches!(call.func.name(), "array_agg" | "first_value" | "last_value") => {
                Some(self.shape(call.params.args.first()?, input))
            }
            Expr::ScalarFunction(call) => self.result_of_call(call, input),
            _ => None,
        }
    }

    fn result_of_call(self, call: &ScalarFunction, input: &Input<'_>) -> Option<JsonShape> {
        let converted = |at: usize| Some(self.converted(call.args.get(at)?, argument_types(call)?.get(at)?, input));
        match call.name() {
            "json_build_object" | "jsonb_build_object" | "json_of_row" => {
                let field = |at: usize| Some((constant_text(&call.args[at])?.to_owned(), converted(at + 1)?));
                (0..call.args.len()).step_by(2).map(field).collect::<Option<Vec<_>>>().map(JsonShape::object)
            }
            "json_build_array" | "jsonb_build_array" => {
                (0..call.args.len()).map(converted).collect::<Option<Vec<_>>>().map(JsonShape::any_of)
            }
            "to_json" | "to_jsonb" | "array_to_json" | "row_to_json" | "json_item" | "json_row_item" => converted(0),
            "json_in" | "jsonb_in" | "json_items" | "jsonb_items" | "json_of_items" | "jsonb_of_items"
            | "json_if_present" | "json_strip_nulls" | "jsonb_strip_nulls" | "jsonb_delete" | "nullif" => {
                Some(self.shape(call.args.first()?, input))
            }
            // The planner adds these for subqueries and for `DISTINCT` in an aggregate.
            "daybook_optional" | "daybook_or_empty" | "sorted_elements" => Some(self.shape(call.args.first()?, input)),
            "daybook_single_row" => Some(self.shape(call.args.get(1)?, input)),
            "coalesce" | "jsonb_concat" | "make_array" => {
                Some(JsonShape::any_of(call.args.iter().map(|argument| self.shape(argument, input))))
            }
            _ => None,
        }
    }

    /// The shape of `to_json(value)`, if the value has the type `kind`.
    fn converted(self, value: &Expr, kind: &Type, input: &Input<'_>) -> JsonShape {
        match kind {
            Type::Json | Type::Jsonb => self.shape(value, input),
            Type::Array(item) => self.converted(value, item, input),
            Type::Null => JsonShape::Empty,
            Type::Bool => JsonShape::Bool,
            Type::Int | Type::BigInt => JsonShape::Integer,
            Type::Real | Type::Float | Type::Numeric | Type::Decimal(_) => JsonShape::Number,
            Type::Date | Type::Timestamp | Type::Timestamptz => JsonShape::Time,
            Type::Text | Type::Time | Type::Interval | Type::Captured(_) => JsonShape::Text,
            // The type of a uuid in a signature is that of a row.
            _ if matches!(value.get_type(input.schema), Ok(DataType::FixedSizeBinary(_))) => JsonShape::Text,
            _ => JsonShape::Unknown,
        }
    }
}

impl Input<'_> {
    fn column(&self, column: &Column) -> Option<JsonShape> {
        self.shapes.get(self.schema.maybe_index_of_column(column)?).cloned()
    }
}

fn constant_text(value: &Expr) -> Option<&str> {
    match value {
        Expr::Literal(constant, _) => constant.try_as_str()?,
        Expr::Cast(cast) if cast.field.data_type().is_string() => constant_text(&cast.expr),
        _ => None,
    }
}
