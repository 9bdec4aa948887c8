//! Gives aggregate and window calls PostgreSQL's result types and values, as a part of the typing pass. For example,
//! the sum of `bigint` is a `numeric`, whereas DataFusion's would overflow.
//!
//! One call can become several. The average and the variance of exact numbers are computed from exact sums and counts,
//! which a materialized view can update row by row.
//!
//! `Calls::part` adds a call to the node, and returns its column. The caller computes the returned expression in a
//! projection above the node. `NUMERIC` is our encoding of `numeric` without a fixed scale. Enums, JSON and uuids are
//! stored as text with an *annotation* in the metadata of the field. An aggregate loses that, so its result is wrapped
//! in a call that restores it. A *sortable* form of a value has bytes in the right order, and can be converted back
//! after `min` or `max`.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType::{Date32, Float32, Float64, Int16, Int32, Interval, Timestamp};
use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::functions::expr_fn::{nullif, sqrt};
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::functions_aggregate::min_max::{max_udaf, min_udaf};
use datafusion::functions_aggregate::regr::{regr_slope_udaf, regr_sxx_udaf, regr_sxy_udaf, regr_syy_udaf};
use datafusion::functions_aggregate::sum::sum_udaf;
use datafusion::logical_expr::expr::{AggregateFunction, WindowFunction, WindowFunctionDefinition};
use datafusion::logical_expr::{AggregateUDF, Expr, WindowFrameBound, WindowFrameUnits, cast, lit, when};
use daybook_function::{
    ComparedText, NUMERIC_SUM, Type, accurate, checked_operator, failure, float_of_sortable, has_sort_key,
    interval_of_sortable, number_cast, numeric_call, overloaded, rectangular, sortable_float, sortable_interval,
    sorted_elements, spread, sum_of_array, uuid_input,
};
use daybook_text::sqlstate;
use daybook_value::NUMERIC;

use super::alternatives::unify;
use super::keys::{key, order_keys};
use super::numbers::{Class, class, convert, decimal, digits, narrowed, operands, type_of};
use super::projection::named;
use super::uuids::holds_uuids;
use super::{compared_text, json, parameters};

/// A sum has this many more digits than its argument.
const SUM_DIGITS: i32 = 10;

/// The calls that one node computes.
pub(super) struct Calls<'a> {
    schema: &'a DFSchema,
    pub parts: Vec<Expr>,
}

impl<'a> Calls<'a> {
    /// `schema` is that of the node's input.
    pub fn new(schema: &'a DFSchema) -> Self {
        Self { schema, parts: Vec::new() }
    }

    /// Adds the calls that are needed to compute `call`, and returns its value in terms of their columns. `column` is
    /// the name that the planner has given the call. `compared_text::of` recognizes a text with an order of its own,
    /// such as an enum. `accurate` is our corrected version of one of DataFusion's aggregates, and `narrowed` makes a
    /// small constant an `integer`.
    pub fn value(&mut self, call: Expr, column: &Column) -> Result<Expr> {
        let mut call = call.unalias_nested().data;
        let schema = self.schema;
        let is_window = matches!(call, Expr::WindowFunction(_));
        let nested = crate::correlated_subqueries::in_subqueries(&call);
        let is_local = call.any_column_refs() || nested.iter().any(|column| schema.has_column(column));
        // An aggregate that reads only columns of an enclosing query belongs to that query in SQL. This is refused
        // below.
        let is_outer = !is_local && (call.contains_outer() || !nested.is_empty());
        if let Expr::AggregateFunction(own) = &mut call
            && let Some(comparison) = own.params.args.first().and_then(|value| compared_text::of(value, schema))
            && compared_text::collects_in_order(own, &comparison, schema)
            && !is_outer
        {
            // With DISTINCT, the only possible sort key is the argument.
            let sortable = ComparedText::Sortable.call(&comparison, own.params.args[0].clone());
            own.params.order_by.iter_mut().for_each(|order| order.expr = sortable.clone());
            own.params.args[0] = sortable;
            return Ok(ComparedText::OfSortable.call(&comparison, self.part(call, column)));
        }

        let (name, args, is_distinct) = match &mut call {
            Expr::AggregateFunction(_) if is_outer => {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "an aggregate in a subquery must read a column of that subquery; compute it in the outer query",
                ));
            }
            Expr::AggregateFunction(own) => {
                if !own.params.distinct && !sorts_its_floats(own, schema) {
                    order_keys(&mut own.params.order_by, schema);
                }
                (own.func.name().to_owned(), &mut own.params.args, own.params.distinct)
            }
            Expr::WindowFunction(own) => {
                window_call(own, schema)?;
                (own.fun.name().to_owned(), &mut own.params.args, own.params.distinct)
            }
            _ => return Ok(self.part(call, column)),
        };
        let value = args.first().cloned().map(narrowed).unwrap_or_default();
        let kind = type_of(&value, schema);
        let given = Type::of_expr(&value, schema);

        match compared_text::of(&value, schema) {
            Some(comparison) if matches!(name.as_str(), "min" | "max") => {
                args[0] = ComparedText::Sortable.call(&comparison, value);
                return Ok(ComparedText::OfSortable.call(&comparison, self.part(call, column)));
            }
            Some(comparison) if compared_text::CHOOSING_ROWS.contains(&name.as_str()) => {
                return Ok(ComparedText::Mark.call(&comparison, self.part(call, column)));
            }
            _ => {}
        }

        match (name.as_str(), class(&kind)) {
            ("array_agg", _)
                if is_distinct && (given == Type::Jsonb || has_sort_key(&kind) && class(&kind).is_none()) =>
            {
                // With DISTINCT, the aggregate itself can sort only by the bytes of its argument.
                let order =
                    if let Expr::AggregateFunction(own) = &call { own.params.order_by.first().cloned() } else { None };
                let all = sorted_elements(self.part(call, column), order.as_ref(), given == Type::Jsonb);
                return Ok(if matches!(given, Type::Array(_)) {
                    rectangular(all)
                } else {
                    json::with_type(all, &Type::Array(given.into()))
                });
            }
            ("lag" | "lead" | "first_value" | "last_value" | "nth_value", _) if holds_uuids(&value, schema) => {
                return Ok(uuid_input().call(vec![self.part(call, column)]));
            }
            ("array_agg", _) if given == Type::Text && holds_uuids(&value, schema) => {
                return Ok(uuid_input().call(vec![self.part(call, column)]));
            }
            ("array_agg", _) if given.is_json() => {
                return Ok(json::with_type(self.part(call, column), &Type::Array(given.into())));
            }
            ("array_agg", _) if matches!(given, Type::Array(_)) => return Ok(rectangular(self.part(call, column))),
            ("min" | "lag" | "lead" | "first_value" | "last_value" | "nth_value", _) if given.is_json() => {
                return Ok(json::with_type(self.part(call, column), &given));
            }
            ("ntile", _) => return Ok(cast(self.part(call, column), Int32)),
            ("sum", Some(Class::Integer | Class::Exact)) => return self.sum(&call, value, is_distinct, column),
            ("sum" | "avg", _) if given == Type::Interval && !is_distinct => {
                return self.of_intervals(&name, &call, value, column);
            }
            ("sum" | "avg", Some(Class::Real | Class::Double)) => {
                // This gives the NaN that results from opposite infinities the sign of all other NaNs.
                let total = checked_operator("times", self.part(call, column), lit(1.0_f64), &Float64)?;
                return if name == "sum" && kind == Float32 { number_cast(total, &Float32) } else { Ok(total) };
            }
            ("min" | "max", Some(Class::Real | Class::Double)) => {
                args[0] = sortable_float(convert(value, &Float64, schema)?);
                return Ok(cast(float_of_sortable(self.part(call, column)), kind));
            }
            ("var" | "var_pop" | "stddev" | "stddev_pop", Some(_)) if is_distinct => {
                return Err(failure(
                    sqlstate::FEATURE_NOT_SUPPORTED,
                    "DISTINCT is not supported in a variance; remove duplicates in a subquery",
                ));
            }
            ("avg" | "var" | "var_pop" | "stddev" | "stddev_pop", Some(Class::Integer | Class::Exact)) => {
                let part = |role: &str| part_of(column, role);
                let sum = self.sum(&call, value.clone(), is_distinct, &part("sum"))?;
                let count = self.part(like(&call, count_udaf(), value.clone()), &part("count"));
                if name == "avg" {
                    return numeric_call("divided", vec![sum, count]);
                }
                let squares = self.sum(&call, numeric_call("square", vec![value])?, false, &part("squares"))?;
                return numeric_call(&name, vec![count, sum, squares]);
            }
            ("var" | "var_pop" | "stddev" | "stddev_pop", Some(_)) => call = like(&call, spread(&name), value),
            ("min" | "max", _) if matches!(kind, Interval(_)) => {
                args[0] = sortable_interval(value);
                return Ok(interval_of_sortable(self.part(call, column)));
            }
            // Unlike `min` and `max`, these cannot remove a row from a frame.
            ("bool_and" | "bool_or", _) if is_window => {
                call = like(&call, if name == "bool_or" { max_udaf() } else { min_udaf() }, value)
            }
            // DataFusion converts a parameter itself, and accepts no cast here.
            ("lag" | "lead", Some(Class::Integer | Class::Real | Class::Double))
                if args.get(2).is_some_and(|default| parameters::is_text(default, schema)) => {}
            ("lag" | "lead", _) => unify(&mut operands(args.iter_mut().step_by(2), schema))?,
            ("min" | "max" | "array_agg" | "first_value" | "last_value" | "nth_value", Some(_)) if !is_distinct => {
                args[0] = value
            }
            ("count", _) if is_distinct && !is_window && !kind.is_integer() => {
                call = with_function(&call, accurate(count_udaf()))
            }
            ("count" | "grouping" | "min" | "max" | "array_agg", _) => {}
            _ => {
                for value in args.iter_mut().filter(|value| type_of(value, schema) == NUMERIC) {
                    *value = number_cast(value.clone(), &Float64)?;
                }
            }
        }
        if name == "corr" {
            return self.correlation(&call, column);
        }
        if name == "regr_r2" {
            // A horizontal line fits perfectly.
            let slope = self.part(with_function(&call, accurate(regr_slope_udaf())), &part_of(column, "slope"));
            let fit = self.part(call, column);
            return when(fit.clone().is_null().and(slope.is_not_null()), lit(1.0_f64)).otherwise(fit);
        }
        Ok(self.part(call, column))
    }

    /// The sum of `smallint` or `integer` is a `bigint`, and that of `bigint` is exact.
    ///
    /// It stays an Arrow decimal if [`SUM_DIGITS`] more digits fit into one, and is otherwise a `NUMERIC`.
    fn sum(&mut self, call: &Expr, value: Expr, is_distinct: bool, column: &Column) -> Result<Expr> {
        let kind = match type_of(&value, self.schema) {
            kind @ (Int16 | Int32) => kind,
            kind => digits(&kind)
                .filter(|own| decimal(own.0 + SUM_DIGITS, own.1) != NUMERIC)
                .map_or(NUMERIC, |own| decimal(own.0, own.1)),
        };
        let value = convert(value, &kind, self.schema)?;
        Ok(match (kind == NUMERIC, is_distinct) {
            (false, _) => self.part(like(call, accurate(sum_udaf()), value), column),
            (true, false) => self.part(like(call, Arc::clone(&NUMERIC_SUM), value), column),
            (true, true) => sum_of_array(self.part(like(call, array_agg_udaf(), value), column)),
        })
    }

    /// `name` is `sum` or `avg`. DataFusion's sum would wrap around after 292 years in the field of the time.
    fn of_intervals(&mut self, name: &str, call: &Expr, value: Expr, column: &Column) -> Result<Expr> {
        let mut totals = Vec::new();
        for field in ["daybook_months", "daybook_days", "daybook_micros"] {
            let part = overloaded(field, "UTC").call(vec![value.clone()]);
            totals.push(self.sum(call, part, false, &part_of(column, field))?);
        }
        if name == "sum" {
            return Ok(overloaded("daybook_interval_sum", "UTC").call(totals));
        }
        totals.push(self.part(like(call, count_udaf(), value), &part_of(column, "count")));
        Ok(overloaded("daybook_interval_avg", "UTC").call(totals))
    }

    /// DataFusion's `corr` loses all digits of large values in a group, and returns NULL for NaN.
    fn correlation(&mut self, call: &Expr, column: &Column) -> Result<Expr> {
        let [xy, xx, yy] = [regr_sxy_udaf(), regr_sxx_udaf(), regr_syy_udaf()].map(|function| {
            let name = part_of(column, function.name());
            self.part(with_function(call, accurate(function)), &name)
        });
        checked_operator("divided", xy, sqrt(nullif(xx, lit(0.0_f64)) * nullif(yy, lit(0.0_f64))), &Float64)
    }

    /// Adds `call` to the node under the name `column`, unless the node already has it. Returns the column of its
    /// result.
    fn part(&mut self, call: Expr, column: &Column) -> Expr {
        // The optimizer would move a repeated window call into a projection, which cannot compute it.
        let is_same = |part: &&Expr| **part == call || matches!(part, Expr::Alias(alias) if *alias.expr == call);
        if let Some((relation, name)) = self.parts.iter().find(is_same).map(Expr::qualified_name) {
            return Expr::Column(Column::new(relation, name));
        }
        self.parts.push(named((call, column.clone())));
        Expr::Column(column.clone())
    }
}

/// Whether the call collects floats in their own order, as a percentile does. The sort key would only make 0 and -0 equal,
/// which can be in any order. Without it, the aggregate stores and sorts only the values.
fn sorts_its_floats(call: &AggregateFunction, schema: &DFSchema) -> bool {
    let ([value], [order]) = (&call.params.args[..], &call.params.order_by[..]) else { return false };
    call.func.name() == "array_agg" && *value == order.expr && type_of(value, schema).is_floating()
}

/// The name of a call from which `column` is computed.
fn part_of(column: &Column, role: &str) -> Column {
    Column::from_name(format!("{role} for {}", column.name))
}

/// Another function and argument with the filter, window and DISTINCT of `call`.
fn like(call: &Expr, function: Arc<AggregateUDF>, value: Expr) -> Expr {
    let mut call = with_function(call, function);
    match &mut call {
        Expr::AggregateFunction(own) => {
            own.params.args = vec![value];
            own.params.order_by = vec![];
        }
        Expr::WindowFunction(own) => own.params.args = vec![value],
        _ => {}
    }
    call
}

fn with_function(call: &Expr, function: Arc<AggregateUDF>) -> Expr {
    let mut call = call.clone();
    match &mut call {
        Expr::AggregateFunction(own) => own.func = function,
        Expr::WindowFunction(own) => own.fun = WindowFunctionDefinition::AggregateUDF(function),
        _ => {}
    }
    call
}

/// Refuses the offsets and frames that DataFusion cannot compute, and replaces the sort and partition keys by forms
/// that compare as in PostgreSQL.
fn window_call(call: &mut WindowFunction, schema: &DFSchema) -> Result<()> {
    let params = &mut call.params;
    match (call.fun.name(), params.args.get(1)) {
        ("nth_value", Some(Expr::Literal(ScalarValue::Int64(Some(..=0)), _))) => {
            return Err(failure(
                sqlstate::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION,
                "argument of nth_value must be greater than zero",
            ));
        }
        (name @ ("lag" | "lead" | "nth_value"), Some(offset))
            if offset.any_column_refs()
                || matches!(offset, Expr::Cast(own) if type_of(&own.expr, schema).is_null())
                || type_of(offset, schema).is_null() =>
        {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                format!("the second argument of {name} must be a constant integer"),
            ));
        }
        _ => {}
    }
    let frame = &mut params.window_frame;
    let bounds = [&frame.start_bound, &frame.end_bound];
    let has_distance = frame.units == WindowFrameUnits::Range
        && !bounds.iter().all(|bound| bound.is_unbounded() || **bound == WindowFrameBound::CurrentRow);
    if frame.units == WindowFrameUnits::Rows
        && params.order_by.is_empty()
        && !bounds.iter().all(|bound| bound.is_unbounded())
    {
        return Err(failure(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "a ROWS frame requires ORDER BY in its window, because rows have no order of their own",
        ));
    }
    if frame.units == WindowFrameUnits::Range
        && params.order_by.iter().map(|order| (type_of(&order.expr, schema), json::is_jsonb(&order.expr, schema))).any(
            |(kind, is_jsonb)| {
                is_jsonb
                    || matches!(Type::of(&kind), Type::Time | Type::Bytea)
                    || has_sort_key(&kind) && !kind.is_floating()
            },
        )
    {
        if has_distance {
            return Err(failure(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "RANGE with an offset is not supported for this type; cast the sort key to numeric(p,s)",
            ));
        }
        // The same rows, without arithmetic on the key.
        frame.units = WindowFrameUnits::Groups;
    }
    if has_distance && let [order] = &mut params.order_by[..] {
        order.expr = range_key(order.expr.clone(), schema);
    }
    order_keys(&mut params.order_by, schema);
    params.partition_by.iter_mut().for_each(|value| key(value, schema));
    Ok(())
}

/// DataFusion computes the bounds of a frame in the type of the key. They must not be rounded, and must not overflow, because
/// the frame would then extend to the end of the partition.
fn range_key(key: Expr, schema: &DFSchema) -> Expr {
    match type_of(&key, schema) {
        kind if kind.is_integer() => cast(key, decimal(38, 0)),
        Float32 => cast(key, Float64),
        Timestamp(_, Some(zone)) => overloaded("daybook_range_key", &zone).call(vec![key]),
        Date32 | Timestamp(..) => overloaded("daybook_range_key", "UTC").call(vec![key]),
        _ => key,
    }
}
